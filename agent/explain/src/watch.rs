//! What the watch over a done release has found: nothing yet, an alarm, a machine that has gone back, or a recall.

use groundswell_api::output::{pointing_to_logs, without_output};
use groundswell_protocol::facts::{Failure, VoteState, WatchState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus, Status, VoteStatus};
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::Pin;
use groundswell_release::joining::admitted::Admitted;
use groundswell_units::formatting::{count, roughly, truncated_list};

use crate::describe::gates::pins_in_force;
use crate::describe::release_name;
use crate::members::member;
use crate::{NODES_SHOWN, Wording, unpin_command};

/// The [`summary`] of a watch that has found nothing.
pub const UNDER_WATCH: &str = "under watch";
/// Follows the name of a recalled release, and "was".
pub const RECALLED: &str = "rolled back after it was done";

/// What one machine has found under watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The release is clearly worse, and the machine keeps it.
    Alarm,
    /// The machine has gone back, and does not know yet whether the release was the cause.
    Comparing,
    SecondTrial,
    /// The machine blames the release, and keeps the version before.
    StaysBack,
}

impl Finding {
    pub fn of(vote: &VoteStatus) -> Option<Self> {
        match (vote.trial?.watch, vote.state?) {
            (WatchState::Alarm, _) => Some(Self::Alarm),
            (WatchState::WentBack, VoteState::Failed(Failure::Recovered)) => Some(Self::StaysBack),
            (WatchState::WentBack, VoteState::Failed(_)) => Some(Self::Comparing),
            (WatchState::WentBack, VoteState::Staged | VoteState::Trying) => Some(Self::SecondTrial),
            _ => None,
        }
    }

    /// Otherwise the cause may be an outage, and the machine is finding that out.
    pub fn needs_operator(self) -> bool {
        matches!(self, Self::Alarm | Self::StaysBack)
    }
}

/// Returns nothing once the watch is over, as it is with the next release.
pub fn findings(rollout: &RolloutStatus) -> impl Iterator<Item = (&VoteStatus, Finding)> {
    let votes = if rollout.watch.is_some() { &rollout.votes[..] } else { &[] };
    votes.iter().filter_map(|vote| Some((vote, Finding::of(vote)?)))
}

/// Returns the machines on which a done release has failed, and that wait for an operator.
pub fn failed_on(rollout: &RolloutStatus) -> Vec<NodeId> {
    findings(rollout).filter(|(_, finding)| finding.needs_operator()).map(|(vote, _)| vote.node).collect()
}

/// Whether the machine has gone back, and does not know yet whether the release was the cause.
pub(crate) fn is_comparing(rollout: &RolloutStatus, node: &NodeId) -> bool {
    findings(rollout).any(|(vote, finding)| vote.node == *node && finding == Finding::Comparing)
}

/// Returns the longest that a machine goes on judging the release, in seconds, if any does.
pub fn seconds_left(rollout: &RolloutStatus) -> Option<u64> {
    let left_ms = rollout.watch?.left_ms;
    (left_ms > 0 && count_watching(rollout) > 0).then(|| left_ms.div_ceil(1000))
}

fn count_watching(rollout: &RolloutStatus) -> u64 {
    let reports = rollout.votes.iter().filter_map(|vote| vote.trial);
    reports.map(|report| u64::from(report.watch == WatchState::On)).sum()
}

/// Says in a few words how the watch stands, while there is one.
pub fn summary(rollout: &RolloutStatus, names: &Admitted) -> Option<String> {
    let list = |nodes: &[NodeId]| {
        truncated_list(&nodes.iter().map(|node| names.describe(node)).collect::<Vec<_>>(), NODES_SHOWN)
    };
    let failed = failed_on(rollout);
    if !failed.is_empty() {
        return Some(format!("has failed since on {}", list(&failed)));
    }
    let in_doubt: Vec<NodeId> = findings(rollout).map(|(vote, _)| vote.node).collect();
    if !in_doubt.is_empty() {
        return Some(format!("is being compared with the version before on {}", list(&in_doubt)));
    }
    seconds_left(rollout).map(|_| UNDER_WATCH.to_owned())
}

/// Returns a sentence for the watch, and one for each of the first machines that have found something.
pub fn sentences(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> Vec<String> {
    let mut sentences = Vec::new();
    if let Some(left) = seconds_left(rollout) {
        sentences.push(format!(
            "It is under watch on {} until it has served enough requests, for at most {} more; {}.",
            count(count_watching(rollout), "machine"),
            roughly(left),
            consequence(rollout)
        ));
    }
    for (vote, finding) in findings(rollout).take(NODES_SHOWN) {
        let what = describe_finding(status, rollout, vote, finding);
        sentences.push(format!("On {}: {what}.", wording.machine(&vote.node)));
    }
    let more = findings(rollout).skip(NODES_SHOWN).count() as u64;
    if more > 0 {
        sentences.push(format!("The votes name {} that found it worse.", count(more, "further machine")));
    }
    sentences
}

/// Says what follows if the watch finds the release worse.
pub fn consequence(rollout: &RolloutStatus) -> &'static str {
    if rollout.watch.is_some_and(|watch| watch.rolls_back) {
        "if it is clearly worse, it is rolled back"
    } else {
        "if it is clearly worse, that raises an alarm"
    }
}

