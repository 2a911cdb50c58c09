//! Machines that lack a done release, in words.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{BehindStatus, Status};
use groundswell_release::audiences;
use groundswell_units::formatting::span;

/// Returns words to follow the machine's name, as in "lacks web 2.0: it is pinned".
pub fn cause(behind: &BehindStatus) -> String {
    let BehindStatus { component, version, note, .. } = behind;
    let words = if note.is_empty() { String::new() } else { format!(" ({note})") };
    let why = match behind.reason {
        BehindReason::UnderWay => "it is on the way there".to_owned(),
        BehindReason::Failed => format!("its trial failed{words}"),
        BehindReason::Blocked => format!("it cannot take it{words}"),
        BehindReason::Pinned => "it is pinned".to_owned(),
        BehindReason::Window => "it waits for the plan's next window".to_owned(),
        BehindReason::Waiting => format!("it waits for {note}"),
        BehindReason::Silent => "it is not heard from".to_owned(),
        BehindReason::AgentTooOld => "its agent is too old".to_owned(),
        BehindReason::Unknown => "`swell status` on that machine says why".to_owned(),
    };
    format!("lacks {component} {version}: {why}")
}

/// Returns the [`cause`], and what comes next.
pub fn describe(behind: &BehindStatus) -> String {
    if behind.reason != BehindReason::Failed {
        return cause(behind);
    }
    let when = behind.retry_in_ms.map_or_else(|| "later".to_owned(), |ms| format!("in {}", span(ms)));
    let cause = cause(behind);
    let component = &behind.component;
    format!(
        "{cause}; it is tried again {when}, or at once by `swell component start {component}` on that machine"
    )
}

/// Whether every machine that a done release is for is still fetching it, as after the only one was reinstalled. Its
/// files may then be nowhere in the fleet.
pub fn is_everybody_fetching(status: &Status, rollout: RolloutId) -> bool {
    let Some(release) = status.rollouts.iter().find(|release| release.rollout == rollout) else {
        return false;
    };
    let lags =
        status.behind.iter().filter(|lag| lag.rollout == rollout && lag.reason == BehindReason::UnderWay);
    let fetching: BTreeSet<NodeId> = lags.map(|lag| lag.node).collect();
    !fetching.is_empty()
        && audiences::members(status, &release.select).all(|member| fetching.contains(&member.node))
}

pub fn by_machine(status: &Status) -> BTreeMap<NodeId, Vec<&BehindStatus>> {
    let mut machines = BTreeMap::<_, Vec<_>>::new();
    for behind in &status.behind {
        machines.entry(behind.node).or_default().push(behind);
    }
    machines
}

/// Lists who is behind: this machine first, then those that will not catch up by themselves.
pub fn by_urgency(status: &Status) -> Vec<&BehindStatus> {
    let mut sorted: Vec<_> = status.behind.iter().collect();
    sorted.sort_by_key(|behind| {
        let is_stuck = matches!(behind.reason, BehindReason::Failed | BehindReason::Blocked);
        (behind.node != status.node, !is_stuck)
    });
    sorted
}
