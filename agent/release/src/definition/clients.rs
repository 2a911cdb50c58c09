//! `from` in `[ports]`: who may connect to a port.

use std::collections::BTreeSet;
use std::fmt;

use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};
use toml::Value;

use super::BadValue;
use super::host_values::Network;
use super::types::{Definition, Port};

pub(super) const EVERYONE: &str = "everyone";
const ENVIRONMENT: &str = "environment";
/// Other tools have these words for [`EVERYONE`]. Read as applications' names, they would close the port.
const LIKE_EVERYONE: [&str; 6] = ["*", "all", "any", "anyone", "anywhere", "everybody"];

static OWN_ENVIRONMENT: NetworkPolicy =
    NetworkPolicy { environment: true, applications: BTreeSet::new(), networks: Vec::new(), is_strict: true };

/// What `from` says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Clients {
    Everyone,
    Only(NetworkPolicy),
    /// It says nothing, so the port is for its environment. A port that 0.5.0 has signed without `from` has no
    /// [`Clients`] at all, and is open.
    ByDefault,
}

/// Who may connect, besides root and the port's own application on its machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkPolicy {
    /// Every program on the machines of the port's environment, except on devices.
    pub environment: bool,
    /// Each is an application or one of its processes, in the environment of the port's machine.
    pub applications: BTreeSet<ComponentName>,
    pub networks: Vec<Network>,
    /// An application is not admitted from a machine that cannot keep its other programs out. This is `false` for a
    /// release that 0.5.0 has signed.
    pub is_strict: bool,
}

impl Clients {
    pub(super) fn read(value: &Value) -> Result<Self, BadValue> {
        let entries = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let mut words = Vec::new();
        for entry in entries {
            let text = entry.as_str().ok_or(BadValue::Clients)?;
            let parts = text.split(|letter: char| letter.is_whitespace() || ",;".contains(letter));
            words.extend(parts.filter(|word| !word.is_empty()).map(str::to_lowercase));
        }
        if words == [EVERYONE] {
            return Ok(Self::Everyone);
        }
        let mut policy = NetworkPolicy::default();
        for word in words {
            policy.add(&word)?;
        }
        Ok(Self::Only(policy))
    }
}

impl NetworkPolicy {
    fn add(&mut self, word: &str) -> Result<(), BadValue> {
        if word == EVERYONE || LIKE_EVERYONE.contains(&word) {
            return Err(BadValue::EveryoneAmongOthers);
        }
        if word == ENVIRONMENT {
            self.environment = true;
            return Ok(());
        }
        if word == "localhost" {
            return Err(BadValue::Localhost);
        }
        let is_address = word.contains(['/', ':']) || !word.contains(char::is_alphabetic);
        if is_address {
            self.networks.push(word.parse()?);
            return Ok(());
        }
        let name = ComponentName::new(word).map_err(|why| BadValue::ClientName { why })?;
        self.applications.insert(name);
        Ok(())
    }

    /// Returns the entries of a `from` that means this.
    pub fn entries(&self) -> Vec<String> {
        let mut words = Vec::new();
        if self.environment {
            words.push(ENVIRONMENT.to_owned());
        }
        words.extend(self.applications.iter().map(ToString::to_string));
        words.extend(self.networks.iter().map(ToString::to_string));
        words
    }

    /// Whether it is certain to admit all that `other` does.
    pub(super) fn covers(&self, other: &Self) -> bool {
        (self.environment || !other.environment)
            && other.applications.iter().all(|name| self.has_application(name))
            && other.networks.iter().all(|network| self.has_network(network))
    }

    /// Returns the policy of those that both admit.
    pub(super) fn intersection(&self, other: &Self) -> Self {
        let mut applications = &self.applications | &other.applications;
        applications.retain(|name| self.has_application(name) && other.has_application(name));
        let mut networks = Vec::new();
        for network in self.networks.iter().chain(&other.networks) {
            if self.has_network(network) && other.has_network(network) && !networks.contains(network) {
                networks.push(*network);
            }
        }
        Self {
            environment: self.environment && other.environment,
            applications,
            networks,
            is_strict: self.is_strict || other.is_strict,
        }
    }