fn describe_finding(status: &Status, rollout: &RolloutStatus, vote: &VoteStatus, finding: Finding) -> String {
    let note = without_output(&pointing_to_logs(&vote.note));
    let note = note.trim_end_matches('.');
    let name = release_name(rollout);
    match finding {
        Finding::Alarm => {
            format!("{note}; it was not rolled back, since {}", why_kept(status, rollout, &vote.node))
        }
        Finding::Comparing => format!(
            "the machine has gone back from {name} by itself ({note}), and is checking whether the version before does better"
        ),
        Finding::SecondTrial => {
            format!("the machine had gone back from {name}, and is making a second trial")
        }
        Finding::StaysBack => format!(
            "that machine has gone back by itself: {note}; the version before does better, so only \
             `swell component start` tries it again"
        ),
    }
}

/// The machine does not say why, so this goes by what the status shows.
fn why_kept(status: &Status, rollout: &RolloutStatus, node: &NodeId) -> String {
    if let Some(other) = requiring(status, rollout) {
        return format!("{} requires it", release_name(other));
    }
    let why = if rollout.migrates {
        "it has run a migration"
    } else if rollout.kind == ComponentKind::SecurityPatch {
        "it is a security patch"
    } else if rollout.gates.lane == Lane::Critical {
        "it is a critical release"
    } else if !has_release_before(status, rollout) {
        "there is no version before it"
    } else if !rollout.watch.is_some_and(|watch| watch.rolls_back) {
        "its plan, its hooks, its bundle, a move of its data or a later change of keys does not allow that"
    } else if member(status, node).is_some_and(|member| pin_on(status, rollout, member).is_some()) {
        "the machine is pinned"
    } else {
        "the machine lacks the version before, has no trial left, or has had a restore or a caller's update since"
    };
    why.to_owned()
}

/// Returns a release outside its bundle that cannot do with the one before.
fn requiring<'a>(status: &'a Status, rollout: &RolloutStatus) -> Option<&'a RolloutStatus> {
    status.rollouts.iter().find(|other| {
        let is_in_bundle = rollout.gates.bundle.iter().any(|part| part.rollout == Some(other.rollout));
        let requires_it = other.requires.iter().any(|required| {
            required.component == rollout.component && required.min_sequence >= rollout.order.sequence
        });
        let is_beside = other.select.shares_ring_with(&rollout.select);
        requires_it && is_beside && !is_in_bundle && other.ending != Some(Ending::Stopped)
    })
}

/// Whether `swell rollback` may have a version to go to. A retired release does not say whom it was for.
pub fn has_release_before(status: &Status, rollout: &RolloutStatus) -> bool {
    let tracked = status.rollouts.iter().filter(|other| other.select.overlaps(&rollout.select));
    let tracked = tracked.map(|other| (&other.component, other.order, other.ending));
    let retired = status.ended.iter().map(|other| (&other.component, other.order, Some(other.ending)));
    tracked.chain(retired).any(|(component, order, ending)| {
        *component == rollout.component && order < rollout.order && ending == Some(Ending::Done)
    })
}

fn pin_on<'a>(status: &'a Status, rollout: &RolloutStatus, member: &MemberStatus) -> Option<&'a Pin> {
    let machine = &member.enrolment;
    pins_in_force(status).into_iter().map(|signed| &signed.pin).find(|pin| {
        pin.component.as_ref().is_none_or(|pinned| *pinned == rollout.component)
            && pin.machines.include(&machine.node, &machine.ring)
    })
}

/// Returns the release of a component that is under watch on a machine.
pub(crate) fn watched_on<'a>(
    status: &'a Status,
    component: &ComponentName,
    node: &NodeId,
) -> Option<&'a RolloutStatus> {
    status.rollouts.iter().find(|rollout| {
        rollout.watch.is_some()
            && rollout.component == *component
            && rollout.votes.iter().any(|vote| vote.node == *node)
    })
}

/// Returns the votes that have caused a recall.
pub(crate) fn blames(votes: &[VoteStatus]) -> impl Iterator<Item = &VoteStatus> {
    votes.iter().filter(|vote| vote.state == Some(VoteState::Failed(Failure::Recovered)))
}

