//! Works out from the machines' answers which of them change, and the versions to sign.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::upgrades::{PackageUpdate, Pending, UpgradeOffer};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_release::definition::Upgrade;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use groundswell_units::formatting::{count, span, truncated_list};
use serde::Serialize;

use super::survey::{Survey, Wanted};
use super::{PACKAGES_SHOWN, UNCHANGED};

/// So much of a boot id is unique in any fleet.
const BOOT_ID_DIGITS: usize = 13;
/// A machine that joins later is unlikely to share so much of its id with a member.
const ID_DIGITS_MIN: usize = 8;
/// More would leave too little room for packages.
const MACHINES_NAMED_MAX: usize = 1_000;

#[derive(Clone, Default, Serialize)]
pub struct Work {
    /// All that have something to do.
    pub(super) machines: Vec<NodeId>,
    /// These are off, or have an obstacle. They take their system's versions once they can.
    later: Vec<NodeId>,
    /// These reboot in any case.
    pub(super) reboots: Vec<NodeId>,
    systems: BTreeMap<String, System>,
}

#[derive(Clone, Default, Serialize)]
struct System {
    machines: Vec<NodeId>,
    packages: BTreeMap<String, PackageUpdate>,
    old_kernels: BTreeSet<String>,
}

impl Work {
    pub(super) fn of(survey: &Survey, wording: &Wording) -> Result<Self, Problem> {
        let mut work = Self::default();
        let mut willing = Vec::from_iter(survey.willing());
        // The machines whose lists are current decide a system's versions.
        willing.sort_by_key(|(_, offer)| !offer.pending.list_errors.is_empty());
        for (node, offer) in willing {
            let packages = wanted_packages(&offer.pending, survey.wanted);
            let reboots = offer.needs_reboot || survey.wanted == Wanted::AllReboots;
            if offer.obstacle.is_some() {
                let is_unknown = offer.pending.system.is_empty() && survey.wanted.has_packages();
                if is_unknown || !packages.is_empty() {
                    work.later.push(node);
                }
            } else if reboots {
                work.reboots.push(node);
                work.machines.push(node);
            } else if !packages.is_empty() {
                work.machines.push(node);
            }
            if !packages.is_empty() {
                let system = work.systems.entry(offer.pending.system.clone()).or_default();
                system.add(node, &offer.pending, &packages, wording)?;
            }
        }
        if survey.wanted.has_packages() && !work.systems.is_empty() {
            work.later.extend(survey.chosen.iter().filter(|node| !survey.offers.contains_key(node)));
        }
        work.machines.sort_unstable();
        Ok(work)
    }

    /// Returns all machines that may change.
    pub(super) fn participants(&self) -> Vec<NodeId> {
        [&self.machines[..], &self.later].concat()
    }

    pub(super) fn to_upgrade(&self, survey: &Survey, drain_s: u32) -> Upgrade {
        let boot_ids = self.reboots.iter().map(|node| &survey.offers[node].boot_id);
        // A shorter one would match other machines too.
        let reboot = boot_ids.filter_map(|id| id.get(..BOOT_ID_DIGITS)).map(str::to_owned).collect();
        let mut named = self.participants();
        if self.systems.is_empty() || named.len() > MACHINES_NAMED_MAX {
            // Boot ids and exceptions then leave the others unchanged.
            named.clone_from(&survey.named);
        }
        let digits = unique_digits(&survey.members);
        let machines = named.iter().map(|node| beginning(node, digits)).collect();
        let mut upgrade = Upgrade { drain_s, machines, reboot, packages: self.lists(survey) };

        // Each exception is written once, with all machines that have it.
        let mut holders: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
        for (node, offer) in survey.willing().filter(|(node, _)| upgrade.is_for(node)) {
            for exception in self.exceptions(offer, survey) {
                holders.entry(exception).or_default().push(beginning(&node, digits));
            }
        }
        for ((name, version), machines) in holders {
            upgrade.packages.entry(Upgrade::exceptions_of(&machines)).or_default().insert(name, version);
        }
        upgrade
    }

