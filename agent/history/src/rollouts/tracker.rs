//! Detects rollouts that started or ended since the previous node status.
//!
//! It compares states rather than counting events, so anything missed in a crash is found at the next start.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::rollouts::{RingApproval, RolloutRecord, Stopper};
use groundswell_explain::describe::gates::{describe_pin, pins_of, utc};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};

/// Tracks which rollouts are already recorded.
#[derive(Debug)]
pub struct HistoryTracker {
    /// The latest state of each rollout in progress.
    live: BTreeMap<RolloutId, RolloutRecord>,
    ended: BTreeSet<RolloutId>,
    /// The records of the done rollouts that the node tracks. A recall ends such a one a second time.
    done: BTreeMap<RolloutId, RolloutRecord>,
    /// Operators' keys behind a stop that was not recorded yet.
    operators: BTreeMap<RolloutId, Vec<PublicKey>>,
    /// The last comparison that found a rollout worse. The status may no longer have it when the rollout ends.
    worse: BTreeMap<RolloutId, String>,
    /// Approvals that were not recorded yet.
    approved: BTreeMap<RolloutId, Vec<PendingApproval>>,
    next_number: u64,
}

#[derive(Debug)]
struct PendingApproval {
    ring_index: u32,
    keys: Vec<PublicKey>,
    note: String,
}

impl HistoryTracker {
    /// Resumes from the last stored record of each rollout.
    pub fn new(recorded: Vec<RolloutRecord>) -> Self {
        let next_number = recorded.iter().map(|record| record.number).max().unwrap_or(0) + 1;
        let (ended, live): (Vec<_>, Vec<_>) =
            recorded.into_iter().partition(|record| record.ending.is_some());
        Self {
            live: live.into_iter().map(|record| (record.rollout, record)).collect(),
            ended: ended.iter().map(|record| record.rollout).collect(),
            done: ended.into_iter().filter(is_done).map(|record| (record.rollout, record)).collect(),
            operators: BTreeMap::new(),
            worse: BTreeMap::new(),
            approved: BTreeMap::new(),
            next_number,
        }
    }

    /// Takes another agent's records, the newest first. Returns those to write: ended ones that are new here.
    pub fn adopt(&mut self, mut records: Vec<RolloutRecord>) -> Vec<RolloutRecord> {
        records.retain(|record| {
            record.ending.is_some()
                && !self.live.contains_key(&record.rollout)
                && self.ended.insert(record.rollout)
        });
        records.reverse();
        for record in &mut records {
            record.number = self.next_number;
            self.next_number += 1;
            if is_done(record) {
                self.done.insert(record.rollout, record.clone());
            }
        }
        records.into_iter().map(RolloutRecord::without_values).collect()
    }

    /// Notes whose keys signed the command that stops a rollout.
    pub fn stopped_by(&mut self, rollout: RolloutId, keys: Vec<PublicKey>) {
        self.operators.insert(rollout, keys);
    }

    /// Notes who approved the ring at this position.
    pub fn approved(&mut self, rollout: RolloutId, ring: u32, keys: Vec<PublicKey>, note: String) {
        if !self.ended.contains(&rollout) {
            self.approved.entry(rollout).or_default().push(PendingApproval { ring_index: ring, keys, note });
        }
    }

    /// Notes the sentence of a comparison that found the release worse.
    pub fn found_worse(&mut self, rollout: RolloutId, what: String) {
        if !self.ended.contains(&rollout) {
            self.worse.insert(rollout, what);
        }
    }

    /// Returns the new records to write. Set `starting` at agent startup, when the times of rollouts new to this
    /// history are unknown.
    pub fn update(&mut self, status: &Status, unix_ms: u64, starting: bool) -> Vec<RolloutRecord> {
        let mut records = Vec::new();
        for rollout in &status.rollouts {
            if rollout.is_recalled
                && let Some(done) = self.done.remove(&rollout.rollout)
            {
                self.ended.remove(&rollout.rollout);
                self.live.insert(rollout.rollout, done);
            }
            if self.ended.contains(&rollout.rollout) {
                continue;
            }
            let before = self.live.get(&rollout.rollout);
            let is_new = before.is_none();
            let seen_at = if is_new && starting { None } else { Some(unix_ms) };

            let mut record = RolloutRecord::of(rollout);
            record.began_unix_ms = before.map_or(seen_at, |before| before.began_unix_ms);
            record.approvals = before.map(|before| before.approvals.clone()).unwrap_or_default();
            let approvals_before = record.approvals.len();
            self.add_pending_approvals(&mut record, rollout, unix_ms);

            if record.ending.is_some() {
                record.pins = describe_pins(status, rollout);
                record.ended_unix_ms = seen_at;
                records.push(record);
            } else {
                if is_new || record.approvals.len() > approvals_before {
                    records.push(record.clone());
                }
                self.live.insert(record.rollout, record);
            }
        }
        let tracked: BTreeSet<RolloutId> = status.rollouts.iter().map(|rollout| rollout.rollout).collect();
        records.extend(self.retired_records(status, &tracked, unix_ms));

        for record in &mut records {
            if record.ending.is_some() {
                self.close(record);
            }
            record.number = self.next_number;
            self.next_number += 1;
        }
        self.done.retain(|id, _| tracked.contains(id));
        records
    }

