//! Translates `from` in a service's `x-swell` block, which says who may connect to its published ports.
//!
//! It is one value for all of them, or a table by their numbers on the machine.

use std::net::IpAddr;

use serde_json::Value as Json;
use toml_edit::Value;

use super::keys::{EXTENSION, Keys, text_of};
use super::translation::Translation;

const EVERYONE: &str = "everyone";

impl Translation<'_> {
    /// Returns the `from` of a published port, as a definition writes it.
    pub(super) fn clients_of(&self, published: &str) -> Option<Value> {
        let words = words_of(self.written_clients(published)?);
        Some(words.iter().map(|word| self.component_or_same(word)).collect())
    }

    /// Whether a published port must be closed to anybody. Without `from` it is for its environment.
    pub(super) fn is_limited(&self, published: &str, host: Option<IpAddr>) -> bool {
        match self.written_clients(published) {
            Some(written) => is_limit(written),
            None => !host.is_some_and(|host| host.is_loopback()),
        }
    }

    /// Refuses a `from` that applies to none of the `published` ports, since its author believes something closed.
    pub(super) fn refuse_unused_clients(&self, keys: &Keys<'_>, published: &[String]) {
        let refuse = |why: String| keys.refuse_below(&[EXTENSION, "from"], why);
        match self.project.extension_of(&self.service.name).get("from") {
            Some(Json::Object(by_port)) => {
                for port in by_port.keys().filter(|port| !published.contains(port)) {
                    refuse(format!("it publishes no port {port}: use the number on the machine"));
                }
            }
            Some(all) if published.is_empty() && is_limit(all) => refuse(
                "it limits published `ports`, and there are none; it does not cover a `host` or `network_mode`"
                    .to_owned(),
            ),
            _ => {}
        }
    }

    fn written_clients(&self, published: &str) -> Option<&Json> {
        match self.project.extension_of(&self.service.name).get("from")? {
            Json::Object(by_port) => by_port.get(published),
            all => Some(all),
        }
    }

    fn component_or_same(&self, word: &str) -> String {
        let service = self.project.services.iter().find(|service| service.name.eq_ignore_ascii_case(word));
        service.map_or(word, |service| service.component.as_str()).to_owned()
    }
}

fn is_limit(written: &Json) -> bool {
    words_of(written) != [EVERYONE]
}

/// An empty value names nobody, so a variable that is not set leaves the port closed.
fn words_of(written: &Json) -> Vec<String> {
    match written {
        Json::Null => Vec::new(),
        Json::Array(items) => items.iter().flat_map(words_of).collect(),
        other => text_of(other).replace([',', ';'], " ").split_whitespace().map(str::to_lowercase).collect(),
    }
}
