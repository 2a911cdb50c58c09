//! Liveness checks, run once a second: L2, L3, L4 and L6.
//!
//! Deadlines count from the last change to a machine or link, because progress is not guaranteed while faults come and
//! go.

use groundswell_protocol::bounds::{
    ANNOUNCE_EVERY, ANNOUNCE_TIMEOUT, FRESH_PERIODS, FRESHEN_EVERY, PATIENCE, PATIENCE_MAX, REPROBE,
    REVERT_RETRY, SILENCE, STAGE_RETRY_MAX, SWITCH_TIMEOUT, SYNC_TIMEOUT,
};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::plan::Plan;

use super::release::{Known, places};
use super::{Property, Referees};
use crate::world::queue::Moment;

/// Allowance for frames and commits in flight.
const SLACK: Span = Span::seconds(10);

/// The state of the world that the liveness checks need.
pub struct Sight<'a> {
    pub now: Moment,
    /// When a machine or a link last changed.
    pub calm_since: Moment,
    /// Whether each machine is running.
    pub on: &'a [bool],
    /// Whether facts can travel from one machine to another, directly or relayed.
    pub linked: &'a dyn Fn(u32, u32) -> bool,
    /// Whether facts may travel despite different frame versions: a replaying liar bridges the two.
    pub overheard: &'a dyn Fn(u32, u32) -> bool,
    /// Whether a request from one machine to the other is answered.
    pub meet: &'a dyn Fn(u32, u32) -> bool,
    /// Multiplies deadlines, because facts spread more slowly without gossip.
    pub patience: u64,
}

impl Sight<'_> {
    fn waits(&self, since: Moment) -> Span {
        Span(self.now.milliseconds_since(since.max(self.calm_since)))
    }

    fn is_on(&self, place: u32) -> bool {
        self.on.get(place as usize).copied().unwrap_or(false)
    }

    fn reaches(&self, one: u32, other: u32) -> bool {
        self.is_on(other) && (one == other || (self.linked)(one, other) && (self.linked)(other, one))
    }

    fn meets(&self, one: u32, other: u32) -> bool {
        self.reaches(one, other) && (self.meet)(one, other)
    }
}

/// The longest a node may stay in a stage while nothing around it changes; `None` means no limit.
pub fn stage_bound(stage: Stage, plan: &Plan) -> Option<Span> {
    let seconds = |s: u32| Span::seconds(u64::from(s));
    let bound = match stage {
        // The driver gives up a fetch by itself, and the next recipe is tried.
        Stage::Fetching | Stage::Staging => STAGE_RETRY_MAX.times(2),
        Stage::Freshening => Span(SYNC_TIMEOUT.0 * 6 + FRESHEN_EVERY.0),
        Stage::Announcing => Span(ANNOUNCE_TIMEOUT.0 + ANNOUNCE_EVERY.0),
        Stage::Activating => SWITCH_TIMEOUT,
        Stage::Trial => seconds(plan.trial_s).times(2),
        Stage::Reverting => Span(SWITCH_TIMEOUT.0 + REVERT_RETRY.0),
        Stage::Reprobing => REPROBE.times(2),
        Stage::NotMine
        | Stage::Known
        | Stage::Staged
        | Stage::Healthy
        | Stage::Failed
        | Stage::Reverted
        | Stage::Confirmed
        | Stage::Skipped
        | Stage::Stuck => return None,
    };
    Some(Span(bound.0 + SLACK.0))
}

/// How long a juror may wait for a proposal, allowing `fruitless` further terms to time out.
fn leader_bound(known: &Known, fruitless: usize) -> Span {
    let plan = &known.plan;
    let patience = (0..=fruitless.min(8)).map(|term| (PATIENCE.0 << term).min(PATIENCE_MAX.0));
    // A restarted leader starts its silence and bake timers again.
    let counts_again = SILENCE.0 + Span::seconds(u64::from(plan.trial_s) + u64::from(plan.bake_s)).0;
    let silent = known.juror_period.times(FRESH_PERIODS + 1).0;
    Span(patience.sum::<u64>() + counts_again + silent + SLACK.0)
}

impl Referees {
    /// Whether the machine's last reported stage is `Trial`.
    pub fn is_on_trial(&self, place: u32, rollout: RolloutId) -> bool {
        matches!(self.moving.get(&(place, rollout)), Some((Stage::Trial, _)))
    }

