//! Asks the machines what an upgrade would do there, and works out the versions to sign.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::request;
use groundswell_api::upgrades::{PackageUpdate, UpgradeOffer};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_release::audiences;
use groundswell_release::definition::Upgrade;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::literal;
use groundswell_units::formatting::{count, span, truncated_list};
use serde::Serialize;

use super::UNCHANGED;
use crate::deploy::session::Session;
use crate::members::may_answer;

const PACKAGES_SHOWN: usize = 5;
/// So much of an id is unique in any fleet.
const ID_DIGITS: usize = 13;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    AllUpdates,
    Security,
    NeededReboots,
    AllReboots,
}

impl Wanted {
    pub(super) fn describe_nothing(self) -> &'static str {
        match self {
            Self::AllUpdates => "no update is pending",
            Self::Security => "no security update is pending",
            Self::NeededReboots | Self::AllReboots => "no machine needs a reboot",
        }
    }
}

pub(super) struct Survey {
    wanted: Wanted,
    named: Vec<NodeId>,
    chosen: Vec<NodeId>,
    /// The answers of the chosen machines, and of the voters.
    pub(super) offers: BTreeMap<NodeId, UpgradeOffer>,
}

#[derive(Default, Serialize)]
pub(super) struct Work {
    /// All that have something to do.
    pub(super) machines: Vec<NodeId>,
    /// These reboot in any case.
    reboots: Vec<NodeId>,
    systems: BTreeMap<String, System>,
}

#[derive(Default, Serialize)]
struct System {
    machines: Vec<NodeId>,
    packages: BTreeMap<String, PackageUpdate>,
}

impl Survey {
    pub(super) fn take(
        session: &Session,
        audience: &Select,
        named: Vec<NodeId>,
        wanted: Wanted,
        wording: &Wording,
    ) -> Result<Self, CliError> {
        let mut chosen =
            Vec::from_iter(audiences::members(&session.node, audience).map(|member| member.node));
        if let Some(outsider) = named.iter().find(|node| !chosen.contains(node)) {
            let why = format!("{} is not in {}", wording.machine(outsider), audiences::describe(audience));
            return Err(CliError::new(Code::Usage, UNCHANGED, why, "leave one of the options out"));
        }
        chosen.retain(|node| named.is_empty() || named.contains(node));
        chosen.sort_unstable();

        let mut asked = Vec::new();
        let mut other_voters = Vec::new();
        for member in session.node.members.iter().filter(|member| may_answer(member, &session.node)) {
            if chosen.binary_search(&member.enrolment.node).is_ok() {
                asked.push(member.enrolment.node);
            } else if member.enrolment.elector {
                other_voters.push(member.enrolment.node);
            }
        }
        let with_packages = matches!(wanted, Wanted::AllUpdates | Wanted::Security);
        let mut replies =
            session.daemon.survey(&asked, &request::Upgrades { with_packages }, session.context.screen);
        replies.extend(session.daemon.ask_each(&other_voters, &request::Upgrades { with_packages: false }));

        let offers = replies.into_iter().filter_map(|(node, reply)| Some((node, reply.ok()?))).collect();
        Ok(Self { wanted, named, chosen, offers })
    }

    /// Returns the chosen machines that allow upgrades.
    fn willing(&self) -> impl Iterator<Item = (NodeId, &UpgradeOffer)> {
        let answered = self.chosen.iter().filter_map(|node| Some((*node, self.offers.get(node)?)));
        answered.filter(|(_, offer)| offer.is_allowed)
    }

    pub(super) fn work(&self, wording: &Wording) -> Result<Work, CliError> {
        let mut work = Work::default();
        for (node, offer) in self.willing().filter(|(_, offer)| offer.obstacle.is_none()) {
            let mut packages = offer.pending.packages.clone();
            packages.retain(|package| package.is_security || self.wanted != Wanted::Security);
            let reboots = offer.needs_reboot || self.wanted == Wanted::AllReboots;
            if reboots {
                work.reboots.push(node);
            }
            if reboots || !packages.is_empty() {
                work.machines.push(node);
            }
            if !packages.is_empty() {
                work.systems.entry(offer.pending.system.clone()).or_default().add(node, packages, wording)?;
            }
        }
        Ok(work)
    }

    pub(super) fn warnings(&self, wording: &Wording) -> Vec<String> {
        let mut groups: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for node in &self.chosen {
            let text = match self.offers.get(node) {
                None => "there is no answer, so what is pending there is not known".to_owned(),
                Some(offer) if !offer.is_allowed => {
                    "upgrades are not allowed: run `swell join --allow upgrades` there".to_owned()
                }
                Some(UpgradeOffer { obstacle: Some(why), .. }) => literal(why),
                Some(offer) if offer.pending.kept_back.is_empty() => continue,
                Some(offer) => format!(
                    "what is held, belongs to a release or would remove a package is kept back: {}",
                    literal(&truncated_list(&offer.pending.kept_back, PACKAGES_SHOWN))
                ),
            };
            groups.entry(text).or_default().push(*node);
        }
        groups.iter().map(|(text, nodes)| format!("on {}, {text}", wording.machines(nodes))).collect()
    }

