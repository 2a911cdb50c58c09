//! Asks the machines what an upgrade would do there, and afterwards what it has done.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::calls::{CallErrorKind, request};
use groundswell_api::upgrades::{PackageUpdate, UpgradeOffer};
use groundswell_explain::Wording;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::observer::Observer;
use groundswell_release::problem::Problem;

use super::UNCHANGED;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::deploy::session::Session;
use crate::members::may_answer;

/// After a reboot, links take a while to come back.
const RETURN_PATIENCE: Duration = Duration::from_secs(45);
const RETRY_PAUSE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    AllUpdates,
    Security,
    NeededReboots,
    AllReboots,
}

impl Wanted {
    pub fn describe_nothing(self) -> &'static str {
        match self {
            Self::AllUpdates => "no update is pending",
            Self::Security => "no security update is pending",
            Self::NeededReboots | Self::AllReboots => "no machine needs a reboot",
        }
    }

    pub(super) fn has_packages(self) -> bool {
        matches!(self, Self::AllUpdates | Self::Security)
    }

    pub(super) fn includes(self, package: &PackageUpdate) -> bool {
        package.is_security || self == Self::AllUpdates
    }
}

#[derive(Clone)]
pub(super) struct Survey {
    pub(super) wanted: Wanted,
    /// Those of the chosen machines that `--machine` names.
    pub(super) named: Vec<NodeId>,
    pub(super) chosen: Vec<NodeId>,
    pub(super) members: Vec<NodeId>,
    pub(super) devices: Vec<NodeId>,
    pub(super) older_agents: Vec<NodeId>,
    /// The answers of the chosen machines, and of the voters.
    pub(super) offers: BTreeMap<NodeId, UpgradeOffer>,
    /// Why machines that were reached have not answered. Those that have neither an offer nor an error are off.
    pub(super) errors: BTreeMap<NodeId, String>,
}

impl Survey {
    pub(super) fn take(
        session: &Session,
        audience: &Select,
        named: Vec<NodeId>,
        wanted: Wanted,
        wording: &Wording,
    ) -> Result<Self, Problem> {
        let status = &session.node;
        let mut chosen = Vec::from_iter(audiences::members(status, audience).map(|member| member.node));
        if let Some(outsider) = named.iter().find(|node| !chosen.contains(node)) {
            let why = format!("{} is not in {}", wording.machine(outsider), audiences::describe(audience));
            return Err(Problem::usage(UNCHANGED, why, "leave one of the options out"));
        }
        chosen.retain(|node| named.is_empty() || named.contains(node));
        chosen.sort_unstable();

        let mut asked = Vec::new();
        let mut other_voters = Vec::new();
        for member in status.members.iter().filter(|member| may_answer(member, status)) {
            if chosen.binary_search(&member.enrolment.node).is_ok() {
                asked.push(member.enrolment.node);
            } else if member.enrolment.elector {
                other_voters.push(member.enrolment.node);
            }
        }
        let enrolments = || status.members.iter().map(|member| &member.enrolment);
        let mut survey = Self {
            wanted,
            named,
            chosen,
            members: enrolments().map(|member| member.node).collect(),
            devices: enrolments().filter(|member| member.is_device()).map(|member| member.node).collect(),
            older_agents: status.too_old_for(AgentVersion::UNRELEASED),
            offers: BTreeMap::new(),
            errors: BTreeMap::new(),
        };
        survey.ask(&session.daemon, &asked, wanted.has_packages(), &*session.context.observer);
        survey.ask(&session.daemon, &other_voters, false, &*session.context.observer);
        Ok(survey)
    }

    fn ask(&mut self, daemon: &Daemon, nodes: &[NodeId], with_packages: bool, observer: &dyn Observer) {
        for (node, reply) in daemon.survey(nodes, &request::Upgrades { with_packages }, observer) {
            match reply {
                Ok(offer) => {
                    self.offers.insert(node, offer);
                }
                Err(error) if error.kind() == CallErrorKind::Unreachable => {}
                Err(error) => {
                    self.errors.insert(node, error.text_with_name("it"));
                }
            }
        }
    }

    /// Returns the chosen machines that allow upgrades.
    pub(super) fn willing(&self) -> impl Iterator<Item = (NodeId, &UpgradeOffer)> {
        let answered = self.chosen.iter().filter_map(|node| Some((*node, self.offers.get(node)?)));
        answered.filter(|(_, offer)| offer.is_allowed)
    }

    /// Asks `nodes` again. The answers of the others stay.
    pub(super) fn repeat(&self, nodes: &[NodeId], context: &Context) -> Self {
        let mut after = self.clone();
        for node in nodes {
            after.offers.remove(node);
        }
        let deadline = Instant::now() + RETURN_PATIENCE;
        let mut open = nodes.to_vec();
        loop {
            if let Err(error) = after.ask_anew(&open, context) {
                after.errors.extend(open.iter().map(|node| (*node, error.why.clone())));
            }
            // A machine that was off before is not waited for.
            open.retain(|node| {
                let was_on = self.offers.contains_key(node) || after.errors.contains_key(node);
                was_on && !after.offers.contains_key(node)
            });
            if open.is_empty() || Instant::now() >= deadline {
                return after;
            }
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    /// The machine whose agent is asked may have rebooted, so this logs in again.
    fn ask_anew(&mut self, nodes: &[NodeId], context: &Context) -> Result<(), Problem> {
        let daemon = context.daemon()?;
        let status = daemon.status()?.node;
        self.errors.retain(|node, _| !nodes.contains(node));
        let asked = Vec::from_iter(nodes.iter().copied().filter(|node| is_on(node, &status)));
        self.ask(&daemon, &asked, self.wanted.has_packages(), &*context.observer);
        Ok(())
    }
}

fn is_on(node: &NodeId, status: &Status) -> bool {
    status.members.iter().any(|member| member.enrolment.node == *node && may_answer(member, status))
}

#[cfg(test)]
pub(super) mod sample {
    use groundswell_api::upgrades::Pending;
    use groundswell_release::sample::node;

    use super::*;

    /// `ssl` is a security update.
    pub(in super::super) fn offer(system: &str, packages: &[(&str, &str)]) -> UpgradeOffer {
        let package = |(name, version): &(&str, &str)| PackageUpdate {
            name: (*name).to_owned(),
            from: Some("0".to_owned()),
            to: (*version).to_owned(),
            is_security: *name == "ssl",
        };
        let pending = Pending {
            system: system.to_owned(),
            former_system: Some(format!("former {system}")),
            packages: packages.iter().map(package).collect(),
            ..Pending::default()
        };
        UpgradeOffer { is_allowed: true, pending, ..UpgradeOffer::default() }
    }

    /// The machines are numbered from 1. One without an offer is off.
    pub(in super::super) fn survey(wanted: Wanted, offers: &[Option<UpgradeOffer>]) -> Survey {
        let chosen = Vec::from_iter((1..).map(node).take(offers.len()));
        let offers = chosen.iter().zip(offers).filter_map(|(node, offer)| Some((*node, offer.clone()?)));
        Survey {
            wanted,
            named: Vec::new(),
            members: chosen.clone(),
            devices: Vec::new(),
            older_agents: Vec::new(),
            offers: offers.collect(),
            errors: BTreeMap::new(),
            chosen,
        }
    }
}