    /// Returns the versions of each system.
    fn lists(&self, survey: &Survey) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut lists = BTreeMap::new();
        if self.systems.is_empty() {
            return lists;
        }
        let known =
            || survey.willing().map(|(_, offer)| &offer.pending).filter(|pending| !pending.system.is_empty());
        // An empty list tells a machine that was off that its system has nothing to do.
        for pending in known() {
            lists.insert(pending.system.clone(), self.versions_of(&pending.system));
        }
        if self.later.iter().any(|node| survey.older_agents.contains(node)) {
            for pending in known() {
                let Some(former) = &pending.former_system else { continue };
                lists.entry(former.clone()).or_insert_with(|| self.versions_of(&pending.system));
            }
        }
        lists
    }

    fn versions_of(&self, system: &str) -> BTreeMap<String, String> {
        let packages = self.systems.get(system).into_iter().flat_map(|system| system.packages.values());
        packages.map(|package| (package.name.clone(), package.to.clone())).collect()
    }

    /// Returns where a machine must deviate from its system's list, so that it gets only what apt has offered it.
    fn exceptions(&self, offer: &UpgradeOffer, survey: &Survey) -> Vec<(String, String)> {
        let pending = &offer.pending;
        let Some(system) = self.systems.get(&pending.system) else { return Vec::new() };
        let own = wanted_packages(pending, survey.wanted);
        let is_better_informed =
            |other: &NodeId| survey.offers[other].pending.list_errors != pending.list_errors;
        let may_miss_versions =
            !pending.list_errors.is_empty() && system.machines.iter().any(is_better_informed);
        let is_passed_over = |name: &String| {
            pending.kept_back.contains(name)
                || pending.withheld.iter().any(|withheld| withheld.name == *name)
                || pending.packages.iter().any(|package| package.name == *name)
        };

        let mut exceptions = Vec::new();
        for (name, shared) in &system.packages {
            match own.iter().find(|package| package.name == *name) {
                Some(package) if package.to == shared.to => {}
                Some(package) => exceptions.push((name.clone(), package.to.clone())),
                None if own.is_empty() || may_miss_versions || is_passed_over(name) => {
                    exceptions.push((name.clone(), Upgrade::KEPT.to_owned()));
                }
                None => {}
            }
        }
        exceptions
    }

    /// Returns the release's note.
    pub(super) fn note(&self) -> String {
        let packages = self.systems.values().flat_map(|system| system.packages.values());
        let packages = Vec::from_iter(BTreeSet::from_iter(packages.map(ToString::to_string)));
        if packages.is_empty() {
            return format!("reboots {}", count(self.reboots.len() as u64, "machine"));
        }
        to_note(&format!("installs {}", truncated_list(&packages, PACKAGES_SHOWN)))
    }

    pub(super) fn describe(&self, plan: &Plan, wording: &Wording) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, system) in &self.systems {
            lines.push(format!("upgrade {} ({name})", wording.machines(&system.machines)));
            let width = system.packages.keys().map(String::len).max().unwrap_or(0).min(40);
            for PackageUpdate { name, from, to, is_security } in system.packages.values() {
                let from = from.as_deref().unwrap_or("new");
                let mark = if *is_security { " (security)" } else { "" };
                lines.push(format!("        {name:width$}  {from} -> {to}{mark}"));
            }
            if !system.old_kernels.is_empty() {
                let names = truncated_list(&Vec::from_iter(&system.old_kernels), PACKAGES_SHOWN);
                lines.push(format!("        old kernels may be removed: {names}"));
            }
        }
        if !self.later.is_empty() {
            let machines = wording.machines(&self.later);
            lines.push(format!(
                "later   {machines}: the versions for the same repositories, once that is possible"
            ));
        }
        if !self.reboots.is_empty() {
            lines.push(format!("reboot  {}", wording.machines(&self.reboots)));
        }
        let pace = if plan.unavailable.fleet == Some(Rung::Nodes(1)) {
            "one at a time"
        } else {
            "within the plan's budget"
        };
        lines.push(format!(
            "waves   {}, {pace}; each drains, restarts its services or reboots, and is watched for {}",
            count(self.machines.len() as u64, "machine"),
            span(u64::from(plan.trial_s) * 1000)
        ));
        if !plan.rings.is_empty() {
            let names = Vec::from_iter(plan.rings.iter().map(|ring| ring.name.as_str()));
            lines.push(format!("order   {}", names.join(", then ")));
        }
        lines.iter().map(|line| literal(line)).collect()
    }
}

impl System {
    fn add(
        &mut self,
        node: NodeId,
        pending: &Pending,
        packages: &[&PackageUpdate],
        wording: &Wording,
    ) -> Result<(), Problem> {
        for package in packages {
            let known = self.packages.entry(package.name.clone()).or_insert_with(|| (*package).clone());
            // A machine with a failing repository takes what its other ones have, as an exception.
            if known.to != package.to && pending.list_errors.is_empty() {
                let why = format!(
                    "{} is offered {package}, and others with the same repositories {known}",
                    wording.machine(&node)
                );
                let todo =
                    "try again once their mirrors agree, or choose the machines of one mirror with --machine";
                return Err(Problem::refused(UNCHANGED, literal(&why), todo));
            }
        }
        self.machines.push(node);
        self.old_kernels.extend(pending.old_kernels.iter().cloned());
        Ok(())
    }
}

