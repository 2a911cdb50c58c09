//! The agent's configuration file, parsed once into validated types.
//!
//! The entry point is [`Config::read`]. Paths are relative to the file. Unknown fields are rejected with a suggestion,
//! and all errors are reported together. Nothing here opens a socket or creates a directory.

mod allow;
mod component;
mod hints;
mod transfer;
mod warnings;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use serde::Deserialize;
use toml::Spanned;

pub use component::{ComponentConfig, ReadyConfig};
pub use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::diagnostics::Diagnostics;
pub use transfer::TransferConfig;

use crate::link::{Multiaddr, parse_address, parse_bootstrap};
use crate::telemetry::logs::{LogFormat, check_level};
use crate::transfer::Caps;
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_release::text;

const FILE_BYTES_MAX: usize = 1024 * 1024;
/// Required keys, each with a placeholder that lets the rest be checked when it is missing.
const REQUIRED_KEYS: [(&str, &str); 2] = [("data", "data"), ("fleet", "fleet.bundle")];

/// An agent's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The directory of everything that the agent writes.
    pub data: PathBuf,
    /// The fleet bundle: policy chain and census to start from.
    pub fleet: PathBuf,
    /// The fleet that the bundle must belong to.
    pub fleet_id: Option<FleetId>,
    /// Where to listen for peers.
    pub listen: Vec<Multiaddr>,
    /// Addresses to advertise instead of `listen`.
    pub announce: Vec<Multiaddr>,
    /// Peers to start from.
    pub bootstrap: Vec<Multiaddr>,
    /// The control API's socket.
    pub socket: PathBuf,
    /// A TCP address that serves metrics and nothing else.
    pub metrics: Option<SocketAddr>,
    /// Bandwidth caps and their schedule.
    pub transfer: TransferConfig,
    /// Limit on blobs kept for peers and for fetches in progress.
    pub store_bytes_max: u64,
    /// How many components may be on trial at once.
    pub trials_at_once: NonZeroU16,
    pub log: LogConfig,
    pub components: Vec<ComponentConfig>,
    /// The raw file, to detect changes on reload.
    pub raw: toml::Table,
    /// Suspicious settings that do not prevent startup.
    pub warnings: Vec<Diagnostic>,
}

/// The `[log]` section.
#[derive(Clone, Debug)]
pub struct LogConfig {
    pub format: LogFormat,
    /// What is logged: `info`, `debug`, or a filter like `info,groundswell_agent::link=debug`.
    pub level: String,
}

/// `[log]` before validation.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LogFile {
    format: LogFormat,
    level: Option<Spanned<String>>,
}

/// The file before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigFile {
    data: Spanned<PathBuf>,
    fleet: Spanned<PathBuf>,
    fleet_id: Option<Spanned<String>>,
    #[serde(default)]
    listen: Vec<Spanned<String>>,
    #[serde(default)]
    announce: Vec<Spanned<String>>,
    #[serde(default)]
    bootstrap: Vec<Spanned<String>>,
    socket: Option<Spanned<PathBuf>>,
    metrics: Option<Spanned<SocketAddr>>,
    /// These two duplicate `upload` and `download` in `[transfer]`; still read so that older files keep working.
    upload_bytes_per_second: Option<Spanned<u64>>,
    download_bytes_per_second: Option<Spanned<u64>>,
    transfer: Option<Spanned<transfer::TransferFile>>,
    #[serde(default = "default_store_bytes_max")]
    store_bytes_max: u64,
    #[serde(default = "default_trials_at_once")]
    trials_at_once: NonZeroU16,
    #[serde(default)]
    log: LogFile,
    #[serde(default)]
    component: Vec<Spanned<ComponentConfig>>,
}

fn default_trials_at_once() -> NonZeroU16 {
    const { NonZeroU16::new(8).expect("not zero") }
}

fn default_store_bytes_max() -> u64 {
    8 * 1024 * 1024 * 1024
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{}: {}", .0.what, .0.why)]
    Unreadable(Problem),
    #[error("{path} is not a valid configuration{}", format_errors(.mistakes))]
    Invalid {
        path: PathBuf,
        /// Sorted by line; never empty.
        mistakes: Vec<Diagnostic>,
    },
}

fn format_errors(diagnostics: &[Diagnostic]) -> String {
    match diagnostics {
        [one] => format!(": {one}"),
        several => several.iter().map(|mistake| format!("\n  {mistake}")).collect(),
    }
}

