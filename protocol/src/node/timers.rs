//! All timers of a node. Each is a stored time; the driver sees only the earliest, as [`Node::next_deadline`].
//! Constants are in [`crate::bounds`]; lower-case durations come from the release's plan.
//!
//! | timer | after | what happens |
//! |---|---|---|
//! | **Per node** | | |
//! | write retry | `PERSIST_RETRY` | Failed writes are issued again, in order. |
//! | beacon | beacon period to `BEACON_UNCHANGED` | The node signs and sends a beacon. |
//! | sync | `SYNC_EVERY_*` | The node syncs with a random member. |
//! | relay | the rate limit's window | A change that was held back is gossiped. |
//! | circle | `CIRCLE_EVERY` | Votes and beacons that have risen go to the partners. |
//! | offer | `OFFER_TIMEOUT` | The next peer that has offered a document is asked for it. |
//! | pull | `PULL_TIMEOUT` | The other peers that have offered a vote, beacon or ballot are asked for it. |
//! | restart | `START_RETRY` | A component that did not start is activated again. |
//! | eviction | `START_RETRY`, `SWITCH_TIMEOUT` | One that has failed, or was not answered, is repeated. |
//! | lease | `LEASE_*` | A lease is asked for again, given up on, or renewed. |
//! | roll call | `ROLL_*` | A grantor asks the next members whether they are there, or forgets a call. |
//! | placement | `HEARTBEAT_*` and others | Seats are renewed, expire and are filled; an exclusive replica stops. |
//! | check-in | the line's interval, or sooner | A device checks in. |
//! | news, sightings | `NEWS_PAUSE`, `SHARE_SIGHTINGS_EVERY` | A hub tells linked devices, and other members. |
//! | rest | up to `PASS_PAUSE_MAX` | With many rollouts, a pass that was put off runs. |
//! | **Per rollout** | | |
//! | review | beacon period, or sooner | Votes are recounted, and a juror checks the next four timers. |
//! | inquiry | up to `INQUIRY_PAUSE_MAX` | A juror asks another about nodes that it has not heard from. |
//! | proposal | `PROPOSE_EVERY` | The leader repeats its proposal. |
//! | leader | `FRESH_PERIODS`, `LEADER_TIMEOUT` | A juror votes to replace a silent or stalled leader. |
//! | hold | `hold_s` | A juror votes to stop a rollout that makes no progress. |
//! | ballot | `BALLOT_PATIENCE` | A juror of a large fleet gossips a ballot that the leader has not spread. |
//! | late ballots | `LATE_BALLOTS_WAIT` | The leader offers the ballots that came after the quorum. |
//! | presence | `PRESENCE_WAIT`, or later | A member of a large fleet says that it is there. |
//! | publisher | doubling, to `SOURCE_PAUSE_MAX` | The publisher tells a few jurors that it has the files. |
//! | **Per install, one at a time** | | |
//! | staging retry | `STAGE_RETRY`, doubling | Fetching or building is tried again. |
//! | no holder | `NO_HOLDER_TIMEOUT` | The fetch falls back to the linked peers. |
//! | sources | `SOURCE_*` | Without a full mesh, a fetch that gets nothing names other sources. |
//! | freshen | `FRESHEN_EVERY` | Jurors are asked for news again; without a full mesh only until `FRESHEN_TIMEOUT`. |
//! | freshen pause | `FRESHEN_PAUSE` | Asking resumes after that timeout. |
//! | announce | `ANNOUNCE_EVERY` | The `Trying` vote is sent again, until `ANNOUNCE_TIMEOUT`. |
//! | switch | `SWITCH_TIMEOUT` | An unanswered activation fails; an unanswered revert is repeated. |
//! | trial | `trial_s` | A healthy release passes; without a verdict it gets one extension, then fails. |
//! | bake | `bake_s` | The node votes that it has baked. |
//! | revert turn | share of `revert_spread_s` | A healthy node reverts a stopped release. |
//! | revert retry | `REVERT_RETRY` | A failed revert is repeated. |
//! | reprobe | `REPROBE` | With no verdict on the old version, the failure counts as doubtful. |
//! | next attempt | `DOUBT_BACKOFF` | A doubtful failure gets another trial. |
//! | retry | doubling, to `RETRY_PAUSE*` | A done release that failed here gets another trial. |
//! | **Passive: never wake the node** | | |
//! | freeze check | `BEACON_IDLE` | The node warns if it has heard from too few electors. |
//! | retire | `RETIRE_AFTER` | A rollout that later ones have displaced is dropped. |
//! | watch | the plan's `watch` | A machine stops judging a done release, and jurors no longer recall it. |
//! | linger | `LIVE_LINGER` | A finished rollout stops keeping beacons and syncs fast. |
//! | sync timeout | `SYNC_TIMEOUT` | An unfinished sync is dropped when the next one begins. |

use super::{Node, Outbox};
use crate::time::Time;

impl Node {
    /// The earliest timer that wakes the node.
    pub(super) fn earliest_timer(&self) -> Option<Time> {
        let mut due = Time(u64::MAX);
        let mut at = |time: Option<Time>| due = time.map_or(due, |time| time.min(due));
        at(self.writes.deadline());
        at(self.beacons.deadline());
        at(self.syncs.deadline());
        at(self.relays.deadline());
        at(self.circle.deadline());
        at(self.offers.deadline());
        at(self.pulls.deadline());
        at(self.leasing.deadline);
        at(self.roll.deadline());
        at(self.handover.deadline());
        at(self.signer.others_awaited_until);
        at(self.devices_deadline());
        at(self.placing.active.as_ref().and_then(|active| active.deadline));
        for component in self.components.values() {
            at(component.restart_at);
            at(component.replica_step.evicts_at());
        }
        for rollout in self.rollouts.iter() {
            at((!rollout.ended()).then_some(rollout.review_at));
            at(rollout.openings.deadline());
            at(rollout.present_at);
            at(rollout.publishers.deadline());
            at(rollout.install.deadline);
        }
        Some(due).filter(|due| *due < Time(u64::MAX))
    }

    pub(super) fn reschedule(&mut self, now: Time) {
        let passive = self.freeze.next_check().min(self.next_retirement(now));
        self.schedule.set_deadlines(self.earliest_timer(), passive);
    }

    /// One pass over everything that may be due. Its order fixes the order of effects.
    pub(super) fn run_due_work(&mut self, now: Time, out: &mut impl Outbox) {
        self.writes.retry(now, out);
        self.persist_unsaved(out);
        self.restart_if_due(now, out);
        self.repeat_evictions_if_due(now, out);
        self.recover(now, out);
        self.refresh(now, out);
        self.collect_garbage(now, out);
        for position in self.rollouts.positions() {
            self.review_if_due(position, now, out);
        }
        self.place_if_due(now, out);
        self.hand_over_if_due(now, out);
        for position in self.rollouts.positions() {
            self.installer(position, now, out).advance();
        }
        self.lease_if_due(now, out);
        self.call_roll_if_due(now, out);
        self.heartbeat_if_due(now, out);
        self.vote_to_recall(now, out);
        self.vote_to_stop_parts(out);
        self.beacon_if_due(now, out);
        self.say_present_if_due(now, out);
        self.watch_for_freeze(now, out);
        self.sync_if_due(now, out);
        self.relay_if_due(now, out);
        self.circulate_if_due(now, out);
        self.spread_ballots_if_due(now, out);
        self.repeat_pulls_if_due(now, out);
        self.exchange_offers_if_due(now, out);
        self.tell_keepers_if_due(now, out);
        self.serve_devices_if_due(now, out);
        self.check_in_if_due(now, out);
    }
}
