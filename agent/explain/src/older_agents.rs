//! Names the machines whose agent is older than the newest in the fleet, and says how to upgrade them.
//!
//! That is normal while a fleet is being upgraded. Only an agent older than [`AgentVersion::PREVIOUS`] needs attention.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{MemberStatus, Status};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::rollback::installed;
use serde::Serialize;

use crate::Wording;

/// The component as which the agent is released.
const COMPONENT: &str = "swell";
const INSTALL: &str = "run `sh install.sh --from RELEASE` there";

/// Machines that have the same agent, and are upgraded in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OlderAgents {
    pub machines: Vec<NodeId>,
    pub version: AgentVersion,
    /// The version to upgrade them to.
    pub newest: AgentVersion,
    pub upgrade: Upgrade,
}

/// How a machine gets a newer agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Upgrade {
    /// It cannot read a release of today, and its released agent would take precedence over a package.
    PackageInPlaceOfRelease,
    Package,
    /// Its agent came by release, which takes precedence over a package.
    Release,
    /// A release of the agent is on its way to it.
    UnderWay,
}

impl OlderAgents {
    /// Whether they can share a fleet with this version.
    pub fn is_supported(&self) -> bool {
        self.version >= AgentVersion::PREVIOUS
    }

    pub fn title(&self, wording: &Wording) -> String {
        format!(
            "agent {} is older than {}, on {}",
            self.version,
            self.newest,
            wording.machines(&self.machines)
        )
    }

    pub fn remedy(&self) -> String {
        let newest = self.newest;
        match self.upgrade {
            Upgrade::PackageInPlaceOfRelease => {
                format!("take the component `{COMPONENT}` out of agent.toml, and {INSTALL}")
            }
            Upgrade::Package => INSTALL.to_owned(),
            Upgrade::Release => format!(
                "put the new `swell` into DIR, run `swell release build --component {COMPONENT} --release-version \
                 {newest} --tree DIR`, and sign and publish that"
            ),
            Upgrade::UnderWay => format!("a release is on its way: `swell rollout explain {COMPONENT}`"),
        }
    }

    /// Says it all in one line.
    pub fn describe(&self, wording: &Wording) -> String {
        format!("{}: {}", self.title(wording), self.remedy())
    }
}

/// Returns the newest version that a member is known to run, or the oldest supported one if that is newer.
pub fn newest(status: &Status) -> AgentVersion {
    status.members.iter().filter_map(|member| member.agent).fold(AgentVersion::PREVIOUS, AgentVersion::max)
}

/// Returns the machines whose agent is older than the newest in the fleet, the oldest first.
pub fn find(agent: &AgentStatus) -> Vec<OlderAgents> {
    older_than(newest(&agent.node), agent)
}

/// Returns the machines whose agent is older than `newest`, the oldest first.
pub fn older_than(newest: AgentVersion, agent: &AgentStatus) -> Vec<OlderAgents> {
    let too_old = BTreeSet::from_iter(agent.node.too_old_for(newest));
    let mut groups = BTreeMap::<_, Vec<NodeId>>::new();
    for member in agent.node.members.iter().filter(|member| too_old.contains(&member.enrolment.node)) {
        let Some(version) = member.agent else { continue };
        let upgrade = choose_upgrade(agent, member, version);
        groups.entry((version, upgrade)).or_default().push(member.enrolment.node);
    }
    let group = |((version, upgrade), machines)| OlderAgents { machines, version, newest, upgrade };
    groups.into_iter().map(group).collect()
}

fn choose_upgrade(agent: &AgentStatus, member: &MemberStatus, version: AgentVersion) -> Upgrade {
    let came_by_release = has_released_agent(agent, member);
    if version < AgentVersion::PREVIOUS {
        return if came_by_release { Upgrade::PackageInPlaceOfRelease } else { Upgrade::Package };
    }
    if awaits_release(&agent.node, member) {
        return Upgrade::UnderWay;
    }
    if came_by_release { Upgrade::Release } else { Upgrade::Package }
}

fn is_agent(component: &ComponentName) -> bool {
    component.as_str() == COMPONENT
}