/// Says which machines a pin keeps on a recalled release, and what lets them follow.
pub fn kept_by_pins(status: &Status, rollout: &RolloutStatus, wording: &Wording) -> Option<String> {
    if !rollout.is_recalled {
        return None;
    }
    let mut machines = Vec::new();
    let mut commands = Vec::new();
    for member in &status.members {
        if member.installed.iter().any(|installed| installed.rollout == rollout.rollout)
            && let Some(pin) = pin_on(status, rollout, member)
        {
            machines.push(member.enrolment.node);
            commands.push(unpin_command(pin, wording));
        }
    }
    commands.sort();
    commands.dedup();
    (!machines.is_empty()).then(|| {
        let commands = truncated_list(&commands, NODES_SHOWN);
        format!("a pin keeps it on {}, until you run {commands}", wording.machines(&machines))
    })
}

/// What the agent's own machine has found. It reports that as its trouble, since in a large fleet only jurors get votes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnFinding {
    pub component: ComponentName,
    pub finding: Finding,
    pub why: String,
}

pub fn own_findings(status: &Status) -> Vec<OwnFinding> {
    let mut own = Vec::new();
    for rollout in &status.rollouts {
        if let Some((vote, finding)) = findings(rollout).find(|(vote, _)| vote.node == status.node) {
            let why = describe_finding(status, rollout, vote, finding);
            own.push(OwnFinding { component: rollout.component.clone(), finding, why });
        }
    }
    own
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::BeaconInstalled;
    use groundswell_protocol::trust::pin::Machines;
    use groundswell_release::sample;

    use super::*;
    use crate::explain_with;
    use crate::health::sample::{report_watch, watched};

    const BLAMED: VoteState = VoteState::Failed(Failure::Recovered);

    fn with_release_before(rollout: RolloutStatus) -> Status {
        let before = RolloutStatus { ending: Some(Ending::Done), ..sample::rollout("web", 1) };
        sample::status(vec![rollout, before])
    }

    fn explanation(status: &Status) -> String {
        explain_with(status, &status.rollouts[0], &Wording::sample())
    }

    #[test]
    fn a_quiet_watch_is_one_sentence_until_every_machine_has_ended_it() {
        let mut status = with_release_before(watched());
        let text = explanation(&status);
        assert!(
            text.contains("under watch on 12 machines") && text.contains("Nothing is left to do"),
            "{text}"
        );
        for rank in 0..12 {
            report_watch(&mut status.rollouts[0], rank, VoteState::Healthy, WatchState::Over);
        }
        assert_eq!(summary(&status.rollouts[0], &Admitted::default()), None);
    }

    #[test]
    fn an_alarm_says_why_the_release_stays_and_names_only_a_remedy_that_exists() {
        let mut web = RolloutStatus { migrates: true, ..watched() };
        report_watch(&mut web, 3, VoteState::Healthy, WatchState::Alarm);
        let text = explanation(&with_release_before(web.clone()));
        assert!(text.contains(
            "On 03030303: 9 of 9 requests failed; it was not rolled back, since it has run a migration."
        ));
        assert!(text.contains("`swell rollback web`") && !text.contains("Nothing is left"), "{text}");

        let first = explanation(&sample::status(vec![RolloutStatus { migrates: false, ..web }]));
        assert!(
            first.contains("there is no version before it") && !first.contains("swell rollback"),
            "{first}"
        );
    }

    #[test]
    fn a_machine_that_went_back_needs_an_operator_only_once_it_blames_the_release() {
        for (state, needs_operator) in
            [(VoteState::Failed(Failure::Doubt), false), (VoteState::Trying, false), (BLAMED, true)]
        {
            let mut web = watched();
            report_watch(&mut web, 3, state, WatchState::WentBack);
            assert_eq!(findings(&web).count(), 1);
            assert_eq!(failed_on(&web).len(), usize::from(needs_operator));
        }
    }

    #[test]
    fn a_machine_reports_its_own_finding_until_the_next_release() {
        let mut status = with_release_before(watched());
        status.node = sample::node(3);
        report_watch(&mut status.rollouts[0], 4, VoteState::Healthy, WatchState::Alarm);
        assert_eq!(own_findings(&status), []);
        report_watch(&mut status.rollouts[0], 3, VoteState::Healthy, WatchState::Alarm);
        assert_eq!(own_findings(&status)[0].finding, Finding::Alarm);
        status.rollouts[0].watch = None;
        assert_eq!(own_findings(&status), []);
    }

    #[test]
    fn a_recall_names_the_machines_that_blame_it_and_those_that_a_pin_keeps() {
        let mut web =
            RolloutStatus { ending: Some(Ending::Stopped), is_recalled: true, watch: None, ..watched() };
        report_watch(&mut web, 3, BLAMED, WatchState::WentBack);
        let mut status = with_release_before(web);
        let pinned = status.members[5].enrolment.node;
        status.members[5].installed =
            vec![BeaconInstalled { rollout: status.rollouts[0].rollout, healthy: true }];
        status.pins = vec![sample::pin(0, Machines::One(pinned))];
        let text = explanation(&status);
        for part in ["was rolled back after it was done", "03030303 (9 of 9 requests failed)", "`swell unpin"]
        {
            assert!(text.contains(part), "no {part:?} in\n{text}");
        }
    }
}
