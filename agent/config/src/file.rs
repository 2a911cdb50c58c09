//! The top-level keys of `agent.toml` as they are written, and their validation into a [`Config`].
//!
//! Each check records its mistakes in `Diagnostics` and goes on, so that all of them are reported together.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use groundswell_api::network::Caps;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::definition::values::Size;
use groundswell_release::diagnostics::Diagnostics;
use serde::Deserialize;
use toml::Spanned;

use crate::addresses::{Multiaddr, parse_address, parse_bootstrap};
use crate::logging::{LogFormat, check_level};
use crate::values::Short;
use crate::warnings::ListenSetting;
use crate::{
    Allow, ComponentConfig, Config, DeviceConfig, Dns, FrontConfig, KeyHolder, LogConfig, TransferConfig,
    acme, backup, keys, maintenance, prometheus, receivers, transfer, warnings, web,
};

const DEFAULT_LINKS_MAX: u32 = 72;

/// The file before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigFile {
    /// The directory for everything that the agent writes. Required.
    data: Spanned<PathBuf>,
    /// The fleet bundle, which contains the initial policies and member list. Required, but the file need not exist
    /// after `swell join`.
    fleet: Spanned<PathBuf>,
    /// The 64 hexadecimal digits after the fleet's name in `swell fleet show`. With it, a bundle of another fleet is
    /// refused even at the first start.
    fleet_id: Option<Spanned<String>>,
    /// Where the agent listens for other machines. The installed file has
    /// `["/ip4/0.0.0.0/udp/7946/quic-v1", "/ip4/0.0.0.0/tcp/7946"]`. `"/ip4/0.0.0.0/tcp/443/tls/ws"` adds WebSockets, for
    /// machines behind an HTTP proxy.
    #[serde(default)]
    listen: Vec<Spanned<String>>,
    /// Addresses to advertise to other machines instead of those in `listen`, for example behind port forwarding.
    #[serde(default)]
    announce: Vec<Spanned<String>>,
    /// Machines to connect to first, such as `"/dns4/fleet.example/udp/7946/quic-v1/p2p/ID"`. They are needed only once,
    /// because the agent remembers its peers.
    #[serde(default)]
    bootstrap: Vec<Spanned<String>>,
    /// Finds other machines in the local network by mDNS. Default: `false`; the installed file has `true`.
    #[serde(default)]
    discover: bool,
    /// Relays connections between machines that cannot reach each other. Relayed traffic does not count towards
    /// bandwidth caps. Default: `true`, but `false` if the file has `[transfer]` or a cap.
    relay: Option<bool>,
    /// How many links to other machines the agent accepts. Default: 72.
    links_max: Option<NonZeroU16>,
    /// Who may read the output of this machine's components from elsewhere: `"operator"` for any operator key, or a
    /// person's public key. Default: nobody; the installed file has `["operator"]`.
    #[serde(default)]
    log_readers: Vec<KeyHolder>,
    /// Who may use `swell run` and `swell forward` on this machine, if the policy allows: `"operator"` for that role, or a
    /// person's public key. Default: nobody.
    #[serde(default)]
    run_keys: Vec<KeyHolder>,
    /// Lets the fleet [upgrade this machine's packages](../os-upgrades.md) from its own repositories, and reboot it.
    /// Default: `false`.
    #[serde(default)]
    upgrades: bool,
    /// The key for which copies of this machine's state are encrypted. Default: the one that came with the join token.
    recovery_key: Option<keys::Key>,
    /// The maximum disk space for copies of other machines' state. Default: half of the disk.
    copies_bytes_max: Option<Size>,
    /// Makes this machine send the whole fleet's backup to S3-compatible storage.
    backup: Option<Spanned<backup::BackupFile>>,
    /// The Unix socket of the control API, which `swell` commands use. Default: `agent.sock` in `data`.
    socket: Option<Spanned<PathBuf>>,
    /// An address that serves only the agent's metrics and Prometheus targets, such as `"127.0.0.1:9746"`. It has no
    /// authentication.
    metrics: Option<Spanned<SocketAddr>>,
    /// The address at which feature flags are served. Default: `"127.0.0.1:8016"`, once the machine has any flags.
    flags: Option<SocketAddr>,
    /// Where the agent serves DNS for host names under `swell.internal`. `"system"` makes the agent the machine's first
    /// name server, which needs root and the program `ip`; the package writes this into a new file. An address such as
    /// `"127.0.0.1:8600"` answers only those names, and only there.
    dns: Option<Dns>,
    /// Where the machine accepts client connections for applications with a `host`.
    #[serde(default)]
    front: FrontConfig,
    /// Keys for ACME certificate authorities that require external account binding.
    #[serde(default)]
    acme_binding: Vec<Spanned<acme::AcmeBindingFile>>,
    /// Serves a web page that shows the fleet, at an address such as `"127.0.0.1:9747"`.
    web: Option<Spanned<Short<web::WebFile>>>,
    /// The OpenTelemetry collector that gets traces of rollouts, such as `"http://127.0.0.1:4318"`.
    traces: Option<Spanned<Short<web::TracesFile>>>,
    /// Settings that apply to all receivers.
    #[serde(default)]
    notifications: receivers::NotificationsFile,
    /// Where to send notifications about problems, rollouts, lost machines and expiring policies.
    #[serde(default)]
    receiver: Vec<Spanned<receivers::ReceiverFile>>,
    /// The Prometheus server that answers the `query` of a plan's rules, such as `"http://10.0.0.9:9090"`.
    prometheus: Option<Spanned<Short<prometheus::PrometheusFile>>>,
    /// The older form of `upload` in `[transfer]`. A file cannot have both this key and that table.
    upload_bytes_per_second: Option<Spanned<u64>>,
    /// The older form of `download` in `[transfer]`. A file cannot have both this key and that table.
    download_bytes_per_second: Option<Spanned<u64>>,
    /// Caps on bandwidth, and their schedule. Default: no caps.
    transfer: Option<Spanned<transfer::TransferFile>>,
    /// Makes the machine a device, which may be off or offline and checks in from time to time. A voter stays an
    /// ordinary member even with this table.
    device: Option<DeviceConfig>,
    /// Directories such as `["/media"]`. The agent imports each exported release (`*.swell`) that appears there, up to
    /// four levels down.
    #[serde(default)]
    import_from: Vec<Spanned<PathBuf>>,
    /// The maximum disk space for data that is being fetched or is kept for other machines. A release's download must
    /// fit in it. Default: half of the disk, and at least `"8 GiB"`.
    store_bytes_max: Option<Size>,
    /// How many components may be on trial on this machine at once. Set it to 1 if components can break each other in
    /// ways that they do not declare. Default: 128.
    #[serde(default = "default_trials_at_once")]
    trials_at_once: NonZeroU16,
    /// The format and level of the agent's own log.
    #[serde(default)]
    log: LogFile,
    /// With this table the machine accepts any component that is released to its labels, within the table's limits.
    /// Without it, the machine accepts only those in `[[component]]`.
    allow: Option<Spanned<Allow>>,
    /// The components that the machine accepts, and its own settings for them.
    #[serde(default)]
    component: Vec<Spanned<ComponentConfig>>,
    /// Routine jobs, such as backups.
    #[serde(default)]
    maintenance: Vec<Spanned<maintenance::JobFile>>,
}

