//! Lists where a release takes connections, and from whom.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_application::Release;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Network, NetworkPolicy};
use serde::Serialize;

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
pub struct Endpoint {
    component: ComponentName,
    kind: Kind,
    address: String,
    pub open_to_everyone: bool,
    /// The entries of `from`, if that is a list.
    from: Option<Vec<String>>,
    /// The same in words.
    #[serde(skip)]
    clients: Option<String>,
    /// The module `old_defaults` warns of it.
    #[serde(skip)]
    pub lacks_from: bool,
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
            clients: None,
            lacks_from: false,
            is_unenforced: false,
        }
    }

    pub fn describe(&self) -> String {
        let clients = match (&self.clients, self.open_to_everyone) {
            (None, true) => "everyone".to_owned(),
            (None, false) if self.is_unenforced => {
                "its own machine, unless it binds other addresses too".to_owned()
            }
            (None, false) => "its own machine".to_owned(),
            (Some(clients), true) => format!("everyone ({clients})"),
            (Some(_), false) if self.from == Some(Vec::new()) => "no other application".to_owned(),
            (Some(clients), false) => clients.clone(),
        };
        let how = if self.kind == Kind::Published { "; the engine publishes it, past firewalls" } else { "" };
        format!("{} of {}, from {clients}{how}", self.address, self.component)
    }
}

pub fn list(releases: &[Release]) -> BTreeSet<Endpoint> {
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
            from: policy.map(NetworkPolicy::entries),
            clients: policy.map(ToString::to_string),
            is_unenforced: !definition.keeps_on_loopback(port),
            lacks_from: is_open && definition.is_open_by_old_default(port),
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

/// Reads `[ADDRESS:][PORTS:]INSIDE`.
fn publishes_on_loopback(value: &str) -> bool {
    let Some(address) = value.rsplitn(3, ':').nth(2) else { return false };
    address.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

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