impl Config {
    /// Reads and validates a configuration file, reporting all errors with their lines.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let bytes = read_bounded(path, FILE_BYTES_MAX).map_err(ConfigError::Unreadable)?;
        let invalid = |mistakes| ConfigError::Invalid { path: path.to_owned(), mistakes };
        let text = text::decode(bytes)
            .map_err(|error| invalid(vec![Diagnostic { line: None, what: error.to_string() }]))?;
        // A bare file name has an empty parent, so make the path absolute first.
        let whole = std::path::absolute(path)
            .map_err(|error| ConfigError::Unreadable(Problem::reading(path, &error)))?;
        let base = whole.parent().unwrap_or(Path::new("/"));
        Self::parse(&text, base).map_err(invalid)
    }

    fn parse(text: &str, base: &Path) -> Result<Self, Vec<Diagnostic>> {
        let mut diagnostics = Diagnostics::new(text, hints::misplaced_key_hint);
        let config = diagnostics
            .read::<ConfigFile>(&REQUIRED_KEYS)
            .map(|file| Self::check(file, base, &mut diagnostics));
        match (config, diagnostics.into_errors()) {
            (Some(config), mistakes) if mistakes.is_empty() => Ok(config),
            (_, mistakes) => Err(mistakes),
        }
    }

    /// Validates what serde cannot. Invalid values are recorded and omitted from the result.
    fn check(file: ConfigFile, base: &Path, diagnostics: &mut Diagnostics<'_>) -> Self {
        let written = diagnostics.table();
        let mut names = BTreeSet::new();
        for (index, component) in file.component.iter().enumerate() {
            let (span, component) = (component.span(), component.get_ref());
            if let Err(why) = component.check() {
                diagnostics.add_error(Some(span.clone()), why);
            }
            let has_run = written.get("component").and_then(|all| all.get(index)?.get("run")).is_some();
            if let Some(why) = warnings::check_run(component, has_run) {
                diagnostics.add_warning(Some(span.clone()), why);
            }
            if !names.insert(component.name.clone()) {
                diagnostics
                    .add_error(Some(span), format!("the component {} is configured twice", component.name));
            }
        }
        let listen = parse_addresses(&file.listen, diagnostics);
        let peers = listen.iter().filter_map(warnings::tcp_address);
        let mut listens: Vec<warnings::ListenSetting> =
            peers.map(|address| ("`listen` for peers".to_owned(), address)).collect();
        listens.extend(file.metrics.iter().map(|address| ("`metrics`".to_owned(), *address.get_ref())));
        for component in file.component.iter().map(Spanned::get_ref) {
            let setting = format!("`listen` of the component {}", component.name);
            listens.extend(component.listen.iter().map(|address| (setting.clone(), *address)));
        }
        for why in warnings::check_addresses(&listens) {
            diagnostics.add_warning(None, why);
        }
        let mut path = |path: Spanned<PathBuf>| {
            if let Some(why) = warnings::check_path(path.get_ref()) {
                diagnostics.add_warning(Some(path.span()), why);
            }
            base.join(path.into_inner())
        };
        let (data, fleet, socket) = (path(file.data), path(file.fleet), file.socket.map(path));
        let mut components: Vec<ComponentConfig> =
            file.component.into_iter().map(Spanned::into_inner).collect();
        for secret in components.iter_mut().flat_map(|component| component.secrets.values_mut()) {
            *secret = base.join(&secret);
        }
        Self {
            socket: socket.unwrap_or_else(|| data.join("agent.sock")),
            data,
            fleet,
            fleet_id: file.fleet_id.and_then(|text| match text.get_ref().trim().to_lowercase().parse() {
                Ok(digest) => Some(FleetId(digest)),
                Err(_) => {
                    let what = "fleet_id must be 64 hexadecimal digits: `swell fleet show` prints them behind the name";
                    diagnostics.add_error(Some(text.span()), what);
                    None
                }
            }),
            listen,
            announce: parse_addresses(&file.announce, diagnostics),
            bootstrap: parse_bootstrap_addresses(&file.bootstrap, diagnostics),
            metrics: file.metrics.map(Spanned::into_inner),
            transfer: check_caps(
                [file.upload_bytes_per_second, file.download_bytes_per_second],
                file.transfer,
                diagnostics,
            ),
            store_bytes_max: file.store_bytes_max,
            trials_at_once: file.trials_at_once,
            log: check_log(file.log, diagnostics),
            components,
            raw: written,
            warnings: diagnostics.take_warnings(),
        }
    }

    /// Components whose programs inherit all of the agent's privileges.
    pub fn privileged_components(&self) -> Vec<&ComponentName> {
        let have = self.components.iter().filter(|one| one.has_process() && one.run_as().is_none());
        have.map(|component| &component.name).collect()
    }

    pub fn component_names(&self) -> BTreeSet<ComponentName> {
        self.components.iter().map(|component| component.name.clone()).collect()
    }
}