    pub fn look(&mut self, sight: &Sight<'_>) {
        self.look_at_stages(sight);
        let mut breaches = Vec::new();
        for known in self.releases.values_mut() {
            let jurors: Vec<u32> = places(&self.nodes, &known.jury).into_iter().collect();
            let honest = |place: &u32| !self.liars.contains(place);
            for juror in jurors.iter().filter(|place| sight.is_on(**place) && honest(place)) {
                let Some(part) = self.parts.get(&(*juror, known.rollout)) else { continue };
                if !part.met || part.gone || part.stopped || part.done {
                    continue;
                }
                // No need to count beyond the quorum.
                let there = jurors.iter().filter(|other| sight.reaches(*juror, **other));
                let there = there.take(known.quorum).count();
                // Jurors may disagree on whether a node failed or was lost. Opening needs a quorum that does not hold.
                let holds = |o: &u32| {
                    self.parts.get(&(*o, known.rollout)).is_some_and(|part| part.hold.0 == Hold::Failures)
                };
                let willing = |o: &&u32| honest(o) && !known.stop_sayers.contains(o) && !holds(o);
                let truthful = || jurors.iter().filter(|o| sight.reaches(*juror, **o) && willing(o)).count();
                let (hold, since) = part.hold;
                if there < known.quorum {
                    let overheard =
                        jurors.iter().filter(|o| sight.is_on(**o) && (sight.overheard)(*juror, **o));
                    if overheard.count() < known.quorum {
                        breaches.extend(unsaid(known, sight, *juror, hold, part.since, there));
                    }
                } else if hold == Hold::WaitingForLeader {
                    let truthful = truthful();
                    if truthful < known.quorum {
                        continue;
                    }
                    let fruitless = jurors.len() - truthful;
                    let bound = leader_bound(known, fruitless).times(sight.patience);
                    if sight.waits(since) > bound {
                        let what = format!("no leader has proposed for {} s", sight.waits(since).0 / 1000);
                        breaches.push((Property::L2, Some(*juror), what));
                    }
                }
            }
            let of_release = |part: &RolloutId| *part == known.rollout;
            let ended =
                || self.parts.iter().any(|((_, r), part)| of_release(r) && (part.stopped || part.done));
            let able: Vec<u32> = jurors.iter().copied().filter(|p| sight.is_on(*p) && honest(p)).collect();
            let counts = |node: &groundswell_protocol::identity::NodeId| {
                let place = self.nodes.binary_search(node).ok().and_then(|p| u32::try_from(p).ok());
                // A liar may retract its vote or send it to only some jurors.
                place.is_some_and(|place| {
                    honest(&place)
                        && sight.is_on(place)
                        && able.iter().all(|juror| sight.reaches(*juror, place))
                })
            };
            // Nodes ignore a release with too few signatures, so votes on it stop nothing.
            let can = known.signed && able.len() >= known.stoppers;
            if !can || !known.must_stop(counts) || ended() {
                known.evidence_since = None;
            } else {
                let since = *known.evidence_since.get_or_insert(sight.now);
                let bound = Span::seconds(60).times(sight.patience);
                if sight.waits(since) > bound {
                    let what = "the rollout continues despite enough failures to stop it".to_owned();
                    breaches.push((Property::L3, None, what));
                }
            }
        }
        for (property, place, what) in breaches {
            self.breach_once(sight.now, property, place, what);
        }
    }

    fn look_at_stages(&mut self, sight: &Sight<'_>) {
        let mut late = Vec::new();
        for ((place, rollout), (stage, since)) in &self.moving {
            let Some(known) = self.releases.get(rollout) else { continue };
            let Some(bound) = stage_bound(*stage, &known.plan) else { continue };
            if sight.is_on(*place) && sight.waits(*since) > bound.times(sight.patience) {
                late.push((*place, *rollout, *stage, sight.waits(*since)));
            }
        }
        for (place, rollout, stage, waits) in late {
            self.moving.remove(&(place, rollout));
            // Waiting for unreachable jurors is a hold, which L6 covers.
            let waits_for_jurors = stage == Stage::Freshening;
            let known = &self.releases[&rollout];
            let jurors = places(&self.nodes, &known.jury);
            let others = jurors.iter().filter(|o| **o != place && sight.meets(place, **o)).count();
            if !waits_for_jurors || others >= known.confirmers() {
                let what = format!("has been {stage:?} for {} s", waits.0 / 1000);
                self.breach_once(sight.now, Property::L4, Some(place), what);
            }
        }
    }
}

/// L6: a juror that has long been without a quorum must report that, or another specific hold reason.
fn unsaid(
    known: &Known,
    sight: &Sight<'_>,
    juror: u32,
    hold: Hold,
    since: Moment,
    there: usize,
) -> Option<(Property, Option<u32>, String)> {
    let bound = Span(known.juror_period.times(FRESH_PERIODS + 2).0 + SLACK.0 * 2);
    let unsaid = matches!(hold, Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader);
    (unsaid && sight.waits(since) > bound).then(|| {
        let what = format!(
            "reaches {there} of {} jurors, needs {}, but reports {hold:?}",
            known.jury.len(),
            known.quorum
        );
        (Property::L6, Some(juror), what)
    })
}