    /// A weekly run must not report that all is well because nobody could tell.
    pub(super) fn check_complete(&self, wording: &Wording) -> Result<(), CliError> {
        if self.willing().next().is_some() && self.willing().all(|(_, offer)| offer.obstacle.is_none()) {
            return Ok(());
        }
        Err(CliError::new(
            Code::Refused,
            UNCHANGED,
            self.warnings(wording).join("\n  "),
            "fix that, and try again",
        ))
    }

    pub(super) fn to_upgrade(&self, work: &Work, drain_s: u32) -> Upgrade {
        let beginning = |id: &str| id.chars().take(ID_DIGITS).collect::<String>();
        let mut reboot =
            Vec::from_iter(work.reboots.iter().map(|node| beginning(&self.offers[node].boot_id)));
        // A shorter one would match other machines too.
        reboot.retain(|id| id.len() == ID_DIGITS);
        let mut packages = BTreeMap::new();
        for (name, system) in &work.systems {
            let versions = system.packages.values().map(|package| (package.name.clone(), package.to.clone()));
            packages.insert(name.clone(), versions.collect());
        }
        let machines = self.named.iter().map(|node| beginning(&node.to_string())).collect();
        Upgrade { drain_s, machines, reboot, packages }
    }
}

impl System {
    fn add(&mut self, node: NodeId, packages: Vec<PackageUpdate>, wording: &Wording) -> Result<(), CliError> {
        for package in packages {
            let known = self.packages.entry(package.name.clone()).or_insert_with(|| package.clone());
            if known.to != package.to {
                let why = format!(
                    "{} is offered {package}, and others with the same repositories {known}",
                    wording.machine(&node)
                );
                let todo = "try again once their mirrors agree, or choose the machines of one mirror";
                return Err(CliError::new(Code::Refused, UNCHANGED, literal(&why), todo));
            }
        }
        self.machines.push(node);
        Ok(())
    }
}

impl Work {
    /// Returns the release's note.
    pub(super) fn note(&self) -> String {
        let packages = self.systems.values().flat_map(|system| system.packages.values());
        let packages = Vec::from_iter(BTreeSet::from_iter(packages.map(ToString::to_string)));
        if packages.is_empty() {
            return format!("reboots {}", count(self.reboots.len() as u64, "machine"));
        }
        to_note(&format!("installs {}", truncated_list(&packages, PACKAGES_SHOWN)))
    }

    pub(super) fn describe(&self, plan: &Plan, wording: &Wording) -> String {
        let mut lines = Vec::new();
        for (name, system) in &self.systems {
            lines.push(format!("upgrade {} ({name})", wording.machines(&system.machines)));
            let width = system.packages.keys().map(String::len).max().unwrap_or(0).min(40);
            for PackageUpdate { name, from, to, is_security } in system.packages.values() {
                let from = from.as_deref().unwrap_or("new");
                let mark = if *is_security { " (security)" } else { "" };
                lines.push(format!("        {name:width$}  {from} -> {to}{mark}"));
            }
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
        lines.iter().map(|line| literal(line) + "\n").collect()
    }
}

#[cfg(test)]
mod tests {
    use groundswell_api::upgrades::Pending;
    use groundswell_release::sample::node;

    use super::*;

    fn offer(system: &str, version: &str) -> UpgradeOffer {
        let package = |name: &str| PackageUpdate {
            name: name.to_owned(),
            from: None,
            to: version.to_owned(),
            is_security: name == "ssl",
        };
        let pending = Pending {
            system: system.to_owned(),
            packages: vec![package("ssl"), package("vim")],
            kept_back: Vec::new(),
        };
        UpgradeOffer { is_allowed: true, pending, ..UpgradeOffer::default() }
    }

    fn survey(offers: Vec<UpgradeOffer>) -> Survey {
        let offers = BTreeMap::from_iter((1..).map(node).zip(offers));
        let chosen = offers.keys().copied().collect();
        Survey { wanted: Wanted::Security, named: Vec::new(), chosen, offers }
    }

    #[test]
    fn each_system_gets_one_version_of_a_package() {
        let mixed = survey(vec![offer("a", "1"), offer("a", "1"), offer("b", "2")]);
        let signed = mixed.to_upgrade(&mixed.work(&Wording::sample()).unwrap(), 30).packages;
        assert_eq!(
            serde_json::json!(signed),
            serde_json::json!({ "a": { "ssl": "1" }, "b": { "ssl": "2" } })
        );
        assert!(survey(vec![offer("a", "1"), offer("a", "2")]).work(&Wording::sample()).is_err());
    }

    #[test]
    fn a_machine_that_cannot_tell_is_not_up_to_date() {
        let current = UpgradeOffer { is_allowed: true, ..UpgradeOffer::default() };
        let blind = UpgradeOffer { obstacle: Some("no mirror".to_owned()), ..current.clone() };
        let is_complete = |offers| survey(offers).check_complete(&Wording::sample()).is_ok();
        assert!(is_complete(vec![current.clone(), UpgradeOffer::default()]));
        assert!(!is_complete(vec![current, blind]));
        assert!(!is_complete(vec![UpgradeOffer::default()]));
    }
}