    /// Moves the rollout's pending approvals into its record, except those that it has already.
    fn add_pending_approvals(&mut self, record: &mut RolloutRecord, rollout: &RolloutStatus, unix_ms: u64) {
        let pending = self.approved.remove(&rollout.rollout).unwrap_or_default();
        for PendingApproval { ring_index, keys, note } in pending {
            let gates = &rollout.gates;
            let is_after_canary = gates.canary.as_ref().is_some_and(|canary| canary.approval == ring_index);
            let ring = match gates.rings.get(ring_index as usize) {
                Some(ring) => ring.plan.name.clone(),
                None if is_after_canary => {
                    gates.rings.last().map(|ring| ring.plan.name.clone()).unwrap_or_default()
                }
                None => continue,
            };
            let is_recorded = record.approvals.iter().any(|earlier| {
                earlier.ring == ring && earlier.is_after_canary == is_after_canary && earlier.keys == keys
            });
            if !is_recorded {
                record.approvals.push(RingApproval { ring, is_after_canary, keys, note, unix_ms });
            }
        }
    }

    /// Marks a rollout as ended, and adds to its last record who stopped it and what was found worse.
    fn close(&mut self, record: &mut RolloutRecord) {
        self.live.remove(&record.rollout);
        self.ended.insert(record.rollout);

        let keys = self.operators.remove(&record.rollout).unwrap_or_default();
        record.stopped_by.extend(keys.into_iter().map(Stopper::Operator));
        let worse = self.worse.remove(&record.rollout);
        if record.found_worse.is_empty() && record.ending == Some(Ending::Stopped) {
            record.found_worse.extend(worse);
        }
        if is_done(record) {
            self.done.insert(record.rollout, record.clone());
        }
    }

    /// Final records for rollouts that the node has retired, from their last known state.
    fn retired_records(
        &self,
        status: &Status,
        tracked: &BTreeSet<RolloutId>,
        unix_ms: u64,
    ) -> Vec<RolloutRecord> {
        let gone = self.live.values().filter(|record| !tracked.contains(&record.rollout));
        gone.map(|record| {
            let ending = status.ended.iter().find(|ended| ended.rollout == record.rollout);
            let ending = ending.map_or(Ending::Superseded, |ended| ended.ending);
            RolloutRecord { ending: Some(ending), ended_unix_ms: Some(unix_ms), ..record.clone() }
        })
        .collect()
    }
}

fn is_done(record: &RolloutRecord) -> bool {
    record.ending == Some(Ending::Done)
}

const PINS_MAX: usize = 8;

