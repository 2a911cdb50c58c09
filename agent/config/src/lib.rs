//! The agent's configuration file, parsed once into validated types.
//!
//! The entry point is [`Config::read`]. Paths are relative to the file. Unknown fields are rejected with a suggestion,
//! and all errors are reported together. Nothing here opens a socket or creates a directory.

pub mod addresses;
mod component;
mod device;
mod dns;
mod hints;
mod keys;
pub mod logging;
mod maintenance;
pub mod prometheus;
pub mod receivers;
#[cfg(test)]
mod tests;
pub mod timetable;
mod transfer;
mod warnings;
pub mod web;
pub mod window;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::definition::values::Size;
use serde::Deserialize;
use toml::Spanned;

pub use component::{Allow, ComponentConfig, ReadyConfig, own_user};
pub use device::DeviceConfig;
pub use dns::Dns;
pub use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::diagnostics::Diagnostics;
pub use keys::LogReader;
pub use maintenance::{FreeSpace, JobCommand, JobConfig, JobKind};
pub use transfer::TransferConfig;

use groundswell_api::network::Caps;
use groundswell_http::post::Endpoint;
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_release::text;

use crate::addresses::{Multiaddr, parse_address, parse_bootstrap};
use crate::logging::{LogFormat, check_level};
use crate::prometheus::PrometheusServer;

const FILE_BYTES_MAX: usize = 1024 * 1024;
const DEFAULT_LINKS_MAX: u32 = 72;
/// Of the store, and of copies.
const DEFAULT_BYTES_MAX: u64 = 8 << 30;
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
    /// Find peers in the local network.
    pub discover: bool,
    /// Carry links between peers that cannot reach each other.
    pub relay: bool,
    pub links_max: u32,
    pub log_readers: Vec<LogReader>,
    /// What copies of state are encrypted for, in place of the key in the join token.
    pub recovery_key: Option<PublicKey>,
    /// Limit on the copies that this machine keeps for others.
    pub copies_bytes_max: u64,
    /// The control API's socket.
    pub socket: PathBuf,
    /// A TCP address that serves metrics and nothing else.
    pub metrics: Option<SocketAddr>,
    /// Where feature flags are answered.
    pub flags: Option<SocketAddr>,
    /// Where names under `swell.internal` are answered.
    pub dns: Option<Dns>,
    /// The page that shows the fleet.
    pub web: Option<web::WebConfig>,
    /// The OpenTelemetry collector.
    pub traces: Option<Endpoint>,
    pub notifications: receivers::NotificationsConfig,
    /// The server that answers the queries of rules.
    pub prometheus: Option<PrometheusServer>,
    /// Bandwidth caps and their schedule.
    pub transfer: TransferConfig,
    /// With it the machine is a device, unless the census says that it is an elector.
    pub device: Option<DeviceConfig>,
    /// Folders that are watched for exported releases.
    pub import_from: Vec<PathBuf>,
    /// Limit on blobs kept for peers and for fetches in progress.
    pub store_bytes_max: u64,
    /// How many components may be on trial at once.
    pub trials_at_once: NonZeroU16,
    pub log: LogConfig,
    pub components: Vec<ComponentConfig>,
    /// With it the machine takes any component, listed or not.
    pub allow: Option<Allow>,
    pub maintenance: Vec<JobConfig>,
    /// The raw file, to detect changes on reload.
    pub raw: toml::Table,
    /// Suspicious settings that do not prevent startup.
    pub warnings: Vec<Diagnostic>,
}

/// The `[log]` section.
#[derive(Clone, Debug)]
pub struct LogConfig {
    pub format: LogFormat,
    /// What is logged: `info`, `debug`, or a filter like `info,groundswell_network::link=debug`.
    pub level: String,
}

/// `[log]` before validation.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LogFile {
    /// `"text"` is for people, and `"json"` writes one object on each line. Default: `"text"`.
    format: LogFormat,
    /// A level such as `"debug"`, or a filter such as `"info,groundswell_network::link=debug"`. Default: `"info"`.
    level: Option<Spanned<String>>,
}

