//! Leads the `host` of a service's `x-swell` block to a port of its container.

use groundswell_release::definition::{HOST_PORT, Protocol};
use toml_edit::{InlineTable, Item};

use super::keys::{EXTENSION, Keys, text_of};
use super::lifecycle::first_port;
use super::translation::Translation;
use crate::image::defaults::{port_order, section};

impl Translation<'_> {
    /// Leads a host to a port of the container. `x-swell` and `ports` must have been taken.
    pub(super) fn take_host_port(&mut self, keys: &Keys<'_>) {
        if !self.definition.contains_key("host") {
            if self.project.extension_of(&self.service.name).get("port").is_some() {
                keys.note(EXTENSION, "its `port` has no effect without a `host`");
            }
            return;
        }
        self.has_ports = true;
        let inside = i64::from(self.port_for_host(keys));
        let ports = section(&mut self.definition, "ports");
        let published = ports
            .iter()
            .filter(|(_, port)| port.get("opened_by").is_none())
            .find(|(_, port)| port.get("inside").and_then(Item::as_integer) == Some(inside))
            .map(|(name, _)| name.to_owned());
        match published {
            Some(name) => section(&mut self.definition, "https").insert("port", name.into()),
            None => ports.insert(HOST_PORT, InlineTable::from_iter([("inside", inside)]).into()),
        };
    }

    /// Returns the port of `x-swell`, or else the likeliest for HTTP of those that the service or its image names.
    fn port_for_host(&self, keys: &Keys<'_>) -> u16 {
        let service = &self.project.model["services"][&self.service.name];
        if let Some(written) = service[EXTENSION].get("port") {
            if let Ok(port @ 1..) = text_of(written).trim().parse::<u16>() {
                return port;
            }
            keys.refuse_below(
                &[EXTENSION, "port"],
                "it is the number on which the container listens".to_owned(),
            );
        }

        let exposed = service["expose"].as_array().into_iter().flatten();
        let published = service["ports"].as_array().into_iter().flatten();
        let targets = published.filter(|port| port["protocol"] != "udp").map(|port| &port["target"]);
        let mut ports: Vec<u16> =
            exposed.chain(targets).filter_map(|port| first_port(&text_of(port))).collect();
        // A service may publish only SSH or mail, and leave HTTP to its host.
        ports.retain(|port| Protocol::usual_on(*port) != Protocol::Tcp);
        if ports.is_empty() {
            ports = self.image.ports("tcp");
        }

        let port = ports.iter().copied().min_by_key(|port| port_order(*port)).unwrap_or(80);
        if ports.is_empty() || ports.iter().any(|other| *other != port) {
            keys.note(EXTENSION, format!("its host leads to port {port}, which is a guess: set `port`"));
        }
        port
    }
}
