//! Writes what an image says about itself into its definition, where that is silent.
//!
//! So the signed definition is the whole truth: signers read it, and machines can refuse it before they fetch.

use groundswell_release::definition::{Protocol, Volume};
use groundswell_release::image::{Defaults, HealthCheck};
use toml_edit::{Array, DocumentMut, InlineTable, Item, Table, TableLike, Value};

/// Docker's, in milliseconds.
const INTERVAL_MS: u64 = 30_000;
const TIMEOUT_MS: u64 = 30_000;
const RETRIES: u32 = 3;
const WITHIN_MS: std::ops::RangeInclusive<u64> = 30_000..=86_400_000;
const PROBE_MS: std::ops::RangeInclusive<u64> = 100..=3_600_000;
pub const PORTS_MAX: usize = 16;

/// The table of that name, which is made if need be.
pub fn section<'a>(definition: &'a mut DocumentMut, name: &str) -> &'a mut dyn TableLike {
    let item = definition.entry(name).or_insert(Item::None);
    if !item.is_table_like() {
        *item = Item::Table(Table::new());
    }
    item.as_table_like_mut().expect("BUG: it was made one above")
}

/// The first port is the one that is waited for, so those of HTTP lead.
pub fn port_order(port: u16) -> u8 {
    match Protocol::usual_on(port) {
        Protocol::Http => 0,
        Protocol::Auto => 1,
        Protocol::Tcp => 2,
    }
}

/// Without `[ports]`, each exposed one has the same number on the machine. A single port that the image does not
/// expose leads to the first that it does. Returns a warning.
pub fn add_ports(definition: &mut DocumentMut, image: &Defaults, has_own_network: bool) -> Option<String> {
    let mut exposed = image.ports("tcp");
    exposed.sort_by_key(|port| port_order(*port));
    if !definition.contains_key("ports") {
        let ports = section(definition, "ports");
        for port in exposed.iter().take(PORTS_MAX).filter(|_| has_own_network) {
            ports.insert(&format!("port-{port}"), i64::from(*port).into());
        }
        let port = image.ports("udp").into_iter().next().filter(|_| has_own_network)?;
        return Some(format!(
            "its UDP port {port} stays closed, unless `options` in [container] has \"--publish={port}:{port}/udp\""
        ));
    }
    let ports = section(definition, "ports");
    let is_alone = ports.len() == 1 && has_own_network;
    let ((_, port), first) = ports.iter_mut().next().filter(|_| is_alone).zip(exposed.first())?;
    let address = port.get("address").unwrap_or(port).as_value()?.clone();
    let number =
        address.as_integer().or_else(|| address.as_str()?.rsplit(':').next()?.trim().parse().ok())?;
    if port.get("inside").is_none() && !exposed.iter().any(|one| i64::from(*one) == number) {
        if !port.is_table_like() {
            *port = InlineTable::from_iter([("address", address.decorated(" ", ""))]).into();
        }
        port.as_table_like_mut()?.insert("inside", i64::from(*first).into());
    }
    None
}

/// A `VOLUME` that nothing is mounted on becomes state.
pub fn add_volumes(definition: &mut DocumentMut, image: &Defaults) {
    let container = section(definition, "container");
    let list = |key: &str| -> Vec<String> {
        let all = container.get(key).and_then(Item::as_array).into_iter().flatten();
        all.filter_map(|one| Some(one.as_str()?.to_owned())).collect()
    };
    let mounted = list("volumes").into_iter().filter_map(|text| Some(Volume::try_from(text).ok()?.target));
    let in_memory = list("options")
        .into_iter()
        .filter_map(|text| Some(text.strip_prefix("--tmpfs=")?.split(':').next()?.to_owned()));
    let taken: Vec<String> = mounted.chain(in_memory).collect();
    for path in image.volumes().iter().filter(|path| !taken.contains(path)) {
        let volumes = container.entry("volumes").or_insert(Array::new().into());
        volumes.as_array_mut().into_iter().for_each(|all| all.push(Volume::unnamed(path).to_string()));
    }
}

/// The program and arguments of a check. `None` if it is turned off.
pub fn command_of(check: &HealthCheck) -> Option<Vec<String>> {
    match check.test.as_deref()? {
        [kind, words @ ..] if kind == "CMD" && !words.is_empty() => Some(words.to_vec()),
        [kind, line, ..] if kind == "CMD-SHELL" => {
            Some(vec!["/bin/sh".to_owned(), "-c".to_owned(), line.clone()])
        }
        _ => None,
    }
}

/// It is ready once the check passes, within the time after which Docker would call it unhealthy. With `restarts`, it
/// is also restarted when that happens later.
pub fn add_probes(definition: &mut DocumentMut, check: &HealthCheck, command: &[String], restarts: bool) {
    let or =
        |nanoseconds: u64, usual| Some(nanoseconds / 1_000_000).filter(|time| *time > 0).unwrap_or(usual);
    let [period, timeout] = [or(check.interval, INTERVAL_MS), or(check.timeout, TIMEOUT_MS)]
        .map(|time| time.clamp(*PROBE_MS.start(), *PROBE_MS.end()));
    let failures = Some(check.retries).filter(|retries| *retries > 0).unwrap_or(RETRIES).min(1_000);
    let within = (or(check.start_period, 0) + period * u64::from(failures))
        .clamp(*WITHIN_MS.start(), *WITHIN_MS.end());
    let has_ready = definition.get("ready").is_some_and(|ready| {
        ["http", "tcp", "exec", "settle", "notify"].iter().any(|key| ready.get(key).is_some())
    });
    let wanted = [("ready", !has_ready), ("live", restarts && !definition.contains_key("live"))];
    for (name, _) in wanted.into_iter().filter(|(_, is_wanted)| *is_wanted) {
        let probe = section(definition, name);
        let values = [
            ("exec", Value::from_iter(command)),
            ("period", time(period)),
            ("timeout", time(timeout)),
            ("failures", i64::from(failures).into()),
        ];
        for (key, value) in values.into_iter().chain((name == "ready").then(|| ("within", time(within)))) {
            probe.entry(key).or_insert(value.into());
        }
    }
}

pub fn time(milliseconds: u64) -> Value {
    if milliseconds.is_multiple_of(1_000) {
        format!("{}s", milliseconds / 1_000)
    } else {
        format!("{milliseconds}ms")
    }
    .into()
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
        add_ports(&mut text, &image, true);
        add_volumes(&mut text, &image);
        add_probes(&mut text, check, &command_of(check).unwrap(), true);
        Definition::parse(&text.to_string()).unwrap_or_else(|all| panic!("{text}: {}", all[0]))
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