/// Describes the pins that apply to a rollout, for [`RolloutRecord::pins`].
fn describe_pins(status: &Status, rollout: &RolloutStatus) -> Vec<String> {
    let pins = pins_of(status, rollout).into_iter().take(PINS_MAX).map(|entry| &entry.pin);
    pins.map(|pin| {
        format!("{} until {}: {}", describe_pin(pin, PublicKey::short), utc(pin.until), pin.reason)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::{Failure, StopReason, VoteState};
    use groundswell_release::sample::{node, opened, rollout, status};

    use super::*;

    #[test]
    fn a_rollout_is_recorded_when_it_begins_and_when_it_ends_and_never_again() {
        let mut tracker = HistoryTracker::new(Vec::new());
        let begun = rollout("web", 1);
        let news = tracker.update(&status(vec![begun.clone()]), 1_000, false);
        assert_eq!(news.len(), 1);
        assert_eq!((news[0].began_unix_ms, news[0].ending), (Some(1_000), None));
        assert!(tracker.update(&status(vec![begun.clone()]), 2_000, false).is_empty());

        let failed = VoteState::Failed(Failure::Recovered);
        let mut stopped = opened(begun, 2, &[VoteState::Healthy, failed]);
        stopped.ending = Some(Ending::Stopped);
        stopped.ballots[3].stop = Some(StopReason::Evidence);
        tracker.stopped_by(stopped.rollout, vec![node(77)]);
        let news = tracker.update(&status(vec![stopped.clone()]), 3_000, false);
        assert_eq!(news.len(), 1);
        let record = &news[0];
        assert_eq!((record.began_unix_ms, record.ended_unix_ms), (Some(1_000), Some(3_000)));
        assert_eq!(record.stopped_by, [Stopper::Juror(node(3)), Stopper::Operator(node(77))]);
        assert_eq!((record.counts["healthy"], record.counts["failed"]), (1, 1));
        assert_eq!(record.number, 2);
        assert!(tracker.update(&status(vec![stopped]), 4_000, false).is_empty());
    }

    #[test]
    fn an_approval_is_recorded_once_and_outlasts_a_restart() {
        let mut web = rollout("web", 1);
        web.gates.rings = vec![groundswell_release::sample::ring("production", 0, 12)];
        let mut tracker = HistoryTracker::new(Vec::new());
        tracker.update(&status(vec![web.clone()]), 1_000, false);
        tracker.approved(web.rollout, 0, vec![node(77)], "change 7".to_owned());
        let mut tracker = HistoryTracker::new(tracker.update(&status(vec![web.clone()]), 2_000, false));
        tracker.approved(web.rollout, 0, vec![node(77)], "change 7".to_owned());
        web.ending = Some(Ending::Done);
        let approval = RingApproval {
            ring: "production".into(),
            is_after_canary: false,
            keys: vec![node(77)],
            note: "change 7".into(),
            unix_ms: 2_000,
        };
        assert_eq!(tracker.update(&status(vec![web]), 3_000, true)[0].approvals, [approval]);
    }

    #[test]
    fn a_stop_is_recorded_with_the_comparison_behind_it() {
        let mut tracker = HistoryTracker::new(Vec::new());
        let mut all = vec![rollout("web", 1), rollout("db", 1), rollout("api", 1)];
        for one in &mut all {
            tracker.found_worse(one.rollout, "cpu is higher".to_owned());
            one.ending = Some(Ending::Stopped);
        }
        all[1].measured = Some(groundswell_release::sample::summary(3, 9));
        all[2].ending = Some(Ending::Done);
        let news = tracker.update(&status(all), 1_000, false);
        assert_eq!(news[0].found_worse, ["cpu is higher"]);
        assert!(news[1].found_worse[0].contains("240:1"), "the status has newer numbers");
        assert!(news[2].found_worse.is_empty());
    }

    #[test]
    fn rollout_retired_between_updates_is_recorded_with_its_last_state() {
        let older = rollout("web", 1);
        let newer = rollout("web", 2);
        let mut tracker = HistoryTracker::new(Vec::new());
        tracker.update(&status(vec![older.clone(), newer.clone()]), 1_000, false);
        let mut done = newer;
        done.ending = Some(Ending::Done);
        let news = tracker.update(&status(vec![done]), 2_000, false);
        let endings: Vec<_> = news.iter().map(|record| (record.version.as_str(), record.ending)).collect();
        assert_eq!(endings, [("1.2.0", Some(Ending::Done)), ("1.1.0", Some(Ending::Superseded))]);
    }

    #[test]
    fn ending_missed_in_a_crash_is_recorded_at_the_next_start() {
        let mut first = HistoryTracker::new(Vec::new());
        let begun = first.update(&status(vec![rollout("web", 1)]), 1_000, false);
        let mut done = rollout("web", 1);
        done.ending = Some(Ending::Done);
        let mut second = HistoryTracker::new(begun);
        let news = second.update(&status(vec![done.clone()]), 9_000, true);
        assert_eq!((news[0].began_unix_ms, news[0].ended_unix_ms), (Some(1_000), Some(9_000)));
        assert_eq!(news[0].number, 2);

        let mut upgraded = HistoryTracker::new(Vec::new());
        let news = upgraded.update(&status(vec![done]), 9_000, true);
        assert_eq!((news[0].began_unix_ms, news[0].ended_unix_ms), (None, None), "nobody knows when");
    }

    #[test]
    fn a_recall_ends_a_done_rollout_once_more_also_after_a_restart() {
        let done = |sequence| RolloutStatus { ending: Some(Ending::Done), ..rollout("web", sequence) };
        let recalled = RolloutStatus { ending: Some(Ending::Stopped), is_recalled: true, ..done(2) };
        let mut running = HistoryTracker::new(Vec::new());
        let mut written = running.update(&status(vec![done(1)]), 1_000, false);
        written.extend(running.update(&status(vec![done(2)]), 2_000, false));

        for mut tracker in [running, HistoryTracker::new(written)] {
            // The release before is tracked again.
            let after = status(vec![done(1), recalled.clone()]);
            let [record] = &tracker.update(&after, 9_000, false)[..] else { panic!("one record") };
            assert_eq!((record.ending, record.is_recalled), (Some(Ending::Stopped), true));
            assert_eq!((record.began_unix_ms, record.ended_unix_ms), (Some(2_000), Some(9_000)));
            assert!(tracker.update(&after, 10_000, false).is_empty());
        }
    }
}
