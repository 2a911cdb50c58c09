//! What it means that machines join an environment, or get another.
//!
//! A new `ring` label can mean two things. Either the environment gets a name, and its machines keep all that they run. Or
//! the machines leave it, and must keep nothing.

use std::collections::BTreeSet;

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences::UNNAMED;
use groundswell_release::rollback::Renaming;

use crate::fleet::{Fleet, environment};
use crate::release::Release;

/// A fleet's first environment is the one that serves its users, so these are names for it.
const PRODUCTION_NAMES: [&str; 3] = ["production", "prod", "live"];
/// These are names for one that is added beside it.
const TRIAL_NAMES: [&str; 8] = ["staging", "stage", "test", "testing", "dev", "development", "qa", "preview"];

/// What machines get and lose by their new labels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inheritance<'a> {
    pub gained: Vec<&'a Release>,
    pub lost: Vec<&'a Release>,
}

impl Inheritance<'_> {
    /// Whether something stops, or arrives that was not released for that environment by name.
    pub fn may_surprise(&self) -> bool {
        !self.lost.is_empty() || self.gained.iter().any(|release| release.is_open_ended())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Relabelling {
    /// The machines get what is released for their new labels, and nothing else.
    Move,
    Rename(Renaming),
    /// The operator has to say which is meant.
    Unclear(Renaming),
}

impl Fleet {
    fn enrolled(&self, machine: &Enrolment) -> Option<&Enrolment> {
        self.machines(&Select::default()).find(|member| member.node == machine.node)
    }

    /// Returns the old and the new environment of those among `coming` that change theirs, each pair once.
    pub fn changes_of_environment(&self, coming: &[Enrolment]) -> Vec<Renaming> {
        let pairs = coming.iter().filter_map(|new| Some((&self.enrolled(new)?.ring, &new.ring)));
        let pairs: BTreeSet<_> = pairs.filter(|(from, to)| from != to).collect();
        pairs.into_iter().map(|(from, to)| Renaming { from: from.clone(), to: to.clone() }).collect()
    }

    /// `coming` has the entries of the census that are new or changed.
    pub fn inheritance(&self, coming: &[Enrolment]) -> Inheritance<'_> {
        let mut all = Inheritance::default();
        for new in coming {
            let old = self.enrolled(new);
            let changes_environment = old.is_some_and(|old| old.ring != new.ring);
            for component in self.components() {
                let running =
                    |machine| self.release_on(component, machine).filter(|release| !release.is_removal());
                let (before, after) = (old.and_then(running), running(new));
                if before != after {
                    add_once(&mut all.lost, before);
                }
                // What is open-ended goes along into the other environment.
                let is_new =
                    |release: &&Release| before != after || (changes_environment && release.is_open_ended());
                add_once(
                    &mut all.gained,
                    after.filter(is_new).filter(|release| !release.is_for_the_system()),
                );
            }
        }
        all
    }

    /// Whether a machine with the labels of one of these gets a part of any application.
    pub fn has_release_for(&self, machines: &[Enrolment]) -> bool {
        machines.iter().any(|machine| {
            let mut releases = self.components().filter_map(|component| self.release_on(component, machine));
            releases.any(|release| !release.is_removal() && !release.is_for_the_system())
        })
    }

    /// Tells a renaming from a move, where the operator has not. `holds_state` says that one of the machines has the only
    /// copy of some data.
    pub fn relabelling(&self, coming: &[Enrolment], holds_state: bool) -> Relabelling {
        let changes = self.changes_of_environment(coming);
        for change in &changes {
            match self.meaning_of(change.clone(), coming, holds_state) {
                Relabelling::Move => {}
                Relabelling::Rename(change) if changes.len() > 1 => return Relabelling::Unclear(change),
                other => return other,
            }
        }
        Relabelling::Move
    }

    fn meaning_of(&self, change: Renaming, coming: &[Enrolment], holds_state: bool) -> Relabelling {
        let Renaming { from, to } = &change;
        let Inheritance { gained, mut lost } = self.inheritance(coming);
        lost.retain(|release| release.names(from) && !release.names(to));
        if lost.is_empty() {
            return Relabelling::Move;
        }

        let all_leave = |audience: &Select| {
            self.machines(audience).all(|member| coming.iter().any(|new| new.node == member.node))
        };
        let is_whole = all_leave(&environment(from));
        let is_new = self.machines(&environment(to)).next().is_none();
        let is_trial = TRIAL_NAMES.contains(&to.as_str());
        if from != UNNAMED {
            return if is_whole && is_new && !is_trial {
                Relabelling::Unclear(change)
            } else {
                Relabelling::Move
            };
        }

        // The other machines may have been given the environment's name already.
        let is_shared = lost.iter().any(|release| release.audience().rings.len() > 1);
        if is_new && (PRODUCTION_NAMES.contains(&to.as_str()) || (is_whole && !is_shared)) {
            return Relabelling::Rename(change);
        }
        let ends_something = holds_state || lost.iter().any(|release| all_leave(release.audience()));
        let has_own_work = gained.iter().any(|release| release.names(to));
        if !ends_something && (is_trial || has_own_work) {
            return Relabelling::Move;
        }
        Relabelling::Unclear(change)
    }
}

fn add_once<'a>(list: &mut Vec<&'a Release>, release: Option<&'a Release>) {
    if let Some(release) = release
        && list.iter().all(|other| other.rollout != release.rollout)
    {
        list.push(release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{fleet, release};

    /// Gives the first machine another ring, in a fleet whose shop is released for `rings`.
    fn meaning(machines: &[&str], rings: &[&str], to: &str, holds_state: bool) -> &'static str {
        let mut fleet = fleet(machines);
        let audience = Select { rings: rings.iter().map(ToString::to_string).collect(), ..Select::default() };
        fleet.insert(release("shop", 1, &audience, "run = ['shop']"));
        let first = fleet.machines(&Select::default()).next().unwrap().clone();
        match fleet.relabelling(&[Enrolment { ring: to.to_owned(), ..first }], holds_state) {
            Relabelling::Move => "move",
            Relabelling::Rename(_) => "rename",
            Relabelling::Unclear(_) => "unclear",
        }
    }

    #[test]
    fn naming_the_environment_is_told_from_leaving_it() {
        let two = [UNNAMED, UNNAMED];
        assert_eq!(meaning(&two, &[UNNAMED], "production", true), "rename");
        assert_eq!(meaning(&two, &[UNNAMED], "staging", false), "move");
        assert_eq!(meaning(&two, &[UNNAMED], "staging", true), "unclear");
        assert_eq!(meaning(&two, &[UNNAMED], "blue", false), "unclear");
        assert_eq!(meaning(&two, &[], "blue", false), "move");
        assert_eq!(meaning(&[UNNAMED], &[UNNAMED], "blue", false), "rename");
        assert_eq!(meaning(&["production"], &["production"], "live", false), "unclear");
    }

    #[test]
    fn the_last_unnamed_machine_neither_takes_production_to_staging_nor_ends_it() {
        let half_named = [UNNAMED, "production"];
        assert_eq!(meaning(&half_named, &half_named, "staging", false), "move");
        assert_eq!(meaning(&[UNNAMED, "staging"], &[UNNAMED], "staging", false), "unclear");
        assert_eq!(meaning(&half_named, &[UNNAMED], "production", false), "unclear");
    }
}
