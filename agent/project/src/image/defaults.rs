//! Writes what an image says about itself into its definition, where that is silent.
//!
//! So the signed definition is the whole truth: signers read it, and machines can refuse it before they fetch.

use std::path::Path;

use groundswell_release::definition::{Protocol, Volume};
use groundswell_release::image::{Defaults, HealthCheck};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value};

// Docker's defaults for a health check.
const INTERVAL_MS: u64 = 30_000;
const TIMEOUT_MS: u64 = 30_000;
const RETRIES: u32 = 3;

// The ranges into which a check's times are brought.
const WITHIN_MS: std::ops::RangeInclusive<u64> = 30_000..=86_400_000;
const PROBE_MS: std::ops::RangeInclusive<u64> = 100..=3_600_000;

pub(crate) const PORTS_MAX: usize = 16;

/// Returns the definition's table of that name, and makes it if need be.
pub(crate) fn section<'a>(definition: &'a mut DocumentMut, name: &str) -> &'a mut dyn TableLike {
    let item = definition.entry(name).or_insert(Item::None);
    if !item.is_table_like() {
        *item = Item::Table(Table::new());
    }
    item.as_table_like_mut().expect("BUG: it was made one above")
}

/// Returns the key by which ports are sorted. The first port is the one that is waited for, so those of HTTP lead.
pub(crate) fn port_order(port: u16) -> u8 {
    match Protocol::usual_on(port) {
        Protocol::Http => 0,
        Protocol::Auto => 1,
        Protocol::Tcp => 2,
    }
}

/// Adds the ports of a container that has its own network. Returns a warning, if there is one.
///
/// Without `[ports]`, each exposed port gets the same number on the machine.
pub(crate) fn add_ports(definition: &mut DocumentMut, image: &Defaults) -> Option<String> {
    let mut exposed = image.ports("tcp");
    exposed.sort_by_key(|port| port_order(*port));
    if definition.contains_key("ports") {
        map_single_port(section(definition, "ports"), &exposed);
        return None;
    }

    let ports = section(definition, "ports");
    for port in exposed.iter().take(PORTS_MAX) {
        ports.insert(&format!("port-{port}"), i64::from(*port).into());
    }
    let port = *image.ports("udp").first()?;
    Some(format!(
        "its UDP port {port} stays closed, unless `options` in [container] has \"--publish={port}:{port}/udp\""
    ))
}

/// Leads the private port of a host to where the image listens, and opens no other. Returns a warning, if there is one.
pub(crate) fn add_private_port(definition: &mut DocumentMut, name: &str, image: &Defaults) -> Option<String> {
    let port = section(definition, "ports").entry(name).or_insert(InlineTable::new().into());
    let port = port.as_table_like_mut()?;
    if port.contains_key("inside") {
        return None;
    }
    let exposed = image.ports("tcp");
    let inside = exposed.iter().copied().min_by_key(|port| port_order(*port)).unwrap_or(80);
    port.insert("inside", i64::from(inside).into());
    if exposed.len() == 1 {
        return None;
    }
    Some(format!(
        "its host leads to port {inside}, which is a guess: write {name} = {{ inside = {inside} }} in [ports]"
    ))
}

/// If the definition has a single port, and the image does not expose it, leads it to the first that the image does.
fn map_single_port(ports: &mut dyn TableLike, exposed: &[u16]) {
    if ports.len() != 1 || exposed.is_empty() {
        return;
    }
    let Some((_, port)) = ports.iter_mut().next() else { return };
    let Some(address) = port.get("address").unwrap_or(port).as_value().cloned() else { return };
    let Some(number) = port_number(&address) else { return };
    let is_exposed = exposed.iter().any(|exposed| i64::from(*exposed) == number);
    if is_exposed || port.get("inside").is_some() {
        return;
    }

    if !port.is_table_like() {
        *port = InlineTable::from_iter([("address", address.decorated(" ", ""))]).into();
    }
    if let Some(port) = port.as_table_like_mut() {
        port.insert("inside", i64::from(exposed[0]).into());
    }
}

/// Returns the port of an address like `80` or `"127.0.0.1:80"`.
fn port_number(address: &Value) -> Option<i64> {
    match address.as_str() {
        Some(text) => text.rsplit(':').next()?.trim().parse().ok(),
        None => address.as_integer(),
    }
}