fn wanted_packages(pending: &Pending, wanted: Wanted) -> Vec<&PackageUpdate> {
    pending.packages.iter().filter(|package| wanted.includes(package)).collect()
}

fn beginning(node: &NodeId, digits: usize) -> String {
    node.to_string().chars().take(digits).collect()
}

/// Returns how many digits of an id tell all members apart.
fn unique_digits(members: &[NodeId]) -> usize {
    let ids = Vec::from_iter(BTreeSet::from_iter(members.iter().map(ToString::to_string)));
    let shared = |pair: &[String]| pair[0].bytes().zip(pair[1].bytes()).take_while(|(a, b)| a == b).count();
    ids.windows(2).map(|pair| shared(pair) + 1).fold(ID_DIGITS_MIN, usize::max)
}

#[cfg(test)]
mod tests {
    use groundswell_api::upgrades::{Hindrance, Withheld};
    use groundswell_release::definition::Definition;
    use groundswell_release::sample::node;

    use super::super::survey::sample::{offer, survey};
    use super::*;

    /// Returns what an agent would read.
    fn sign(survey: &Survey) -> Upgrade {
        let text = Work::of(survey, &Wording::sample()).unwrap().to_upgrade(survey, 30).to_definition();
        Definition::parse(&text).unwrap().upgrade().unwrap().clone()
    }

    fn versions(upgrade: &Upgrade, machine: u8, system: &str) -> String {
        let versions = upgrade.versions_for(&node(machine), system).unwrap();
        Vec::from_iter(versions.iter().map(|(name, version)| format!("{name} {version}"))).join(", ")
    }

    #[test]
    fn each_system_gets_one_version_of_a_package() {
        let with = |system, version| Some(offer(system, &[("ssl", version), ("vim", version)]));
        let upgrade = sign(&survey(Wanted::Security, &[with("a", "1"), with("a", "1"), with("b", "2")]));
        assert_eq!(
            serde_json::json!(upgrade.packages),
            serde_json::json!({ "a": { "ssl": "1" }, "b": { "ssl": "2" } })
        );
        let disagreeing = survey(Wanted::Security, &[with("a", "1"), with("a", "2")]);
        assert!(Work::of(&disagreeing, &Wording::sample()).is_err());
    }

    #[test]
    fn it_is_for_the_machines_with_work_and_those_that_are_off() {
        let offers = [Some(offer("a", &[("vim", "2")])), Some(offer("a", &[])), None, Some(offer("b", &[]))];
        let upgrade = sign(&survey(Wanted::AllUpdates, &offers));
        assert_eq!(
            [1, 2, 3, 4, 5].map(|index| upgrade.is_for(&node(index))),
            [true, false, true, false, false]
        );
        assert_eq!([versions(&upgrade, 3, "a"), versions(&upgrade, 3, "b")], ["vim 2", ""]);
        assert_eq!(upgrade.versions_for(&node(3), "c"), None);
    }

    #[test]
    fn a_listed_machine_does_not_get_what_apt_defers_there() {
        let mut deferring = offer("a", &[("ssl", "2")]);
        deferring.pending.withheld =
            vec![Withheld { name: "vim".to_owned(), why: Hindrance::Phased, is_security: false }];
        let offers = [Some(offer("a", &[("ssl", "2"), ("vim", "2")])), Some(deferring)];
        let upgrade = sign(&survey(Wanted::AllUpdates, &offers));
        assert_eq!([versions(&upgrade, 1, "a"), versions(&upgrade, 2, "a")], ["ssl 2, vim 2", "ssl 2"]);
    }

    #[test]
    fn a_machine_with_a_failing_repository_gets_what_its_other_ones_have() {
        let mut cut_off = offer("a", &[("ssl", "2")]);
        cut_off.pending.list_errors = vec!["no key".to_owned()];
        let offers = [Some(cut_off), Some(offer("a", &[("ssl", "3"), ("gadget", "2")]))];
        let upgrade = sign(&survey(Wanted::AllUpdates, &offers));
        assert_eq!([versions(&upgrade, 1, "a"), versions(&upgrade, 2, "a")], ["ssl 2", "gadget 2, ssl 3"]);
    }

    #[test]
    fn an_older_agent_that_is_off_finds_a_list_under_its_own_name() {
        let mut survey = survey(Wanted::Security, &[Some(offer("a", &[("ssl", "2")])), None]);
        assert_eq!(sign(&survey).versions_for(&node(2), "former a"), None);
        survey.older_agents = vec![node(2)];
        assert_eq!(versions(&sign(&survey), 2, "former a"), "ssl 2");
    }
}