/// The warning for components that run as root.
pub fn runs_as_root_warning(components: &[&ComponentName]) -> String {
    let names = components.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    format!("programs of {names} run as root: set another `user` in the component, as in user = \"www-data\"")
}

fn check_log(file: LogFile, diagnostics: &mut Diagnostics<'_>) -> LogConfig {
    let (level, span) = file
        .level
        .map_or_else(|| ("info".to_owned(), None), |level| (level.get_ref().clone(), Some(level.span())));
    if let Err(error) = check_level(&level) {
        diagnostics.add_error(span, error.to_string());
    }
    LogConfig { format: file.format, level }
}

fn parse_addresses(texts: &[Spanned<String>], diagnostics: &mut Diagnostics<'_>) -> Vec<Multiaddr> {
    let mut read = Vec::new();
    for text in texts {
        match parse_address(text.get_ref()) {
            Ok(address) => read.push(address),
            Err(error) => diagnostics.add_error(Some(text.span()), error.to_string()),
        }
    }
    read
}

fn parse_bootstrap_addresses(texts: &[Spanned<String>], diagnostics: &mut Diagnostics<'_>) -> Vec<Multiaddr> {
    for text in texts {
        if let Ok(address) = parse_address(text.get_ref())
            && let Err(error) = parse_bootstrap(&[address])
        {
            diagnostics.add_error(Some(text.span()), error.to_string());
        }
    }
    parse_addresses(texts, diagnostics)
}