    fn has_application(&self, name: &ComponentName) -> bool {
        self.environment || self.applications.contains(name)
    }

    fn has_network(&self, network: &Network) -> bool {
        self.networks.iter().any(|own| own.covers(network))
    }
}

impl fmt::Display for NetworkPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = self.entries();
        if words.is_empty() {
            return f.write_str("its own application");
        }
        if self.environment {
            "its environment".clone_into(&mut words[0]);
        }
        f.write_str(&words.join(", "))
    }
}

impl Definition {
    /// Returns the policy that a machine must enforce, or `None` for a port that takes whoever reaches its address.
    pub fn policy_of(&self, port: &Port) -> Option<&NetworkPolicy> {
        let policy = self.stated_policy_of(port)?;
        let has_nothing_to_close = port.address.ip().is_loopback() || !self.has_own_ports();
        if policy.environment && has_nothing_to_close { None } else { Some(policy) }
    }

    /// A release that runs nothing can only name the ports of another program, for its probes.
    pub(super) fn has_own_ports(&self) -> bool {
        !self.ports.is_empty() && (self.has_process() || self.installs.is_machine_wide())
    }

    /// Returns the port's policy wherever a machine's `agent.toml` may move it.
    pub(super) fn stated_policy_of(&self, port: &Port) -> Option<&NetworkPolicy> {
        match self.clients.get(&port.name)? {
            Clients::Everyone => None,
            Clients::Only(policy) => Some(policy),
            Clients::ByDefault => Some(&OWN_ENVIRONMENT),
        }
    }

    /// Whether a port that other machines can reach is for its environment.
    pub fn admits_environment(&self) -> bool {
        let mut outward = self.ports.iter().filter(|port| !port.address.ip().is_loopback());
        outward.any(|port| self.stated_policy_of(port).is_some_and(|policy| policy.environment))
    }

    /// Whether it would rather not run than have a port answer to strangers.
    pub fn has_strict_policy(&self) -> bool {
        self.ports.iter().filter_map(|port| self.stated_policy_of(port)).any(|policy| policy.is_strict)
    }

    /// Whether machines keep a port on loopback from answering elsewhere, whatever its program binds. The definition of
    /// a unit or a package may name that address only for its probes.
    pub fn keeps_on_loopback(&self, port: &Port) -> bool {
        let is_for_host = self.has_host() && self.host_port() == Some(port);
        let has_own_program = self.has_process() && self.runs.existing_unit().is_none();
        port.address.ip().is_loopback() && (has_own_program || is_for_host || self.policy_of(port).is_some())
    }

    /// Whether a machine needs nftables to run it.
    pub fn has_network_policy(&self) -> bool {
        self.ports.iter().any(|port| self.policy_of(port).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::Diagnostic;

    fn read(from: &str) -> Result<String, Diagnostic> {
        let text = format!("run = ['db']\nports.db = {{ address = 5432, from = {from} }}");
        let definition = Definition::parse(&text).map_err(|all| all[0].clone())?;
        Ok(definition.policy_of(&definition.ports[0]).map_or(EVERYONE.to_owned(), ToString::to_string))
    }

    #[test]
    fn from_takes_names_and_ranges_however_they_are_separated() {
        for (from, meant) in [
            ("['web', '10.0.0.0/8']", "web, 10.0.0.0/8"),
            ("' Web,10.0.0.0/8; '", "web, 10.0.0.0/8"),
            ("['FD00::/8', '192.0.2.1']", "fd00::/8, 192.0.2.1/32"),
            ("[]", "its own application"),
            ("['Everyone']", EVERYONE),
            ("['10.0.0.0/8', 'environment']", "its environment, 10.0.0.0/8"),
        ] {
            assert_eq!(read(from).as_deref(), Ok(meant), "{from}");
        }
    }

    #[test]
    fn what_could_mean_something_else_is_refused() {
        for from in
            ["'any'", "['web', 'everyone']", "'10.0.0'", "'10.0.0.0/33'", "'localhost'", "true", "[1]"]
        {
            assert!(read(from).is_err(), "{from}");
        }
        assert!(Definition::parse("run = ['a']\nhost = 'a.test'\nports.http.from = ['10.0.0.0/8']").is_err());
    }
}
