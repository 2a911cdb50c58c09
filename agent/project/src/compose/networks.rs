//! Translates how a service is reached, and how it reaches others: `ports`, `networks`, `depends_on`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Container;
use toml_edit::{InlineTable, Value};

use super::keys::Keys;
use super::translation::Translation;
use crate::image::defaults::{PORTS_MAX, port_order, section};

/// Servers on these ports usually speak TLS themselves.
const TLS_PORTS: [u16; 8] = [443, 465, 636, 853, 993, 995, 8443, 8883];

/// A TCP port with a fixed number on the machine.
struct FixedPort {
    inside: u16,
    outside: u16,
    /// `None` stands for all addresses of the machine.
    host: Option<IpAddr>,
    /// Whether all addresses include those of IPv6.
    has_ipv6: bool,
    /// Whether the engine publishes it, and not the proxy.
    is_direct: bool,
    from: Option<Value>,
}

/// An entry of `depends_on`: another service, which this one needs.
struct Dependency {
    name: String,
    component: ComponentName,
    is_required: bool,
    /// Whether the entry has `restart: true`.
    has_restart: bool,
    /// Whether it runs on every machine that this service runs on.
    runs_beside: bool,
}

impl Translation<'_> {
    /// Translates the service's networks and its names in them. Returns the networks, the highest priority first.
    pub(super) fn take_networks(&mut self, keys: &mut Keys<'_>) -> Vec<String> {
        match keys.text("network_mode").as_deref() {
            None | Some("bridge" | "default") => {}
            Some(mode @ ("host" | "none")) => self.options.push(format!("--network={mode}")),
            Some(_) => keys.refuse(
                "network_mode",
                "services are updated one by one, so each has a network of its own, or the host's",
            ),
        }

        let mut ranked = Vec::new();
        let mut names = BTreeSet::from([self.service.name.clone()]);
        for (name, mut attachment) in keys.named_tables("networks") {
            names.extend(attachment.list("aliases").unwrap_or_default());
            attachment.note_unused(&["gw_priority", "interface_name"], "the engine chooses that");
            let priority: i64 = attachment.number("priority").unwrap_or_default();
            ranked.push((-priority, self.take_declared_network(name)));
        }
        ranked.sort();
        let networks: Vec<String> = ranked.into_iter().map(|(_, name)| name).collect();

        if let Some(hostname) = keys.text("hostname") {
            self.options.push(format!("--hostname={hostname}"));
            names.insert(hostname);
        }
        if let Some(name) = keys.text("container_name") {
            self.options.push(format!("--label={}={name}", Container::NAME_LABEL));
            names.insert(name);
        }
        names.extend(self.project.link_names_of(&self.service.name));
        if !networks.is_empty() {
            self.set_in_container("networks", Value::from_iter(&networks));
            self.set_in_container("names", Value::from_iter(&names));
        }
        networks
    }

    /// Checks a network's declaration at the top of the file, and returns its full name.
    fn take_declared_network(&self, name: String) -> String {
        let mut network = self.declared("networks", &name);
        if network.flag("external") == Some(true) {
            network.refuse_all("it is `external`, and the machines' own networks are out of reach; projects share one if each gives it the same `name`");
        }
        if network.text("driver").is_some_and(|driver| driver != "bridge") {
            network.refuse("driver", "a network is a bridge on each machine");
        }
        let mut addresses = network.table("ipam");
        let driver = addresses.text("driver");
        if addresses.take("config").is_some() || driver.is_some_and(|driver| driver != "default") {
            addresses.refuse_all("each machine's engine chooses the addresses");
        }
        network.skip(&["attachable"]);
        if network.flag("enable_ipv4") == Some(false) {
            network.note("enable_ipv4", "it has no effect, since every network has IPv4");
        }
        network
            .note_unused(&["enable_ipv6"], "containers have IPv4 only; their published ports have IPv6 too");
        network.note_unused(&["labels"], "the agent makes the network");
        network.text("name").unwrap_or(name)
    }

    /// Translates `ports`. A fixed TCP port goes through the proxy if it can, and the engine publishes the others.
    pub(super) fn take_ports(&mut self, keys: &mut Keys<'_>) {
        // With this table, even an empty one, the ports that the image exposes stay closed.
        section(&mut self.definition, "ports");
        if self.options.iter().any(|option| option.starts_with("--network=")) {
            keys.note_unused(&["ports"], "it has no network of its own");
        }
        let ports = keys.tables("ports", "target");
        self.has_ports = !ports.is_empty();
        let is_job = self.project.is_job(&self.service.name);

        let mut fixed = Vec::new();
        let mut all_published = Vec::new();
        for mut port in ports {
            // Docker does nothing with these either.
            port.skip(&["name", "app_protocol"]);
            let is_direct = port.text("mode").is_some_and(|mode| mode == "host");
            let Some(inside) = port.number::<u16>("target") else { continue };
            let published = port.text("published").unwrap_or_default();
            let protocol = port.text("protocol").unwrap_or("tcp".to_owned());
            let host =
                port.text("host_ip").and_then(|text| text.trim_matches(['[', ']']).parse::<IpAddr>().ok());

            let has_place = protocol == "tcp" && fixed.len() < PORTS_MAX && !is_job;
            if has_place && let Ok(outside @ 1..) = published.parse::<u16>() {
                let is_all_ipv6 = host.is_some_and(|host| host.is_ipv6() && host.is_unspecified());
                if is_all_ipv6 {
                    port.note("", "[::] is opened for IPv4 as well as IPv6");
                }
                let has_ipv6 = host.is_none() || is_all_ipv6;
                let host = host.filter(|host| !host.is_unspecified());
                let from = self.clients_of(&published);
                let new = FixedPort { inside, outside, host, has_ipv6, is_direct, from };
                new.note_clients(&port);
                new.add_to(&mut fixed);
            } else if self.is_limited(&published, host) {
                let why = format!(
                    "only a long-running service's first {PORTS_MAX} TCP ports with a fixed number can be closed to \
                     strangers. Publish this one on 127.0.0.1, or open it to all who reach its address, with \
                     `x-swell: {{ from: {{ \"{published}\": everyone }} }}`"
                );
                port.refuse("", why);
            } else {
                let outside = publish_prefix(host, &published);
                self.add_option(&port, "", format!("--publish={outside}{inside}/{protocol}"));
            }
            all_published.push(published);
        }
        self.refuse_unused_clients(keys, &all_published);
        self.add_fixed_ports(keys, fixed);
    }

    fn add_fixed_ports(&mut self, keys: &Keys<'_>, mut fixed: Vec<FixedPort>) {
        fixed.sort_by_key(|port| (port.is_direct, port_order(port.inside)));

        let mut with_ipv6 = Vec::new();
        let ports = section(&mut self.definition, "ports");
        for (index, port) in fixed.into_iter().enumerate() {
            let FixedPort { inside, outside, host, has_ipv6, is_direct, from } = port;
            let address: Value = match host {
                Some(host) => SocketAddr::new(host, outside).to_string().into(),
                None => i64::from(outside).into(),
            };
            let mut name = format!("port-{outside}");
            if ports.contains_key(&name) {
                name = format!("port-{outside}-{index}");
            }
            let mut port =
                InlineTable::from_iter([("address", address), ("inside", i64::from(inside).into())]);
            if is_direct {
                port.insert("opened_by", "program".into());
            }
            if let Some(from) = from {
                port.insert("from", from);
            }
            ports.insert(&name, port.into());
            if has_ipv6 {
                with_ipv6.push(name);
            }
        }

        if ports.len() + with_ipv6.len() > PORTS_MAX {
            keys.note(
                "ports",
                format!("a service has at most {PORTS_MAX} sockets, so its last ports get no IPv6"),
            );
        }
        if !with_ipv6.is_empty() {
            self.options.push(format!("--label={}={}", Container::IPV6_LABEL, with_ipv6.join(",")));
        }
    }

    /// Translates `depends_on` and `links`.
    pub(super) fn take_needs(&mut self, keys: &mut Keys<'_>, networks: &[String]) {
        let written_links = keys.list("links").unwrap_or_default();
        let mut links = Vec::new();
        for dependency in self.take_dependencies(keys) {
            self.add_need(&dependency);
            if dependency.restarts_dependent(&written_links) {
                self.follows.push(dependency.name.clone());
            }
            if self.can_link(&dependency, networks) {
                links.extend(aliases_of(&dependency.name, &written_links));
                links.push(dependency.name);
            }
        }

        links.dedup();
        if !links.is_empty() {
            self.set_in_container("links", Value::from_iter(&links));
        }
    }

    /// Reads `depends_on`. Services that the project does not have are left out.
    fn take_dependencies(&self, keys: &mut Keys<'_>) -> Vec<Dependency> {
        let mut dependencies = Vec::new();
        for (name, mut entry) in keys.named_tables("depends_on") {
            // A need always waits until the other is ready, by its healthcheck if it has one.
            entry.skip(&["condition"]);
            let is_required = entry.flag("required") != Some(false);
            let has_restart = entry.flag("restart") == Some(true);
            let Some(other) = self.project.services.iter().find(|other| other.name == name) else {
                if is_required {
                    entry.note("", "it has no effect, since that service is not released");
                }
                continue;
            };

            let runs_beside = (self.fleet.runs_beside)(&name, &self.service.name);
            if !runs_beside {
                entry.note("", format!("not all its machines run {name}, and a name is found only on the same machine; on the others, give it {name}'s address"));
            }
            let component = other.component.clone();
            dependencies.push(Dependency { name, component, is_required, has_restart, runs_beside });
        }
        dependencies
    }

    /// Adds a dependency to the definition's `[needs]`. One that some machines lack can only be optional.
    fn add_need(&mut self, dependency: &Dependency) {
        let requirement: Value = if dependency.runs_beside && dependency.is_required {
            "*".into()
        } else {
            InlineTable::from_iter([("optional", true)]).into()
        };
        section(&mut self.definition, "needs").insert(dependency.component.as_str(), requirement.into());
    }

    /// Returns whether a dependency can be among the definition's `links`, which keep their address when they are
    /// updated. That works only for a container with exactly one network.
    fn can_link(&self, dependency: &Dependency, networks: &[String]) -> bool {
        let [network] = networks else { return false };
        let shares_network = self.project.networks_of(&dependency.name).contains(network);
        dependency.runs_beside && shares_network && !self.project.is_job(&dependency.name)
    }
}

