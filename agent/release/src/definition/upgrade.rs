//! `[upgrade]`: exact versions of the distribution's packages, and the machines to reboot.

use std::collections::BTreeMap;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

use super::mistakes::{Mistake, mistakes_if};
use super::{Definition, Installs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Upgrade {
    /// How many seconds load balancers get to turn away from a machine, and at most 900. Required.
    pub drain_s: u32,
    /// Only the machines whose ids begin with one of these take part. Default: all.
    #[serde(default)]
    pub machines: Vec<String>,
    /// A machine reboots if its boot id begins with one of these.
    #[serde(default)]
    pub reboot: Vec<String>,
    /// For each distribution, architecture and set of repositories, the version of each package. A list named `for`
    /// and the beginnings of ids has those machines' exceptions: another version, or `kept`.
    #[serde(default)]
    pub packages: BTreeMap<String, BTreeMap<String, String>>,
}

impl Upgrade {
    pub const DRAIN_MAX_S: u32 = 900;

    /// In a list of exceptions, this stands for the installed version. Debian's versions begin with a digit.
    pub const KEPT: &str = "kept";
    const EXCEPTIONS: &str = "for ";

    pub fn is_for(&self, node: &NodeId) -> bool {
        self.machines.is_empty() || self.names(node)
    }

    pub fn names(&self, node: &NodeId) -> bool {
        let id = node.to_string();
        self.machines.iter().any(|beginning| id.starts_with(beginning))
    }

    /// Returns the name of the list with these machines' exceptions.
    pub fn exceptions_of(beginnings: &[String]) -> String {
        format!("{}{}", Self::EXCEPTIONS, beginnings.join(" "))
    }

    /// Returns the versions that are signed for a machine, or `None` if its system has no list.
    pub fn versions_for(&self, node: &NodeId, system: &str) -> Option<BTreeMap<String, String>> {
        let mut versions = self.packages.get(system)?.clone();
        let id = node.to_string();
        for (name, exceptions) in &self.packages {
            let Some(beginnings) = name.strip_prefix(Self::EXCEPTIONS) else { continue };
            if beginnings.split_whitespace().any(|beginning| id.starts_with(beginning)) {
                versions.extend(exceptions.clone());
            }
        }
        versions.retain(|_, version| version != Self::KEPT);
        Some(versions)
    }

    pub fn ends_boot(&self, boot_id: &str) -> bool {
        self.reboot.iter().any(|beginning| boot_id.starts_with(beginning))
    }

    /// Returns the text of a whole definition.
    pub fn to_definition(&self) -> String {
        toml::to_string(&BTreeMap::from([("upgrade", self)])).expect("BUG: it has only texts and a number")
    }

    /// `text` is the whole definition. Any other key in it could be a way to run something.
    pub(super) fn mistakes(&self, text: &str) -> Vec<Mistake> {
        let stands_alone = text.parse::<toml::Table>().is_ok_and(|keys| keys.len() == 1);
        let mut packages = self.packages.values().flatten();
        let are_plain = packages.all(|(name, version)| is_plain(name) && is_plain(version));
        mistakes_if(&[
            (!stands_alone, "upgrade", "a definition with [upgrade] has nothing else"),
            (self.drain_s > Self::DRAIN_MAX_S, "upgrade.drain_s", "a machine drains for at most 15 min"),
            (
                !are_plain,
                "upgrade.packages",
                "a package's name or version has characters that Debian does not allow",
            ),
        ])
    }
}

/// Whether apt takes the word for neither an option, a file nor a search pattern.
fn is_plain(word: &str) -> bool {
    word.starts_with(|first: char| first.is_ascii_alphanumeric())
        && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".+-:~_".contains(&byte))
}

impl Definition {
    pub fn upgrade(&self) -> Option<&Upgrade> {
        if let Installs::Upgrade(upgrade) = &self.installs { Some(upgrade) } else { None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the name {} is for upgrades of the operating system, and they have no other", ComponentName::os())]
pub struct ReservedName;

/// Machines and keys are given upgrades by the component's name, so nothing else may have that name.
pub fn check_upgrade_name(
    component: &ComponentName,
    definition: Option<&Definition>,
) -> Result<(), ReservedName> {
    if component.is_os() == definition.and_then(Definition::upgrade).is_some() {
        return Ok(());
    }
    Err(ReservedName)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_package(name: &str, version: &str) -> Upgrade {
        let versions = BTreeMap::from([(name.to_owned(), version.to_owned())]);
        let packages = BTreeMap::from([("debian 13 amd64 1a2b".to_owned(), versions)]);
        Upgrade { drain_s: 30, machines: Vec::new(), reboot: Vec::new(), packages }
    }

    #[test]
    fn it_names_versions_and_can_run_nothing() {
        let upgrade = with_package("libstdc++6:i386", "1:14.2~rc1-19+deb13u1");
        let text = upgrade.to_definition();
        assert_eq!(Definition::parse(&text).unwrap().upgrade(), Some(&upgrade));

        for more in
            ["run = ['sh']", "hooks.after_switch = ['sh']", "environment.A = 'b'", "removed = 'purge'"]
        {
            assert!(Definition::parse(&format!("{more}\n{text}")).is_err(), "{more}");
        }
        for word in ["", "-oA::B", "./a.deb", "a/b", "~i", "a b", "a=1", "a*", "$A"] {
            assert!(Definition::parse(&with_package(word, "1").to_definition()).is_err(), "{word}");
            assert!(Definition::parse(&with_package("a", word).to_definition()).is_err(), "{word}");
        }
    }
}
