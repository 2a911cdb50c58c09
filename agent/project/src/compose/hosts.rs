//! Translates the labels that give a service a name, such as `swell.host`.
//!
//! They are labels and no `x-` keys, since only labels are sure to be in the JSON that Compose prints of a service.

use groundswell_release::definition::{HOST_PORT, Protocol};
use toml_edit::{InlineTable, Item, TableLike, Value};

use super::keys::{Keys, text_of};
use super::lifecycle::first_port;
use super::translation::Translation;
use crate::image::defaults::{port_order, section};

const PORT_LABEL: &str = "swell.port";

impl Translation<'_> {
    /// Writes a label into the definition if it is meant for that, and returns whether it was.
    pub(super) fn take_host_label(&mut self, keys: &Keys<'_>, label: &str, text: &str) -> bool {
        let Some(key) = label.strip_prefix("swell.") else { return false };
        let words = Value::from_iter(text.split(',').flat_map(str::split_whitespace));
        let host = self.definition.get("host");
        match key.split_once('.') {
            // `take_host_port` reads it.
            None if label == PORT_LABEL => {}
            // A variable that is not set leaves a label empty.
            _ if text.is_empty() && key != "trusted_proxies" => {}
            None if key == "trusted_proxies" || (key == "host" && host.is_none()) => {
                self.definition[key] = words.into();
            }
            Some(("host", environment)) if host.is_none_or(Item::is_table) => {
                section(&mut self.definition, "host").insert(environment, words.into());
            }
            Some(("https", name)) => {
                let value = if name.ends_with("fronts") { words } else { Value::from(text) };
                let https = section(&mut self.definition, "https");
                if insert_https_key(https, name, value).is_none() {
                    keys.refuse("labels", "write swell.https.KEY, or swell.https.environments.NAME.KEY");
                }
            }
            _ if key == "host" || key.starts_with("host.") => {
                keys.refuse("labels", "write either swell.host, or swell.host.ENVIRONMENT for each");
            }
            _ => {
                let known = "swell.host, swell.port, swell.https.KEY and swell.trusted_proxies";
                keys.note("labels", format!("{label} has no effect; there are {known}"));
                return false;
            }
        }
        true
    }

    /// Leads a host to a port of the container. The labels and `ports` must have been taken.
    pub(super) fn take_host_port(&mut self, keys: &Keys<'_>) {
        if !self.definition.contains_key("host") {
            return;
        }
        self.has_ports = true;
        let inside = i64::from(self.port_for_host(keys));
        let ports = section(&mut self.definition, "ports");
        let published = ports
            .iter()
            .find(|(_, port)| port.get("inside").and_then(Item::as_integer) == Some(inside))
            .map(|(name, _)| name.to_owned());
        match published {
            Some(name) => section(&mut self.definition, "https").insert("port", name.into()),
            None => ports.insert(HOST_PORT, InlineTable::from_iter([("inside", inside)]).into()),
        };
    }

    /// Returns the port of the label, or else the likeliest for HTTP of those that the service or its image names.
    fn port_for_host(&self, keys: &Keys<'_>) -> u16 {
        let service = &self.project.model["services"][&self.service.name];
        if let Some(written) = service["labels"].get(PORT_LABEL) {
            if let Ok(port @ 1..) = text_of(written).trim().parse::<u16>() {
                return port;
            }
            keys.refuse("labels", "swell.port is the number on which the container listens");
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
            keys.note("labels", format!("its host leads to port {port}, which is a guess: set swell.port"));
        }
        port
    }
}

/// Sets a key such as `authority` or `environments.staging.authority`.
fn insert_https_key(https: &mut dyn TableLike, path: &str, value: Value) -> Option<()> {
    let Some(rest) = path.strip_prefix("environments.") else {
        https.insert(path, value.into());
        return Some(());
    };
    let (environment, key) = rest.rsplit_once('.')?;
    let all = https.entry("environments").or_insert(InlineTable::new().into()).as_table_like_mut()?;
    let own = all.entry(environment).or_insert(InlineTable::new().into()).as_table_like_mut()?;
    own.insert(key, value.into());
    Some(())
}