/// The file before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigFile {
    /// The folder for everything that the agent writes. Required.
    data: Spanned<PathBuf>,
    /// The fleet's bundle, which has the policies and the list of members to start from. Required, but the file need not
    /// exist after `swell join`.
    fleet: Spanned<PathBuf>,
    /// The 64 hexadecimal digits after the fleet's name in `swell fleet show`. With it, a bundle of another fleet is
    /// refused even at the first start.
    fleet_id: Option<Spanned<String>>,
    /// Where the agent listens for other machines. The installed file has
    /// `["/ip4/0.0.0.0/udp/7946/quic-v1", "/ip4/0.0.0.0/tcp/7946"]`. `"/ip4/0.0.0.0/tcp/443/tls/ws"` adds WebSockets, for
    /// machines behind an HTTP proxy.
    #[serde(default)]
    listen: Vec<Spanned<String>>,
    /// Addresses to tell other machines instead of those in `listen`, as behind port forwarding.
    #[serde(default)]
    announce: Vec<Spanned<String>>,
    /// Machines to connect to first, such as `"/dns4/fleet.example/udp/7946/quic-v1/p2p/ID"`. They are needed only once,
    /// because the agent remembers its peers.
    #[serde(default)]
    bootstrap: Vec<Spanned<String>>,
    /// Finds other machines in the local network by mDNS. Default: `false`; the installed file has `true`.
    #[serde(default)]
    discover: bool,
    /// Carries the links of machines that cannot reach each other. Relayed bytes count against no bandwidth cap.
    /// Default: `true`, but `false` if the file has `[transfer]` or a cap.
    relay: Option<bool>,
    /// How many links to other machines the agent accepts. Default: 72.
    links_max: Option<NonZeroU16>,
    /// Who may read the output of this machine's components from elsewhere: `"operator"` for any operator key, or a
    /// person's public key. Default: nobody; the installed file has `["operator"]`.
    #[serde(default)]
    log_readers: Vec<LogReader>,
    /// The key for which copies of this machine's state are encrypted. Default: the one that came with the join token.
    recovery_key: Option<keys::Key>,
    /// The most space that this machine gives to copies of other machines' state. Default: `"8 GiB"`.
    copies_bytes_max: Option<Size>,
    /// The Unix socket of the control API, which `swell` commands use. Default: `agent.sock` in `data`.
    socket: Option<Spanned<PathBuf>>,
    /// An address that serves only the agent's metrics and Prometheus targets, such as `"127.0.0.1:9746"`. It asks for no
    /// password.
    metrics: Option<Spanned<SocketAddr>>,
    /// The address at which feature flags are answered. Default: `"127.0.0.1:8016"`, once the machine has any flags.
    flags: Option<SocketAddr>,
    /// Where names under `swell.internal` are answered. `"system"` makes the agent the machine's first name server, which
    /// needs root and the program `ip`; the package writes this into a new file. An address such as `"127.0.0.1:8600"`
    /// answers only those names, and only there.
    dns: Option<Dns>,
    /// Serves a web page that shows the fleet, at an address such as `"127.0.0.1:9747"`.
    web: Option<Spanned<web::Short<web::WebFile>>>,
    /// The OpenTelemetry collector that gets traces of rollouts, such as `"http://127.0.0.1:4318"`.
    traces: Option<Spanned<web::Short<web::TracesFile>>>,
    /// Settings that apply to all receivers.
    #[serde(default)]
    notifications: receivers::NotificationsFile,
    /// Who is told about trouble, rollouts, lost machines and expiring policies.
    #[serde(default)]
    receiver: Vec<Spanned<receivers::ReceiverFile>>,
    /// The Prometheus server that answers the `query` of a plan's rules, such as `"http://10.0.0.9:9090"`.
    prometheus: Option<Spanned<web::Short<prometheus::PrometheusFile>>>,
    /// The older form of `upload` in `[transfer]`. A file cannot have both this key and that table.
    upload_bytes_per_second: Option<Spanned<u64>>,
    /// The older form of `download` in `[transfer]`. A file cannot have both this key and that table.
    download_bytes_per_second: Option<Spanned<u64>>,
    /// Caps on bandwidth, and their schedule. Default: no caps.
    transfer: Option<Spanned<transfer::TransferFile>>,
    /// Makes the machine a device, which may be off or away and checks in from time to time. An elector stays an ordinary
    /// member even with this table.
    device: Option<DeviceConfig>,
    /// Folders such as `["/media"]`. The agent imports each exported release (`*.swell`) that appears there, up to four
    /// levels down.
    #[serde(default)]
    import_from: Vec<Spanned<PathBuf>>,
    /// The most space for data that is being fetched or is kept for other machines. A release's download must fit in it.
    /// Default: `"8 GiB"`.
    store_bytes_max: Option<Size>,
    /// How many components may be on trial on this machine at once. Set it to 1 if components can break each other in
    /// ways that they do not declare. Default: 128.
    #[serde(default = "default_trials_at_once")]
    trials_at_once: NonZeroU16,
    /// The format and level of the agent's own log.
    #[serde(default)]
    log: LogFile,
    /// With this table the machine takes any component that is released to its labels, within the table's limits. Without
    /// it, the machine takes only those in `[[component]]`.
    allow: Option<Spanned<Allow>>,
    /// The components that the machine takes, and its own settings for them.
    #[serde(default)]
    component: Vec<Spanned<ComponentConfig>>,
    /// Routine jobs, such as backups.
    #[serde(default)]
    maintenance: Vec<Spanned<maintenance::JobFile>>,
}

