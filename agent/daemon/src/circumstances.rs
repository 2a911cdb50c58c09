//! Finds out what happens on other machines while an upgraded one is unwell, so that it is not blamed for that (L14).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join, join_all};
use groundswell_api::calls::{Caller as _, request};
use groundswell_api::components::ComponentState;
use groundswell_api::jury::JurorViews;
use groundswell_api::reports::{MachineReport, TroubleKind, Troubles};
use groundswell_components::jobs::Circumstances;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus};
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::timeout;

use crate::peers::Peers;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const TURNS_ASKED_MAX: usize = 32;
const CONTROLS_ASKED_MAX: usize = 8;

/// `component` is the one that is unwell here, if it is a component.
pub(crate) async fn find(
    peers: &Peers,
    mut status: Status,
    component: Option<&ComponentName>,
) -> Circumstances {
    let os = ComponentName::os();
    let upgrades = status.rollouts.iter().filter(|rollout| rollout.component == os);
    let newest = upgrades.max_by_key(|rollout| rollout.order).map(|rollout| rollout.rollout);
    let is_current = |rollout: &RolloutStatus| {
        rollout.component == os && (rollout.ending.is_none() || Some(rollout.rollout) == newest)
    };
    JurorViews::default().complete(peers, &mut status, is_current).await;

    let mut turns = BTreeSet::new();
    let mut upgraded = BTreeSet::from([status.node]);
    for vote in
        status.rollouts.iter().filter(|rollout| is_current(rollout)).flat_map(|rollout| &rollout.votes)
    {
        if matches!(vote.state, Some(VoteState::Trying | VoteState::Healthy | VoteState::Failed(_))) {
            upgraded.insert(vote.node);
        }
        if vote.state == Some(VoteState::Trying) && vote.node != status.node {
            turns.insert(vote.node);
        }
    }

    let controls = component.map(|name| choose_controls(&status, name, &upgraded)).unwrap_or_default();
    let (of_turns, of_controls) = join(
        join_all(turns.iter().take(TURNS_ASKED_MAX).map(|node| ask(peers, *node))),
        join_all(controls.iter().map(|node| ask(peers, *node))),
    )
    .await;

    let mut down = BTreeSet::new();
    for (node, answer) in turns.iter().zip(of_turns) {
        if answer.is_none_or(|(report, _)| is_out_of_service(&report)) {
            down.insert(*node);
        }
    }
    let ages = of_controls.iter().flatten().filter_map(|(_, troubles)| age_of_trouble(troubles, component?));
    Circumstances { turns, down, troubled_without_upgrade: ages.min() }
}

async fn ask(peers: &Peers, node: NodeId) -> Option<(MachineReport, Troubles)> {
    timeout(ANSWER_WITHIN, peers.ask(node, &request::Report)).await.ok()?.ok()
}

/// The switch to an upgrade lasts until the machine is back in service.
fn is_out_of_service(report: &MachineReport) -> bool {
    report.component(&ComponentName::os()).is_none_or(|os| os.state != ComponentState::Installed)
}

/// Returns machines of this one's environment that lack the upgrade, and are likely to run the component.
fn choose_controls(status: &Status, component: &ComponentName, upgraded: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let Some(own) = status.members.iter().find(|member| member.enrolment.node == status.node) else {
        return Vec::new();
    };
    let releases = Vec::from_iter(status.rollouts.iter().filter(|rollout| rollout.component == *component));
    let is_control = |member: &&MemberStatus| {
        let enrolment = &member.enrolment;
        let is_alike = enrolment.ring == own.enrolment.ring && !enrolment.is_device();
        is_alike
            && !upgraded.contains(&enrolment.node)
            && releases.iter().any(|release| release.select.selects(enrolment))
    };
    let is_known_to_run_it = |member: &MemberStatus| {
        member.installed.iter().any(|own| releases.iter().any(|release| release.rollout == own.rollout))
    };
    let mut controls = Vec::from_iter(status.members.iter().filter(is_control));
    controls.sort_by_key(|member| !is_known_to_run_it(member));
    controls.iter().take(CONTROLS_ASKED_MAX).map(|member| member.enrolment.node).collect()
}

/// Both times are by the other machine's clock.
fn age_of_trouble(troubles: &Troubles, component: &ComponentName) -> Option<Duration> {
    let trouble = troubles.all.iter().find(|trouble| {
        trouble.kind == TroubleKind::Unhealthy && trouble.component.as_ref() == Some(component)
    })?;
    Some(Duration::from_millis(troubles.unix_ms.saturating_sub(trouble.since_unix_ms)))
}