/// Returns the default of `trials_at_once`. With fewer, a hundred components would not pass the default plan of a small
/// fleet in ten minutes.
fn default_trials_at_once() -> NonZeroU16 {
    const { NonZeroU16::new(128).expect("not zero") }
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

impl ConfigFile {
    /// Validates what serde cannot. Invalid values are recorded and omitted from the result.
    pub(crate) fn check(mut self, base: &Path, diagnostics: &mut Diagnostics<'_>) -> Config {
        let raw = diagnostics.table();
        let component_names = self.check_components(&raw, diagnostics);

        let listen = parse_addresses(&self.listen, diagnostics);
        let web = check_section(self.web.take(), "[web]", diagnostics, |web| web.check(base));
        let traces = check_section(self.traces.take(), "traces", diagnostics, |traces| traces.check(base));
        let prometheus =
            check_section(self.prometheus.take(), "prometheus", diagnostics, |server| server.check(base));
        for why in warnings::check_addresses(&self.listen_settings(&listen, web.as_ref())) {
            diagnostics.add_warning(None, why);
        }

        let import_from = self.import_from.iter().map(|path| resolve_path(path, base, diagnostics)).collect();
        let data = resolve_path(&self.data, base, diagnostics);
        let fleet = resolve_path(&self.fleet, base, diagnostics);
        let socket = match &self.socket {
            Some(socket) => resolve_path(socket, base, diagnostics),
            None => data.join("agent.sock"),
        };

        let allow = self.allow.map(|allow| check_allow(allow, diagnostics));
        let mut components = complete_components(self.component, allow.as_ref(), base);
        if self.upgrades {
            let allow = Allow::default().over(&Allow::default());
            components.push(ComponentConfig { allow, ..ComponentConfig::named(&ComponentName::os()) });
        }
        // With `[allow]` the machine takes any component, so a job may name any.
        let known_components = if allow.is_some() { None } else { Some(&component_names) };

        let legacy_caps = [self.upload_bytes_per_second, self.download_bytes_per_second];
        let has_caps = self.transfer.is_some() || legacy_caps.iter().any(Option::is_some);

        Config {
            socket,
            data,
            fleet,
            fleet_id: self.fleet_id.and_then(|text| parse_fleet_id(&text, diagnostics)),
            listen,
            announce: parse_addresses(&self.announce, diagnostics),
            bootstrap: parse_bootstrap_addresses(&self.bootstrap, diagnostics),
            discover: self.discover,
            // Relayed bytes would pass the caps by.
            relay: self.relay.unwrap_or(!has_caps),
            links_max: self.links_max.map_or(DEFAULT_LINKS_MAX, |most| most.get().into()),
            log_readers: self.log_readers,
            run_keys: self.run_keys,
            recovery_key: self.recovery_key.map(|key| key.0),
            copies_bytes_max: self.copies_bytes_max.map(|size| size.0),
            backup: check_section(self.backup, "[backup]", diagnostics, |backup| backup.check(base)),
            metrics: self.metrics.map(Spanned::into_inner),
            flags: self.flags,
            dns: self.dns,
            front: self.front,
            acme_bindings: acme::check(&self.acme_binding, base, diagnostics),
            web,
            traces,
            notifications: receivers::check(self.notifications, &self.receiver, base, diagnostics),
            prometheus,
            transfer: check_caps(legacy_caps, self.transfer, diagnostics),
            device: self.device,
            import_from,
            store_bytes_max: self.store_bytes_max.map(|size| size.0),
            trials_at_once: self.trials_at_once,
            log: check_log(self.log, diagnostics),
            components,
            maintenance: maintenance::check(&self.maintenance, known_components, base, diagnostics),
            allow: allow.map(|allow| Allow::default().over(&allow)),
            raw,
            warnings: diagnostics.take_warnings(),
        }
    }

    /// Checks the `[[component]]` sections, and returns their names.
    fn check_components(
        &self,
        raw: &toml::Table,
        diagnostics: &mut Diagnostics<'_>,
    ) -> BTreeSet<ComponentName> {
        let mut names = BTreeSet::new();
        for (index, section) in self.component.iter().enumerate() {
            let component = section.get_ref();
            if let Err(why) = component.check() {
                diagnostics.add_error(Some(section.span()), why.to_string());
            }
            let has_run = raw.get("component").and_then(|tables| tables.get(index)?.get("run")).is_some();
            if let Some(why) = warnings::check_run(component, has_run) {
                diagnostics.add_warning(Some(section.span()), why);
            }
            if component.name.is_os() {
                diagnostics.add_error(
                    Some(section.span()),
                    "this name is reserved: write upgrades = true at the top instead",
                );
            }
            if !names.insert(component.name.clone()) {
                let why = format!("the component {} is configured twice", component.name);
                diagnostics.add_error(Some(section.span()), why);
            }
        }

        if let Some(second) = self.component.iter().filter(|section| section.get_ref().agent).nth(1) {
            diagnostics.add_error(Some(second.span()), "only one component can be the agent");
        }
        names
    }

    /// Lists every TCP address that the file tells the agent to listen on, with the setting that names it.
    fn listen_settings(&self, for_peers: &[Multiaddr], web: Option<&web::WebConfig>) -> Vec<ListenSetting> {
        let mut settings = Vec::new();
        for address in for_peers.iter().filter_map(warnings::tcp_address) {
            settings.push(("`listen` for peers".to_owned(), address));
        }

        let servers = [
            ("`metrics`", self.metrics.as_ref().map(|address| *address.get_ref())),
            ("`flags`", self.flags),
            ("`dns`", self.dns.map(Dns::address)),
            ("`web`", web.map(|web| web.listen)),
        ];
        for (setting, address) in servers {
            if let Some(address) = address {
                settings.push((setting.to_owned(), address));
            }
        }

        for component in self.component.iter().map(Spanned::get_ref) {
            for address in &component.listen {
                settings.push((format!("`listen` of the component {}", component.name), *address));
            }
        }
        settings
    }
}

/// Validates an optional section with `check`. A mistake is recorded under `name`, and the section then counts as absent.
fn check_section<Written, Checked, Error: Display>(
    section: Option<Spanned<Written>>,
    name: &str,
    diagnostics: &mut Diagnostics<'_>,
    check: impl FnOnce(Written) -> Result<Checked, Error>,
) -> Option<Checked> {
    let section = section?;
    let span = section.span();
    match check(section.into_inner()) {
        Ok(checked) => Some(checked),
        Err(why) => {
            diagnostics.add_error(Some(span), format!("{name}: {why}"));
            None
        }
    }
}

/// Joins `path` to `base`, and warns if it was written for a shell.
fn resolve_path(path: &Spanned<PathBuf>, base: &Path, diagnostics: &mut Diagnostics<'_>) -> PathBuf {
    if let Some(why) = warnings::check_path(path.get_ref()) {
        diagnostics.add_warning(Some(path.span()), why);
    }
    base.join(path.get_ref())
}

fn check_allow(allow: Spanned<Allow>, diagnostics: &mut Diagnostics<'_>) -> Allow {
    if let Some(path) = allow.get_ref().relative_path() {
        diagnostics.add_error(Some(allow.span()), format!("{} in [allow] must begin with /", path.display()));
    }
    allow.into_inner()
}

/// Merges the machine's `[allow]` into that of each component, and joins the paths of their secrets to `base`.
fn complete_components(
    sections: Vec<Spanned<ComponentConfig>>,
    machine_allow: Option<&Allow>,
    base: &Path,
) -> Vec<ComponentConfig> {
    let mut components = Vec::new();
    for section in sections {
        let mut component = section.into_inner();
        if !component.agent
            && let Some(machine_allow) = machine_allow
        {
            component.allow = component.allow.over(machine_allow);
        }
        for secret in component.secrets.values_mut() {
            *secret = base.join(&secret);
        }
        components.push(component);
    }
    components
}

fn parse_fleet_id(text: &Spanned<String>, diagnostics: &mut Diagnostics<'_>) -> Option<FleetId> {
    let Ok(digest) = text.get_ref().trim().to_lowercase().parse() else {
        let what = "fleet_id must be 64 hexadecimal digits: `swell fleet show` prints them behind the name";
        diagnostics.add_error(Some(text.span()), what);
        return None;
    };
    Some(FleetId(digest))
}

fn check_log(file: LogFile, diagnostics: &mut Diagnostics<'_>) -> LogConfig {
    let span = file.level.as_ref().map(Spanned::span);
    let level = file.level.map_or_else(|| "info".to_owned(), Spanned::into_inner);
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
        diagnostics.add_error(Some(span), why.to_string());
        TransferConfig::default()
    })
}
