//! How a service is reached, and how it reaches others: `ports`, `networks`, `depends_on`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use toml_edit::{InlineTable, Value};

use super::keys::Keys;
use super::translation::Translation;
use crate::image::defaults::{PORTS_MAX, port_order, section};

impl Translation<'_> {
    /// Returns the names of its networks.
    pub(super) fn take_networks(&mut self, keys: &mut Keys<'_>) -> Vec<String> {
        let mut networks = Vec::new();
        let mut names = BTreeSet::from([self.name.to_owned()]);
        match keys.text("network_mode").as_deref() {
            None | Some("bridge" | "default") => {}
            Some(mode @ ("host" | "none")) => self.options.push(format!("--network={mode}")),
            Some(_) => keys.refuse(
                "network_mode",
                "services are updated one by one, so each has a network of its own, or the host's",
            ),
        }
        for (name, mut own) in keys.named_tables("networks") {
            names.extend(own.list("aliases").into_iter().flatten());
            let priority: i64 = own.number("priority").unwrap_or_default();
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
            network.note_unused(&["labels"], "the agent makes the network");
            networks.push((-priority, network.text("name").unwrap_or(name)));
        }
        networks.sort();
        let networks: Vec<String> = networks.into_iter().map(|(_, name)| name).collect();
        if let Some(hostname) = keys.text("hostname") {
            self.options.push(format!("--hostname={hostname}"));
            names.insert(hostname);
        }
        names.extend(keys.text("container_name").into_iter().chain(self.project.link_names_of(self.name)));
        if !networks.is_empty() {
            self.set_in_container("networks", Value::from_iter(&networks));
            self.set_in_container("names", Value::from_iter(&names));
        }
        networks
    }

    /// Returns whether it has any.
    pub(super) fn take_ports(&mut self, keys: &mut Keys<'_>) -> bool {
        // With the table, those that the image exposes stay closed.
        section(&mut self.text, "ports");
        if self.options.iter().any(|option| option.starts_with("--network=")) {
            keys.note_unused(&["ports"], "it has no network of its own");
        }
        let all = keys.tables("ports", "target");
        let mut proxied = Vec::new();
        let has_any = !all.is_empty();
        for mut port in all {
            port.skip(&["mode", "name", "app_protocol"]);
            let Some(inside) = port.number::<u16>("target") else { continue };
            let outside = port.text("published").unwrap_or_default();
            let protocol = port.text("protocol").unwrap_or("tcp".to_owned());
            let address =
                port.text("host_ip").and_then(|text| text.trim_matches(['[', ']']).parse::<IpAddr>().ok());
            let number = outside.parse::<u16>().ok().filter(|number| *number > 0);
            match number.filter(|_| {
                protocol == "tcp" && proxied.len() < PORTS_MAX && !self.project.is_awaited(self.name)
            }) {
                Some(number) => {
                    proxied.push((inside, number, address.filter(|address| !address.is_unspecified())));
                }
                None => {
                    let at = address.map(|address| {
                        if address.is_ipv6() { format!("[{address}]:") } else { format!("{address}:") }
                    });
                    let outside = if at.is_none() && outside.is_empty() { outside } else { outside + ":" };
                    self.add_option(
                        (&port, ""),
                        format!("--publish={}{outside}{inside}/{protocol}", at.unwrap_or_default()),
                    );
                }
            }
        }
        proxied.sort_by_key(|(inside, ..)| port_order(*inside));
        proxied.dedup();
        let ports = section(&mut self.text, "ports");
        for (index, (inside, number, address)) in proxied.into_iter().enumerate() {
            let address: Value = address.map_or(i64::from(number).into(), |address| {
                SocketAddr::new(address, number).to_string().into()
            });
            let name = Some(format!("port-{number}"))
                .filter(|name| !ports.contains_key(name))
                .unwrap_or(format!("port-{number}-{index}"));
            ports.insert(
                &name,
                InlineTable::from_iter([("address", address), ("inside", i64::from(inside).into())]).into(),
            );
        }
        has_any
    }

    pub(super) fn take_needs(&mut self, keys: &mut Keys<'_>, networks: &[String]) {
        let link_names = keys.list("links").unwrap_or_default();
        let mut links = Vec::new();
        for (name, mut need) in keys.named_tables("depends_on") {
            // A need always waits until the other is ready, by its healthcheck if it has one.
            need.skip(&["condition"]);
            let is_required = need.flag("required") != Some(false);
            let follows = need.flag("restart") == Some(true);
            let Some(other) = self.project.services.iter().find(|other| other.name == name) else { continue };
            let is_here = (self.fleet.runs_beside)(&name, self.name);
            if !is_here {
                need.note("", format!("not all its machines run {name}, and a name is found only on the same machine; on the others, give it {name}'s address"));
            }
            let written: Value = if is_here && is_required {
                "*".into()
            } else {
                InlineTable::from_iter([("optional", true)]).into()
            };
            section(&mut self.text, "needs").insert(other.component.as_str(), written.into());
            // Compose also sets it for each of `links`.
            let is_link = |link: &&String| link.split(':').next() == Some(&name);
            if follows && !link_names.iter().any(|link| is_link(&link)) {
                self.follows.push(name.clone());
            }
            let shares_network = matches!(networks, [own] if self.project.networks_of(&name).contains(own));
            if is_here && shares_network && !self.project.is_awaited(&name) {
                links.extend(
                    link_names
                        .iter()
                        .filter(is_link)
                        .filter_map(|link| Some(link.split_once(':')?.1.to_owned())),
                );
                links.push(name);
            }
        }
        links.dedup();
        if !links.is_empty() {
            self.set_in_container("links", Value::from_iter(&links));
        }
    }
}