/// Turns each `VOLUME` that nothing is mounted on into state.
pub(crate) fn add_volumes(definition: &mut DocumentMut, image: &Defaults) {
    let container = section(definition, "container");
    let taken = mount_targets(container);
    for path in image.volumes().iter().filter(|path| !taken.contains(path)) {
        push_volume(container, &Volume::unnamed(path));
    }
}

/// Adds a mount of a file, unless another mount hides the folder that it belongs in.
pub(crate) fn add_unless_covered(definition: &mut DocumentMut, volume: &Volume) {
    let container = section(definition, "container");
    if !mount_targets(container).iter().any(|target| Path::new(&volume.target).starts_with(target)) {
        push_volume(container, volume);
    }
}

fn push_volume(container: &mut dyn TableLike, volume: &Volume) {
    let volumes = container.entry("volumes").or_insert(Array::new().into());
    if let Some(volumes) = volumes.as_array_mut() {
        volumes.push(volume.to_string());
    }
}

/// Returns the paths in the container that have a volume or a tmpfs.
fn mount_targets(container: &dyn TableLike) -> Vec<String> {
    let mut targets = Vec::new();
    for text in strings(container, "volumes") {
        if let Ok(volume) = Volume::try_from(text.to_owned()) {
            targets.push(volume.target);
        }
    }
    for option in strings(container, "options") {
        if let Some(tmpfs) = option.strip_prefix("--tmpfs=") {
            let (target, _settings) = tmpfs.split_once(':').unwrap_or((tmpfs, ""));
            targets.push(target.to_owned());
        }
    }
    targets
}

fn strings<'a>(table: &'a dyn TableLike, key: &str) -> Vec<&'a str> {
    let Some(items) = table.get(key).and_then(Item::as_array) else { return Vec::new() };
    items.iter().filter_map(Value::as_str).collect()
}

/// Returns the program and arguments of a check, or `None` if it is turned off.
pub(crate) fn command_of(check: &HealthCheck) -> Option<Vec<String>> {
    match check.test.as_deref()? {
        [kind, words @ ..] if kind == "CMD" && !words.is_empty() => Some(words.to_vec()),
        [kind, line, ..] if kind == "CMD-SHELL" => {
            Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()])
        }
        _ => None,
    }
}

/// The times of a health check, with Docker's defaults filled in.
struct ProbeTimes {
    period_ms: u64,
    timeout_ms: u64,
    failures: u32,
    /// The time after which Docker would call a starting container unhealthy.
    within_ms: u64,
}

impl ProbeTimes {
    fn new(check: &HealthCheck) -> Self {
        let period_ms = probe_ms(check.interval, INTERVAL_MS);
        let failures = if check.retries == 0 { RETRIES } else { check.retries.min(1_000) };
        let within_ms = check.start_period / 1_000_000 + period_ms * u64::from(failures);
        Self {
            period_ms,
            timeout_ms: probe_ms(check.timeout, TIMEOUT_MS),
            failures,
            within_ms: within_ms.clamp(*WITHIN_MS.start(), *WITHIN_MS.end()),
        }
    }
}

/// Returns the time after which Docker would call a starting container unhealthy.
pub(crate) fn unhealthy_after_ms(check: &HealthCheck) -> u64 {
    ProbeTimes::new(check).within_ms
}

fn probe_ms(nanoseconds: u64, default_ms: u64) -> u64 {
    match nanoseconds / 1_000_000 {
        0 => default_ms,
        milliseconds => milliseconds.clamp(*PROBE_MS.start(), *PROBE_MS.end()),
    }
}

/// Makes the container ready once `check` passes, unless the definition says when it is ready.
pub(crate) fn add_ready_probe(definition: &mut DocumentMut, check: &HealthCheck, command: &[String]) {
    let has_ready = definition.get("ready").is_some_and(|ready| {
        ["http", "tcp", "exec", "settle", "notify"].iter().any(|key| ready.get(key).is_some())
    });
    if has_ready {
        return;
    }
    let times = ProbeTimes::new(check);
    let probe = section(definition, "ready");
    fill_probe(probe, command, &times);
    probe.entry("within").or_insert(duration_value(times.within_ms).into());
}

