//! Lists where a release takes connections, and from whom.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_application::Release;
use groundswell_project::compose::Mark;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Network, NetworkPolicy, Port};
use serde::Serialize;

use super::Concern;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Host,
    Port,
    /// The container engine opens it, for a `--publish` option.
    Published,
    /// A container in the machine's network names none of its ports.
    HostNetwork,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Endpoint {
    component: ComponentName,
    kind: Kind,
    address: String,
    pub(crate) open_to_everyone: bool,
    /// The entries of `from`, if that is a list.
    from: Option<Vec<String>>,
    /// [`without_from`] warns of it.
    #[serde(skip)]
    pub(crate) lacks_from: bool,
    /// Only the program's own settings keep it on loopback.
    #[serde(skip)]
    is_unenforced: bool,
}

impl Endpoint {
    fn new(component: &ComponentName, kind: Kind, address: String, open_to_everyone: bool) -> Self {
        Self {
            component: component.clone(),
            kind,
            address,
            open_to_everyone,
            from: None,
            lacks_from: false,
            is_unenforced: false,
        }
    }

    pub(crate) fn describe(&self) -> String {
        let clients = match (&self.from, self.open_to_everyone) {
            (None, true) => "everyone".to_owned(),
            (None, false) if self.is_unenforced => {
                "its own machine, unless it binds other addresses too".to_owned()
            }
            (None, false) => "its own machine".to_owned(),
            (Some(entries), true) => format!("everyone ({})", entries.join(", ")),
            (Some(entries), false) if entries.is_empty() => "no other application".to_owned(),
            (Some(entries), false) => entries.join(", "),
        };
        let how = if self.kind == Kind::Published { "; the engine publishes it, past firewalls" } else { "" };
        format!("{} of {}, from {clients}{how}", self.address, self.component)
    }
}

pub(crate) fn list(releases: &[Release]) -> BTreeSet<Endpoint> {
    let mut endpoints = BTreeSet::new();
    for release in releases {
        endpoints.extend(ports_of(release.component(), &release.definition));
        for site in release.definition.sites(release.audience()) {
            endpoints.insert(Endpoint::new(release.component(), Kind::Host, site.host.url(), true));
        }
    }
    endpoints
}

fn ports_of(component: &ComponentName, definition: &Definition) -> Vec<Endpoint> {
    let mut endpoints = Vec::new();
    // Only the front uses a port without a number.
    for port in definition.ports.iter().filter(|port| port.address.port() != 0) {
        let policy = definition.policy_of(port);
        let admits_all = policy.is_none_or(|policy| policy.networks.iter().any(Network::is_everything));
        let is_open = admits_all && !port.address.ip().is_loopback();
        endpoints.push(Endpoint {
            from: policy.map(entries_of),
            is_unenforced: !definition.keeps_on_loopback(port),
            lacks_from: lacks_from(definition, port),
            ..Endpoint::new(component, Kind::Port, port.address.to_string(), is_open)
        });
    }

    let Some(container) = definition.container() else { return endpoints };
    for value in container.option_values("--publish") {
        let is_open = !publishes_on_loopback(value);
        endpoints.push(Endpoint::new(component, Kind::Published, value.to_owned(), is_open));
    }
    if container.has_host_network() && definition.ports.is_empty() {
        endpoints.push(Endpoint::new(component, Kind::HostNetwork, "any port".to_owned(), true));
    }
    endpoints
}

fn lacks_from(definition: &Definition, port: &Port) -> bool {
    !port.address.ip().is_loopback() && !definition.clients.contains_key(&port.name)
}

fn entries_of(policy: &NetworkPolicy) -> Vec<String> {
    let applications = policy.applications.iter().map(ToString::to_string);
    applications.chain(policy.networks.iter().map(ToString::to_string)).collect()
}

/// Reads `[ADDRESS:][PORTS:]INSIDE`.
fn publishes_on_loopback(value: &str) -> bool {
    let Some(address) = value.rsplitn(3, ':').nth(2) else { return false };
    address.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Finds the ports that are open to everyone without saying so.
pub(crate) fn without_from(releases: &[Release]) -> BTreeSet<Concern> {
    let mut concerns = BTreeSet::new();
    for release in releases {
        for port in release.definition.ports.iter().filter(|port| lacks_from(&release.definition, port)) {
            let what = format!("{} opens {} to everyone who reaches it", release.component(), port.address);
            concerns.insert(Concern { what, remedy: how_to_close(release, port) });
        }
    }
    concerns
}

fn how_to_close(release: &Release, port: &Port) -> String {
    let number = port.address.port();
    if let Some(Mark { service, .. }) = release.manifest.definition.as_deref().and_then(Mark::parse) {
        return format!(
            "give the service {service} `x-swell: {{ from: {{ \"{number}\": [APPLICATION, RANGE] }} }}`, or \
             `everyone` for that list"
        );
    }
    let table = if release.definition.application.is_some() { "its process's `ports`" } else { "[ports]" };
    // The whole entry is shown, since the file has none for a port that comes from an image's EXPOSE.
    format!(
        "add `from` to it in {table}, as in `{} = {{ {}, from = [\"APPLICATION\", \"RANGE\"] }}`, or \
         from = \"everyone\"",
        port.name,
        written_keys(release.manifest.definition.as_deref().unwrap_or_default(), port)
    )
}

/// Returns the keys that a definition has for a port, since an entry without them would mean something else.
fn written_keys(definition: &str, port: &Port) -> String {
    let file: toml::Table = definition.parse().unwrap_or_default();
    let Some(toml::Value::Table(entry)) = file.get("ports").and_then(|ports| ports.get(&port.name)) else {
        return format!("address = \"{}\"", port.address);
    };
    let keys: Vec<String> = entry.iter().map(|(key, value)| format!("{key} = {value}")).collect();
    keys.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remedy_keeps_the_other_keys_of_a_port() {
        let text = "run = ['a']\nports.db = { address = 11211, opened_by = 'program' }";
        let port = Definition::parse(text).unwrap().ports.remove(0);
        assert_eq!(written_keys(text, &port), "address = 11211, opened_by = \"program\"");
    }

    #[test]
    fn every_way_to_open_a_port_to_everyone_is_listed() {
        let name = ComponentName::new("db").unwrap();
        for (line, is_open) in [
            ("ports.db = 6379", true),
            ("ports.db = '[::1]:6379'", false),
            ("ports.db = { address = 6379, from = 'everyone' }", true),
            ("ports.db = { address = 6379, from = ['web', '0.0.0.0/0'] }", true),
            ("ports.db = { address = 6379, from = ['web', '10.0.0.0/8'] }", false),
            ("container.options = ['--publish=53/udp']", true),
            ("container.options = ['--publish=[::]:53:53/udp']", true),
            ("container.options = ['--publish=[::1]:53:53/udp']", false),
            ("container.options = ['--publish=127.0.0.1::53']", false),
            ("container.options = ['--network=host']", true),
        ] {
            let definition = Definition::parse(&format!("image = 'a@sha256:0'\n{line}")).unwrap();
            assert_eq!(ports_of(&name, &definition)[0].open_to_everyone, is_open, "{line}");
        }
    }
}
