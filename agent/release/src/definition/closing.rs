//! The defaults that close a new release's ports, and which releases lack them.
//!
//! A release that 0.5.0 has signed runs on with open ports, and believes every client's forwarded headers. So a build
//! adds [`CLOSED_MARK`] and [`NO_PROXIES`] to the manifest's definition. The tree's file stays as it was written.

use super::clients::Clients;
use super::kinds::Runs;
use super::proxy::Protocol;
use super::state::{has_mark, insert_key};
use super::types::{Definition, Port};

// These lines are signed with releases, so they must not change.
pub(super) const CLOSED_MARK: &str = "#swell: closed-ports";
const NO_PROXIES: &str = "trusted_proxies = [] # by default";

pub(super) fn has_closed_mark(text: &str) -> bool {
    has_mark(text, CLOSED_MARK)
}

/// Whether a release's definition trusts no proxy only because its author has named none.
pub fn has_default_proxies(text: &str) -> bool {
    has_mark(text, NO_PROXIES)
}

/// Returns the text of the definition `written` with the lines that give it these defaults.
pub(super) fn close_text(text: &str, written: &Definition) -> String {
    let mut closed = text.to_owned();
    if written.lacks_trusted_proxies() {
        insert_key(&mut closed, NO_PROXIES);
    }
    if !written.ports.is_empty() && !has_closed_mark(text) {
        closed += &format!("\n{CLOSED_MARK}\n");
    }
    closed
}

impl Definition {
    /// Does what [`CLOSED_MARK`] stands for.
    pub(super) fn close_ports(&mut self) {
        for port in &self.ports {
            if let Clients::Only(policy) = self.clients.entry(port.name.clone()).or_insert(Clients::ByDefault)
            {
                policy.is_strict = true;
            }
        }
    }

    /// Does what [`close_text`] does to its text.
    pub(super) fn close(&mut self) {
        self.close_ports();
        if self.lacks_trusted_proxies() {
            self.trusted_proxies = Some(Vec::new());
        }
    }

    fn lacks_trusted_proxies(&self) -> bool {
        self.has_proxy() && self.trusted_proxies.is_none()
    }

    /// Whether it has no `from` for the port, and was signed when that meant everyone.
    pub fn is_open_by_old_default(&self, port: &Port) -> bool {
        !self.clients.contains_key(&port.name)
    }

    /// Whether its program gets the forwarded headers of any client.
    pub fn believes_all_clients(&self) -> bool {
        let reads_http = self.proxied.values().any(|passing| passing.protocol != Protocol::Tcp);
        reads_http && self.trusted_proxies.is_none() && !matches!(self.runs, Runs::Folder(_))
    }

    /// Returns its port that stands for `port` of another version.
    pub fn counterpart_of(&self, port: &Port) -> Option<&Port> {
        let has_name = |own: &&Port| own.name == port.name;
        let has_number = |own: &&Port| own.address.port() != 0 && own.address.port() == port.address.port();
        let ports = || self.ports.iter();
        let same = ports().find(|own| has_name(own) && has_number(own));
        same.or_else(|| ports().find(has_number)).or_else(|| ports().find(has_name))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::version::AgentVersion;

    use super::*;
    use crate::definition::text_for_new_release;
    use crate::min_agent;

    fn released(text: &str) -> Definition {
        Definition::parse(&text_for_new_release(text)).unwrap()
    }

    #[test]
    fn only_a_new_release_has_its_ports_closed() {
        for (port, clients, needs_agent) in [
            ("6379", Some("its environment"), AgentVersion::UNRELEASED),
            ("'127.0.0.1:6379'", None, AgentVersion::PREVIOUS),
            ("{ address = '[::1]:6379', from = 'environment' }", None, AgentVersion::PREVIOUS),
            ("{ address = 6379, from = 'everyone' }", None, AgentVersion::PREVIOUS),
            ("{ address = 6379, from = 'web' }", Some("web"), AgentVersion::PREVIOUS),
        ] {
            let text = format!("run = ['db']\n[ports]\ndb = {port}");
            let new = released(&text);
            assert_eq!(new.clients, Definition::parse(&text).unwrap().for_new_release().clients);
            assert_eq!(new.policy_of(&new.ports[0]).map(ToString::to_string).as_deref(), clients, "{port}");
            assert_eq!(min_agent::for_definition(&new), needs_agent, "{port}");
        }
        let old = Definition::parse("run = ['db']\nports.db = 6379").unwrap();
        assert!(!old.has_network_policy() && old.is_open_by_old_default(&old.ports[0]));
    }

    #[test]
    fn a_port_is_closed_once_a_machine_moves_it_off_loopback() {
        let mut definition = released("run = ['db']\nports.db = '127.0.0.1:6379'");
        definition.ports[0].address = "0.0.0.0:6379".parse().unwrap();
        assert!(definition.has_network_policy());
    }

    #[test]
    fn a_new_release_believes_no_client() {
        let text = "# first\nrun = ['web']\nports.http = { address = 8080, opened_by = 'proxy' }";
        assert!(Definition::parse(text).unwrap().believes_all_clients());
        assert_eq!(released(text).trusted_proxies, Some(Vec::new()));
        let signed = text_for_new_release(text);
        assert!(signed.starts_with("# first\n") && has_default_proxies(&signed));
        assert_eq!(text_for_new_release(&signed), signed);
        assert!(!has_default_proxies(&text_for_new_release(&format!("{text}\ntrusted_proxies = []"))));
    }
}