/// Reads the caps from `[transfer]`, or from the legacy top-level upload and download keys.
fn check_caps(
    legacy: [Option<Spanned<u64>>; 2],
    section: Option<Spanned<transfer::TransferFile>>,
    diagnostics: &mut Diagnostics<'_>,
) -> TransferConfig {
    for rate in legacy.iter().flatten().filter(|rate| *rate.get_ref() == 0) {
        diagnostics.add_error(Some(rate.span()), "a cap must not be 0; leave it out for no cap");
    }
    let Some(section) = section else {
        let [upload, download] = legacy.map(|rate| rate.map(Spanned::into_inner));
        return TransferConfig::always(Caps {
            upload_bytes_per_second: upload,
            download_bytes_per_second: download,
            link_upload_bytes_per_second: None,
        });
    };
    if let Some(rate) = legacy.iter().flatten().next() {
        let what = "caps are set twice: move upload_bytes_per_second and download_bytes_per_second into [transfer], \
                    as upload = \"2 MB/s\" and download";
        diagnostics.add_error(Some(rate.span()), what);
    }
    let span = section.span();
    TransferConfig::check(section.into_inner()).unwrap_or_else(|why| {
        diagnostics.add_error(Some(span), why);
        TransferConfig::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_release::definition::SwitchMode;

    /// Returns errors formatted as the operator sees them.
    fn parse(text: &str) -> Result<Config, String> {
        Config::parse(text, Path::new("/etc/swell")).map_err(|mistakes| format_errors(&mistakes))
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let config = parse("data = 'data'\nfleet = 'fleet.bundle'\n").expect("valid");
        assert_eq!(config.socket, Path::new("/etc/swell/data/agent.sock"));
        assert_eq!(config.fleet, Path::new("/etc/swell/fleet.bundle"));
    }

    #[test]
    fn fleet_id_ignores_case_and_surrounding_whitespace() {
        let id = "AB".repeat(32);
        let config = parse(&format!("data = 'd'\nfleet = 'f'\nfleet_id = ' {id}'\n")).expect("valid");
        assert_eq!(config.fleet_id.map(|id| id.0.to_string()), Some(id.to_lowercase()));
        let error = parse("data = 'd'\nfleet = 'f'\nfleet_id = 'shop'\n").expect_err("a name");
        assert!(error.contains("line 3") && error.contains("swell fleet show"), "{error}");
    }

    #[test]
    fn an_unknown_field_is_refused_with_the_nearest_known_one() {
        let error = parse("data = 'd'\nfleet = 'f'\nbotstrap = []\n").expect_err("unknown field");
        assert!(error.contains("did you mean `bootstrap`?"), "{error}");
    }

    #[test]
    fn duplicate_component_is_rejected() {
        let text = "data='d'\nfleet='f'\n[[component]]\nname='web'\n[[component]]\nname='web'\n";
        assert!(parse(text).expect_err("twice").contains("configured twice"));
    }

    #[test]
    fn string_in_run_is_a_program_without_arguments() {
        let parse =
            |run: &str| parse(&format!("data='d'\nfleet='f'\n[[component]]\nname='web'\nrun={run}\n"));
        assert_eq!(parse("'./server'").expect("valid").components[0].run, ["./server"]);
        let error = parse("'./server --port 80'").expect_err("no shell reads it");
        assert!(error.contains(r#"run = ["./server", "--port", "80"]"#), "{error}");
        assert!(parse("7").expect_err("a number").contains("`run` must be a list of strings"));
    }

    #[test]
    fn field_from_another_tool_suggests_the_equivalent() {
        for (field, todo) in [
            ("runAs='www-data'", "`user`"),
            ("WorkingDirectory='/srv'", "$STATE_DIRECTORY"),
            ("port=80", "`listen`"),
            ("env={}", "`environment`"),
            ("ExecStart='x'", "`run`"),
        ] {
            let text = format!("data='d'\nfleet='f'\n[[component]]\nname='web'\nrun=['./s']\n{field}\n");
            let error = parse(&text).expect_err("unknown field");
            assert!(error.contains(todo) && !error.contains("did you mean"), "{error}");
        }
    }

    #[test]
    fn services_that_open_their_own_ports_are_switched_in_turn() {
        let text = "data='d'\nfleet='f'\n[[component]]\nname='web'\nrun=['./s']\n";
        assert_eq!(parse(text).expect("valid").components[0].resolve(None).switch_mode(), SwitchMode::InTurn);
        let text = format!("{text}listen=['127.0.0.1:80']\n");
        assert_eq!(
            parse(&text).expect("valid").components[0].resolve(None).switch_mode(),
            SwitchMode::Overlap
        );
    }

    #[test]
    fn reading_a_file_resolves_paths_against_its_directory() {
        let _ = Config::read(Path::new("no such agent.toml")).expect_err("not there");
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("agent.toml");
        std::fs::write(&path, "data='d'\nfleet='f'\n").expect("written");
        assert_eq!(Config::read(&path).expect("valid").data, directory.path().join("d"));
    }

    #[test]
    fn a_zero_cap_is_refused() {
        let text = "data='d'\nfleet='f'\nupload_bytes_per_second=0\n";
        assert!(parse(text).expect_err("zero").contains("must not be 0"));
    }

    #[test]
    fn caps_are_set_in_one_place_and_an_unknown_field_has_its_hint() {
        let text = "data='d'\nfleet='f'\nupload_bytes_per_second=5000\n[transfer]\ndownload='1 MB/s'\n";
        assert!(parse(text).expect_err("twice").contains("set twice"));
        let caps = parse(text.replacen("upload_bytes_per_second=5000", "", 1).as_str()).expect("valid");
        assert_eq!(caps.transfer.caps_at(0).download_bytes_per_second, Some(1_000_000));
        let error = parse("data='d'\nfleet='f'\n[transfer]\nuplaod='1 MB/s'\n").expect_err("unknown field");
        assert!(error.contains("did you mean `upload`?"), "{error}");
    }

    #[test]
    fn all_errors_are_reported_together_with_their_lines() {
        let text = "\
data = 'd'
botstrap = []
listen = ['localhost:1', '/ip4/0.0.0.0/tcp/7946', 'here']
metrics = 9746

[component]
name = 'web'

[transfer]
uplaod = '1 MB/s'
download = 'fast'
";
        let message = parse(text).expect_err("all wrong");
        let lines: Vec<&str> = message.lines().skip(1).map(str::trim).collect();
        let expected = [
            "`fleet` is missing",
            "line 2: `botstrap` is not known here: did you mean `bootstrap`?",
            "line 3: ",
            "line 3: ",
            "line 4: this is not an address with a port",
            "line 6: this is a list of tables",
            "line 10: `uplaod` is not known here: did you mean `upload`?",
            "line 11: ",
        ];
        assert_eq!(lines.len(), expected.len(), "{message}");
        for (line, expected_text) in lines.iter().zip(expected) {
            assert!(line.starts_with(expected_text), "{line:?} should begin with {expected_text:?}");
        }
    }

    #[test]
    fn a_mistake_in_one_component_hides_none_in_another() {
        let text =
            "data='d'\nfleet='f'\n[[component]]\nname='Web'\n[[component]]\nname='b'\nrun=7\n[[component]]\n";
        let message = parse(text).expect_err("three mistakes");
        for line in ["line 4: component names are", "line 7: ", "line 8: `name` is missing"] {
            assert!(message.contains(line), "no {line:?} in {message}");
        }
        assert_eq!(message.lines().count(), 4, "{message}");
    }

    #[test]
    fn type_mismatches_are_described_in_toml_terms() {
        let component = "data='d'\nfleet='f'\n[[component]]\nname='web'\nrun='./s'\n";
        for (line, message) in [
            (
                "ready={ settle_ms = '200' }",
                "expected a whole number without quotes, like 200, and found \"200\"",
            ),
            ("ready={}", "exactly one setting belongs between these braces"),
            ("ready={ settle_ms = 1, notify_within_ms = 2 }", "exactly one setting"),
            ("grace_ms=-1", "expected a whole number without quotes, like 200, and found -1"),
            ("listen='0.0.0.0:80'", "expected a list in brackets, like [\"0.0.0.0:80\"], and found"),
            ("listen=['/ip4/0.0.0.0/tcp/7946']", "this is an address for peers"),
            ("environment='A=1'", "expected a table, like { NAME = \"value\" }"),
            ("bootstrap=[]", "`bootstrap` is not known here: it belongs above the first heading"),
        ] {
            let error = parse(&format!("{component}{line}\n")).expect_err(line);
            assert!(error.starts_with(&format!(": line 6: {message}")), "{line}: {error}");
        }
        for (line, message) in [
            (
                "metrics='localhost:47119'",
                "write an IP address and a port, like \"127.0.0.1:9746\" (localhost is",
            ),
            ("run='./s'", "it belongs below a heading [[component]]"),
            ("store_bytes_max='8 GiB'", "expected a whole number"),
        ] {
            let error = parse(&format!("data='d'\nfleet='f'\n{line}\n")).expect_err(line);
            assert!(error.starts_with(": line 3: ") && error.contains(message), "{line}: {error}");
        }
        let error = parse("fleet='f'\n[[component]]\nname='web'\ndata='d'\n").expect_err("below a heading");
        assert!(error.contains("`data` is missing") && error.contains("belongs above"), "{error}");
    }

    #[test]
    fn typographic_quotes_are_pointed_out() {
        let message = parse("data='d'\nfleet=“f”\n").expect_err("no TOML");
        assert!(
            message.contains("line 2: this is not valid TOML") && message.contains("write \""),
            "{message}"
        );
        assert!(parse("data\u{a0}='d'\n").expect_err("no TOML").contains("a non-ASCII space"));
    }

    #[test]
    fn a_file_reads_the_same_in_every_encoding() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("agent.toml");
        let text = "data='dätä'\r\nfleet='f'\r\n";
        let wide: Vec<u8> =
            [0xFEFF].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), wide] {
            std::fs::write(&path, bytes).expect("written");
            assert_eq!(Config::read(&path).expect("valid").data, directory.path().join("dätä"));
        }
    }

    #[test]
    fn invalid_log_level_is_rejected() {
        let error = parse("data='d'\nfleet='f'\n[log]\nlevel='inof'\n").expect_err("no level");
        assert!(error.contains("line 4") && error.contains("did you mean \"info\""), "{error}");
        assert!(parse("data='d'\nfleet='f'\n[log]\nlevel=' '\n").is_err());
        assert_eq!(parse("data='d'\nfleet='f'\n[log]\nformat='json'\n").expect("valid").log.level, "info");
    }

    #[test]
    fn a_bootstrap_address_needs_a_peer_id() {
        let error =
            parse("data='d'\nfleet='f'\nbootstrap=['/ip4/127.0.0.1/tcp/1']\n").expect_err("no peer id");
        assert!(error.contains("line 3") && error.contains("has no peer id"), "{error}");
    }

    #[test]
    fn bad_addresses_are_named() {
        let error = parse("data='d'\nfleet='f'\nlisten=['localhost:1']\n").expect_err("no multiaddr");
        assert!(error.contains("localhost:1"), "{error}");
    }
}