impl FixedPort {
    /// Says how clients from other machines arrive, where that may surprise.
    fn note_clients(&self, keys: &Keys<'_>) {
        if self.host.is_some_and(|host| host.is_loopback()) {
            return;
        }
        if self.is_direct {
            keys.note("mode", "the engine publishes it, past the machine's firewall, and an update stops the old version first");
        } else if TLS_PORTS.contains(&self.inside) || TLS_PORTS.contains(&self.outside) {
            keys.note("", "a server that speaks TLS itself sees the proxy as its client; for the clients' own addresses, give the port `mode: host`");
        }
    }

    /// Adds it to the list. A port that is written once for IPv4 and once for IPv6 becomes one.
    fn add_to(self, ports: &mut Vec<Self>) {
        let mapping = |port: &Self| (port.host, port.outside, port.inside);
        match ports.iter_mut().find(|other| mapping(other) == mapping(&self)) {
            Some(same) => same.has_ipv6 |= self.has_ipv6,
            None => ports.push(self),
        }
    }
}

impl Dependency {
    /// Returns whether an update of it restarts the service that needs it.
    fn restarts_dependent(&self, written_links: &[String]) -> bool {
        // Compose also sets `restart` by itself for each of `links`.
        let is_linked = written_links.iter().any(|link| link.split(':').next() == Some(&self.name));
        self.has_restart && !is_linked
    }
}

/// Returns the aliases of `service` in links like `db:database`.
fn aliases_of(service: &str, links: &[String]) -> Vec<String> {
    let pairs = links.iter().filter_map(|link| link.split_once(':'));
    pairs.filter(|(name, _)| *name == service).map(|(_, alias)| alias.to_owned()).collect()
}

/// Returns the machine's side of a `--publish` option, like `127.0.0.1:53:`.
fn publish_prefix(host: Option<IpAddr>, port: &str) -> String {
    match host {
        Some(IpAddr::V6(host)) => format!("[{host}]:{port}:"),
        Some(IpAddr::V4(host)) => format!("{host}:{port}:"),
        None if port.is_empty() => String::new(),
        None => format!("{port}:"),
    }
}
