//! The labels in a container's `options` that the agent acts on.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::Container;
use crate::definition::mistakes::is_name;
use crate::definition::proxy::Protocol;
use crate::definition::types::{Definition, OpenedBy, Port};

impl Container {
    /// The container's name in the engine, for `docker exec` and `docker logs`.
    pub const NAME_LABEL: &str = "swell.name";
    /// The names of those `[ports]` that are opened for IPv6 too, separated by commas.
    pub const IPV6_LABEL: &str = "swell.ipv6";
    /// By these two, Traefik knows the containers of one service.
    pub const PROJECT_LABEL: &str = "com.docker.compose.project";
    pub const SERVICE_LABEL: &str = "com.docker.compose.service";

    /// Returns the name and the value of each `--label`.
    pub fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.option_values("--label").map(|label| label.split_once('=').unwrap_or((label, "")))
    }

    /// Of two labels with one name the last counts, as in the engines.
    pub fn label(&self, wanted: &str) -> Option<&str> {
        self.labels().filter(|(name, _)| *name == wanted).map(|(_, value)| value).last()
    }

    /// Returns the name that it asks for, unless that could pass for one that an agent gives.
    pub fn name_in_engine(&self) -> Option<&str> {
        let name = self.label(Self::NAME_LABEL)?;
        let is_reserved = name.starts_with("swell-") && name.contains('_');
        (is_name(name, "_-.") && !is_reserved).then_some(name)
    }

    /// Whether its labels ask Traefik to send it clients.
    pub fn is_behind_traefik(&self) -> bool {
        let is_disabled =
            self.label("traefik.enable").is_some_and(|value| value.eq_ignore_ascii_case("false"));
        !is_disabled && self.labels().any(|(name, _)| name.starts_with("traefik."))
    }

    /// Whether `port` is for IPv6 too. It is not if the machine has moved it to one of its addresses.
    pub fn wants_ipv6(&self, port: &Port) -> bool {
        let mut names = self.label(Self::IPV6_LABEL).unwrap_or_default().split(',');
        port.address.ip() == Ipv4Addr::UNSPECIFIED && names.any(|name| name == port.name)
    }
}

impl Definition {
    /// Adds a port on `[::]` for each one behind the proxy that wants IPv6, until there are `ports_max` in all.
    ///
    /// One socket for both would have to replace that of a running version, and refuse clients meanwhile.
    pub fn add_ipv6_ports(&mut self, ports_max: usize) {
        for port in self.ports.clone() {
            let Some(container) = self.container() else { return };
            let Some(mut passing) = self.proxied.get(&port.name).copied() else { continue };
            let inside = container.inside_of(&port);
            let number = port.address.port();
            let name = format!("{}-ipv6", port.name);
            let clashes = |other: &Port| {
                other.name == name || other.address.is_ipv6() && other.address.port() == number
            };
            if !container.wants_ipv6(&port) || self.ports.len() >= ports_max || self.ports.iter().any(clashes)
            {
                continue;
            }

            // On the port of a host, no client may have its headers pass unread.
            if self.has_host() && self.host_port() == Some(&port) && passing.protocol == Protocol::Auto {
                passing.protocol = Protocol::Http;
            }
            self.proxied.insert(name.clone(), passing);
            if let Some(clients) = self.clients.get(&port.name).cloned() {
                self.clients.insert(name.clone(), clients);
            }
            if let Some(container) = self.runs.container_mut() {
                container.inside.insert(name.clone(), inside);
            }
            let address = (Ipv6Addr::UNSPECIFIED, number).into();
            self.ports.push(Port { name, address, opened_by: OpenedBy::Agent });
        }
    }
}