fn has_released_agent(agent: &AgentStatus, member: &MemberStatus) -> bool {
    // After a rollback to the installed program, a package takes effect again.
    let is_released = |name: &ComponentName, version: &str| is_agent(name) && version != installed::VERSION;
    if let Some(report) = agent.health.report_of(&member.enrolment.node) {
        return report.components.iter().any(|own| is_released(&own.component, &own.version));
    }
    let mut releases =
        agent.node.rollouts.iter().filter(|release| is_released(&release.component, &release.version));
    releases.any(|release| member.installed.iter().any(|installed| installed.rollout == release.rollout))
}

/// Whether a release of the agent that is for this machine is rolling out, or is done without it so far.
fn awaits_release(status: &Status, member: &MemberStatus) -> bool {
    let mut releases = status.rollouts.iter().filter(|release| is_agent(&release.component));
    let is_rolling_out =
        releases.any(|release| release.ending.is_none() && release.select.selects(&member.enrolment));
    let mut behind = status.behind.iter().filter(|lacking| is_agent(&lacking.component));
    is_rolling_out || behind.any(|lacking| lacking.node == member.enrolment.node)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::BeaconInstalled;
    use groundswell_protocol::node::record::Ending;
    use groundswell_protocol::node::status::RolloutStatus;
    use groundswell_release::sample;

    use super::*;
    use crate::health::sample::{add_component, fleet};
    use crate::model::FleetModel;

    const UNSUPPORTED: AgentVersion = AgentVersion::new(0, 4, 0);

    fn fleet_with(version: AgentVersion) -> AgentStatus {
        let mut agent = fleet();
        agent.node.members[2].agent = Some(version);
        agent
    }

    fn upgrades(agent: &AgentStatus) -> Vec<Upgrade> {
        find(agent).iter().map(|older| older.upgrade).collect()
    }

    #[test]
    fn one_version_is_no_news_and_an_unknown_one_counts_as_current() {
        let mut agent = fleet();
        agent.node.members[1].agent = None;
        assert_eq!(find(&agent), []);
        for member in &mut agent.node.members {
            member.agent = Some(AgentVersion::PREVIOUS);
        }
        assert_eq!(find(&agent), []);
    }

    #[test]
    fn a_half_upgraded_fleet_is_named_and_needs_no_attention() {
        let agent = fleet_with(AgentVersion::PREVIOUS);
        let wording = Wording::of(&agent.node);
        let model = FleetModel::new(&agent, &[], &wording);
        assert!(model.attention.is_empty());
        let [older] = &model.awaiting_upgrade()[..] else { panic!("one group") };
        let title = format!("agent {} is older than {}, on m2", AgentVersion::PREVIOUS, AgentVersion::OWN);
        assert_eq!(older.describe(&wording), format!("{title}: {INSTALL}"));
    }

    #[test]
    fn an_agent_before_the_previous_needs_attention_and_a_package() {
        let mut agent = fleet_with(UNSUPPORTED);
        agent.node.rollouts.push(sample::rollout(COMPONENT, 2));
        let wording = Wording::of(&agent.node);
        let model = FleetModel::new(&agent, &[], &wording);
        let item = model.attention.iter().find(|item| item.title.contains("0.4.0")).unwrap();
        assert_eq!(item.suggestions(), [INSTALL]);
        assert_eq!(model.awaiting_upgrade(), []);

        add_component(&mut agent, COMPONENT);
        assert_eq!(upgrades(&agent), [Upgrade::PackageInPlaceOfRelease]);
    }

    #[test]
    fn an_agent_that_came_by_release_is_upgraded_by_release() {
        let mut agent = fleet_with(AgentVersion::PREVIOUS);
        add_component(&mut agent, COMPONENT);
        assert_eq!(upgrades(&agent), [Upgrade::Release]);

        let done = RolloutStatus { ending: Some(Ending::Done), ..sample::rollout(COMPONENT, 1) };
        agent.health.reports.clear();
        agent.node.members[2].installed = vec![BeaconInstalled { rollout: done.rollout, healthy: true }];
        agent.node.rollouts = vec![done];
        assert_eq!(upgrades(&agent), [Upgrade::Release], "its beacon says so too");

        agent.node.rollouts.push(sample::rollout(COMPONENT, 2));
        assert_eq!(upgrades(&agent), [Upgrade::UnderWay]);
    }
}