/// With fewer, a hundred components would not pass the default plan of a small fleet in ten minutes.
fn default_trials_at_once() -> NonZeroU16 {
    const { NonZeroU16::new(128).expect("not zero") }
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

    pub fn parse(text: &str, base: &Path) -> Result<Self, Vec<Diagnostic>> {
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
            let span = component.span();
            let component = component.get_ref();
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
        if let Some(second) = file.component.iter().filter(|component| component.get_ref().agent).nth(1) {
            diagnostics.add_error(Some(second.span()), "only one component can be the agent");
        }
        let listen = parse_addresses(&file.listen, diagnostics);
        let web = file.web.and_then(|web| {
            let span = web.span();
            let checked = web.into_inner().check(base);
            checked.map_err(|why| diagnostics.add_error(Some(span), format!("[web]: {why}"))).ok()
        });
        let traces = file.traces.and_then(|traces| {
            let span = traces.span();
            let checked = traces.into_inner().check(base);
            checked.map_err(|why| diagnostics.add_error(Some(span), format!("traces: {why}"))).ok()
        });
        let prometheus = file.prometheus.and_then(|server| {
            let span = server.span();
            let checked = server.into_inner().check(base);
            checked.map_err(|why| diagnostics.add_error(Some(span), format!("prometheus: {why}"))).ok()
        });
        let peers = listen.iter().filter_map(warnings::tcp_address);
        let mut listens: Vec<warnings::ListenSetting> =
            peers.map(|address| ("`listen` for peers".to_owned(), address)).collect();
        listens.extend(file.metrics.iter().map(|address| ("`metrics`".to_owned(), *address.get_ref())));
        listens.extend(file.flags.map(|address| ("`flags`".to_owned(), address)));
        listens.extend(file.dns.map(|dns| ("`dns`".to_owned(), dns.address())));
        listens.extend(web.iter().map(|web| ("`web`".to_owned(), web.listen)));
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
        let import_from = file.import_from.into_iter().map(&mut path).collect();
        let data = path(file.data);
        let fleet = path(file.fleet);
        let socket = file.socket.map(path);
        let mut components: Vec<ComponentConfig> =
            file.component.into_iter().map(Spanned::into_inner).collect();
        if let Some(allow) = &file.allow {
            if let Some(path) = allow.get_ref().relative_path() {
                diagnostics.add_error(
                    Some(allow.span()),
                    format!("{} in [allow] must begin with /", path.display()),
                );
            }
            for component in components.iter_mut().filter(|component| !component.agent) {
                component.allow = std::mem::take(&mut component.allow).over(allow.get_ref());
            }
        }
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
            discover: file.discover,
            // Relayed bytes would pass the caps by.
            relay: file.relay.unwrap_or(
                file.transfer.is_none()
                    && file.upload_bytes_per_second.is_none()
                    && file.download_bytes_per_second.is_none(),
            ),
            links_max: file.links_max.map_or(DEFAULT_LINKS_MAX, |most| most.get().into()),
            log_readers: file.log_readers,
            recovery_key: file.recovery_key.map(|key| key.0),
            copies_bytes_max: file.copies_bytes_max.map_or(DEFAULT_BYTES_MAX, |size| size.0),
            metrics: file.metrics.map(Spanned::into_inner),
            flags: file.flags,
            dns: file.dns,
            web,
            traces,
            notifications: receivers::check(file.notifications, &file.receiver, base, diagnostics),
            prometheus,
            transfer: check_caps(
                [file.upload_bytes_per_second, file.download_bytes_per_second],
                file.transfer,
                diagnostics,
            ),
            device: file.device,
 import_from,
            store_bytes_max: file.store_bytes_max.map_or(DEFAULT_BYTES_MAX, |size| size.0),
            trials_at_once: file.trials_at_once,
            log: check_log(file.log, diagnostics),
            components,
            maintenance: maintenance::check(&file.maintenance, file.allow.is_none().then_some(&names), base, diagnostics),
            allow: file.allow.map(|allow| Allow::default().over(allow.get_ref())),
            raw: written,
            warnings: diagnostics.take_warnings(),
        }
    }

    /// Components whose programs inherit all of the agent's privileges.
    #[cfg(target_os = "linux")]
    pub fn privileged_components(&self) -> Vec<&ComponentName> {
        let have = self.components.iter().filter(|one| {
            let own = one.resolve(None);
            one.has_process()
                && own.user.is_none()
                && own.group.is_none()
                && own.no_new_privileges != Some(true)
        });
        have.map(|component| &component.name).collect()
    }

    /// The files under the components' `secrets`.
    pub fn secret_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.components.iter().flat_map(|component| component.secrets.values())
    }

    /// `None` if this machine does not take it.
    pub fn component(&self, name: &ComponentName) -> Option<ComponentConfig> {
        let listed = self.components.iter().find(|component| component.name == *name).cloned();
        listed
            .or_else(|| Some(ComponentConfig { allow: self.allow.clone()?, ..ComponentConfig::named(name) }))
    }

    /// Those that are listed.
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
    TransferConfig::check(section.get_ref()).unwrap_or_else(|why| {
        diagnostics.add_error(Some(span), why);
        TransferConfig::default()
    })
}