/// Has the container restarted when `check` fails later, unless the definition has a `[live]` probe.
pub(crate) fn add_live_probe(definition: &mut DocumentMut, check: &HealthCheck, command: &[String]) {
    if !definition.contains_key("live") {
        fill_probe(section(definition, "live"), command, &ProbeTimes::new(check));
    }
}

fn fill_probe(probe: &mut dyn TableLike, command: &[String], times: &ProbeTimes) {
    probe.entry("exec").or_insert(Value::from_iter(command).into());
    probe.entry("period").or_insert(duration_value(times.period_ms).into());
    probe.entry("timeout").or_insert(duration_value(times.timeout_ms).into());
    probe.entry("failures").or_insert(i64::from(times.failures).into());
}

/// Formats a duration for a definition, like `"30s"` or `"1500ms"`.
pub(crate) fn duration_value(milliseconds: u64) -> Value {
    if milliseconds.is_multiple_of(1_000) {
        format!("{}s", milliseconds / 1_000).into()
    } else {
        format!("{milliseconds}ms").into()
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::definition::{Definition, Ready};

    use super::*;

    fn with_defaults(more: &str) -> Definition {
        let image = serde_json::json!({
            "ExposedPorts": { "443/tcp": {}, "3000/tcp": {} },
            "Volumes": { "/data/": {} },
            "Healthcheck": { "Test": ["CMD-SHELL", "check || exit 1"], "Interval": 20_000_000_000_u64, "StartPeriod": 5_000_000_000_u64 },
        });
        let image: Defaults = serde_json::from_value(image).unwrap();
        let mut text: DocumentMut = format!("image = 'a@sha256:0'\n{more}").parse().unwrap();
        let check = image.healthcheck.as_ref().unwrap();
        add_ports(&mut text, &image);
        add_volumes(&mut text, &image);
        add_ready_probe(&mut text, check, &command_of(check).unwrap());
        add_live_probe(&mut text, check, &command_of(check).unwrap());
        Definition::parse(&text.to_string()).unwrap_or_else(|all| panic!("{text}: {}", all[0]))
    }

    #[test]
    fn an_image_with_a_host_opens_no_public_port() {
        let image = serde_json::json!({ "ExposedPorts": { "22/tcp": {}, "3000/tcp": {} } });
        let image: Defaults = serde_json::from_value(image).unwrap();
        for (more, inside) in [("", 3000), ("ports.http = {}", 3000), ("ports.http.inside = 81", 81)] {
            let mut text: DocumentMut =
                format!("image = 'a@sha256:0'\nhost = 'a.test'\n{more}").parse().unwrap();
            add_private_port(&mut text, "http", &image);
            let definition = Definition::parse(&text.to_string()).unwrap();
            let [port] = &definition.ports[..] else { panic!("{text}") };
            assert!(port.address.ip().is_loopback());
            assert_eq!(definition.container().unwrap().inside_of(port), inside);
        }
    }

    #[test]
    fn the_image_speaks_where_the_definition_is_silent() {
        let ports = |one: &Definition| -> Vec<_> {
            one.ports
                .iter()
                .map(|port| (port.address.port(), one.container().unwrap().inside_of(port)))
                .collect()
        };
        let plain = with_defaults("");
        assert_eq!(ports(&plain), [(3000, 3000), (443, 443)]);
        assert!(plain.state.is_some() && plain.live.is_some() && plain.ready.within().as_secs() == 65);
        for (written, expected) in [
            ("ports.http = 80 # public", &[(80, 3000)][..]),
            ("ports = { http = { address = '127.0.0.1:80' } }", &[(80, 3000)]),
            ("[ports.https]\naddress = 443", &[(443, 443)]),
            ("[ports]\nhttp = { address = 80, inside = 81 }", &[(80, 81)]),
            ("[ports]", &[]),
        ] {
            assert_eq!(ports(&with_defaults(written)), expected, "{written}");
        }
        let own = with_defaults("container.options = ['--tmpfs=/data:size=1m']\nready.http = '/up'");
        assert!(
            own.state.is_none()
                && matches!(&own.ready, Ready::Probe { .. })
                && own.ready_path() == Some("/up")
        );
    }
}
