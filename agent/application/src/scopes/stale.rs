//! Finds the keys whose limits change their meaning when an environment gets another name, or loses its last machine.
//!
//! A limit names its environments. Only the root key can change it, so a renaming cannot take it along.

use std::collections::BTreeMap;

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::scope::{NamedKey, Scope};
use groundswell_release::rollback::Renaming;

use crate::fleet::{Fleet, environment};
use crate::scopes::{add_deployed, add_implied};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleLimit<'a> {
    /// All keys of this name share the limit.
    pub holder: &'a str,
    pub drift: Drift,
    /// The limit that keeps the holder's rights as they were, or `None` if no environment is left for it. It lists only
    /// the components and hosts that a rotation would not find by itself.
    pub corrected: Option<Scope>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Drift {
    /// It has only the former name.
    Loses(Renaming),
    /// It has only the new name.
    Gains(Renaming),
    /// It has these names, which no machine has. Whatever takes one of them later is open to it.
    Dangles(Vec<String>),
}

/// Returns the limit of each holder.
fn limits(keys: &[NamedKey]) -> BTreeMap<&str, &Scope> {
    keys.iter().filter_map(|key| Some((key.name.as_str(), &key.limit.as_ref()?.scope))).collect()
}

impl Fleet {
    /// Returns the limits that name an environment without machines.
    pub fn dangling_limits<'a>(&self, keys: &'a [NamedKey]) -> Vec<StaleLimit<'a>> {
        self.limits_naming(keys, |name| self.machines(&environment(name)).next().is_none())
    }

    /// Returns the limits that these entries of the census make stale. `renaming` is the one that they begin.
    pub fn stale_limits<'a>(
        &self,
        keys: &'a [NamedKey],
        coming: &[Enrolment],
        renaming: Option<&Renaming>,
    ) -> Vec<StaleLimit<'a>> {
        if let Some(renaming) = renaming {
            return self.renamed_limits(keys, renaming);
        }

        let mut emptying = self.changes_of_environment(coming);
        emptying.retain(|change| self.is_emptied_by(&change.from, coming));
        // The last machine of a gradual renaming only moves, since the releases have both names by then.
        if let [change] = &emptying[..]
            && self.renamings().any(|begun| begun == *change)
        {
            return self.renamed_limits(keys, change);
        }
        self.limits_naming(keys, |name| emptying.iter().any(|change| change.from == name))
    }

    fn is_emptied_by(&self, name: &str, coming: &[Enrolment]) -> bool {
        let leaves = |old: &Enrolment| coming.iter().any(|new| new.node == old.node && new.ring != name);
        self.machines(&environment(name)).all(leaves)
    }

    fn renamed_limits<'a>(&self, keys: &'a [NamedKey], renaming: &Renaming) -> Vec<StaleLimit<'a>> {
        let Renaming { from, to } = renaming;
        let mut stale = Vec::new();
        for (holder, scope) in limits(keys) {
            let has_former = scope.environments.contains(from);
            let drift = match (has_former, scope.environments.contains(to)) {
                (true, false) => Drift::Loses(renaming.clone()),
                (false, true) => Drift::Gains(renaming.clone()),
                (true, true) => Drift::Dangles(vec![from.clone()]),
                (false, false) => continue,
            };
            let mut environments = scope.environments.clone();
            environments.retain(|name| name != from && name != to);
            if has_former {
                environments.push(to.clone());
            }
            stale.push(StaleLimit { holder, drift, corrected: self.limit_for(environments, scope) });
        }
        stale
    }

    fn limits_naming<'a>(&self, keys: &'a [NamedKey], is_gone: impl Fn(&str) -> bool) -> Vec<StaleLimit<'a>> {
        let mut stale = Vec::new();
        for (holder, scope) in limits(keys) {
            let (gone, kept): (Vec<String>, Vec<String>) =
                scope.environments.iter().cloned().partition(|name| is_gone(name));
            if !gone.is_empty() {
                stale.push(StaleLimit {
                    holder,
                    drift: Drift::Dangles(gone),
                    corrected: self.limit_for(kept, scope),
                });
            }
        }
        stale
    }

    fn limit_for(&self, environments: Vec<String>, old: &Scope) -> Option<Scope> {
        // An empty list would stand for all environments.
        if environments.is_empty() {
            return None;
        }
        let mut new = Scope { environments, ..old.clone() };
        let mut found = Scope { components: Vec::new(), hosts: Vec::new(), ..old.clone() };
        add_deployed(&mut found, self);
        new.hosts.retain(|host| !found.hosts.contains(host));

        found.hosts.clone_from(&old.hosts);
        add_implied(&mut found);
        new.components.retain(|component| !found.components.contains(component));
        Some(new)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::trust::manifest::Select;
    use groundswell_protocol::trust::scope::KeyLimit;
    use groundswell_release::rollback::ReissueNote;

    use super::*;
    use crate::testing::{fleet, release};

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn keys(environments: &str) -> [NamedKey; 2] {
        let scope =
            Scope { environments: words(environments), hosts: words("*.b.test a.test"), ..Scope::default() };
        let limit = Some(KeyLimit { releases: true, operates: false, pin_block: 0, scope });
        [1, 2].map(|byte| NamedKey {
            key: PublicKey([byte; 32]),
            name: "ci".to_owned(),
            limit: limit.clone(),
        })
    }

    fn renaming() -> Renaming {
        Renaming { from: "old".to_owned(), to: "new".to_owned() }
    }

    #[test]
    fn a_corrected_limit_covers_the_same_machines_as_before_the_renaming() {
        let fleet = fleet(&["old", "qa"]);
        for (before, drift, after) in [
            ("old qa", Drift::Loses(renaming()), Some("qa new")),
            ("new qa", Drift::Gains(renaming()), Some("qa")),
            ("new", Drift::Gains(renaming()), None),
            ("new old", Drift::Dangles(words("old")), Some("new")),
        ] {
            let keys = keys(before);
            let stale = fleet.stale_limits(&keys, &[], Some(&renaming()));
            let [limit] = &stale[..] else { panic!("one holder") };
            assert_eq!(limit.drift, drift);
            assert_eq!(limit.corrected.clone().map(|scope| scope.environments), after.map(words));
        }
        for unaffected in ["", "qa"] {
            assert!(fleet.stale_limits(&keys(unaffected), &[], Some(&renaming())).is_empty());
            assert!(fleet.dangling_limits(&keys(unaffected)).is_empty());
        }
        assert_eq!(fleet.dangling_limits(&keys("new qa"))[0].drift, Drift::Dangles(words("new")));
    }

    #[test]
    fn hosts_that_a_rotation_would_drop_are_listed() {
        let mut fleet = fleet(&["old"]);
        fleet.insert(release("shop", 1, &environment("old"), "run = ['web']\nhost = 'a.test'"));
        let corrected = fleet.stale_limits(&keys("old"), &[], Some(&renaming())).remove(0).corrected;
        assert_eq!(corrected.unwrap().hosts, ["*.b.test"]);
    }

    #[test]
    fn a_limit_follows_the_last_machine_only_if_that_ends_a_renaming() {
        let mut fleet = fleet(&["old", "new"]);
        let last = fleet.machines(&environment("old")).next().unwrap().clone();
        let coming = [Enrolment { ring: "new".to_owned(), ..last }];
        assert_eq!(fleet.stale_limits(&keys("old"), &coming, None)[0].corrected, None);

        let mut shop =
            release("shop", 2, &Select { rings: words("new old"), ..Select::default() }, "run = ['web']");
        Arc::make_mut(&mut shop.manifest).note =
            ReissueNote { sequence: 1, renaming: Some(renaming()) }.encode();
        fleet.insert(shop);
        assert_eq!(fleet.stale_limits(&keys("old"), &coming, None)[0].drift, Drift::Loses(renaming()));
    }
}
