//! The time that windows and pins go by: this machine's wall clock, unless most electors say that it is wrong.

use super::Node;
use super::event::Event;
use super::outbox::Outbox;
use super::status::gates::ClockStatus;
use crate::bounds::{CLOCK_READING_KEPT, CLOCK_TOLERANCE_S, CLOCKS_COMPARED_WITHIN, JURY_MAX};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::small_map::SmallMap;
use crate::time::{Time, UnixSeconds};

#[derive(Clone, Copy, Debug)]
struct Reading {
    seconds: UnixSeconds,
    at: Time,
}

impl Reading {
    fn at(self, now: Time) -> UnixSeconds {
        self.seconds.saturating_add(now.since(self.at).0 / 1000)
    }
}

#[derive(Debug, Default)]
pub(super) struct Clocks {
    own: Option<Reading>,
    /// From beacons; at most `JURY_MAX`.
    others: SmallMap<NodeId, Reading>,
    /// Seconds to add to the own clock; 0 within the tolerance.
    correction: i64,
    /// On a device, from its hub. It overrules the own clock, which may have no battery.
    told: Option<Reading>,
}

fn ahead(one: UnixSeconds, of: UnixSeconds) -> i64 {
    one.checked_signed_diff(of).unwrap_or(if one > of { i64::MAX } else { -i64::MAX })
}

fn is_tolerable(seconds: i64) -> bool {
    seconds.unsigned_abs() <= CLOCK_TOLERANCE_S
}

impl Clocks {
    /// The last reading, advanced by the monotonic clock.
    pub(super) fn own(&self, now: Time) -> Option<UnixSeconds> {
        self.own.map(|reading| reading.at(now))
    }

    pub(super) fn corrected(&self, now: Time) -> Option<UnixSeconds> {
        self.own(now).map(|own| own.saturating_add_signed(self.correction()))
    }

    fn correction(&self) -> i64 {
        swappable!(correction());
        self.correction
    }

    /// Of an even number, the middle one that is nearer to the own clock: it takes a majority to overrule that.
    fn median(&self, now: Time, counts: impl Fn(&NodeId) -> bool) -> Option<i64> {
        let own = self.own(now)?;
        let newest = self.others.values().map(|reading| reading.at).max()?;
        let is_recent = |at: Time| newest < at + CLOCKS_COMPARED_WITHIN && now < at + CLOCK_READING_KEPT;
        let recent = self.others.iter().filter(|(node, reading)| is_recent(reading.at) && counts(node));
        let mut all: Vec<i64> = recent.map(|(_, reading)| ahead(reading.at(now), own)).chain([0]).collect();
        all.sort_unstable();
        Some(0.clamp(all[(all.len() - 1) / 2], all[all.len() / 2]))
    }
}

impl Node {
    pub(super) fn handle_wall_clock(&mut self, now: Time, seconds: UnixSeconds, out: &mut impl Outbox) {
        // The clock was set, or the device has slept while the monotonic one stood still.
        if self.clocks.own(now).is_some_and(|before| !is_tolerable(ahead(seconds, before))) {
            self.clocks.told = None;
            self.check_in_anyway(now);
            self.beacons.note_clock_change(now);
            self.schedule.mark_timers_changed();
        }
        self.clocks.own = Some(Reading { seconds, at: now });
        self.compare_clocks(now, out);
    }

    pub(super) fn record_clock(
        &mut self,
        now: Time,
        node: NodeId,
        seconds: UnixSeconds,
        out: &mut impl Outbox,
    ) {
        let electors = &self.members.electors;
        let others = &mut self.clocks.others;
        let is_elector = |node: &NodeId| electors.binary_search(node).is_ok();
        others.insert(node, Reading { seconds, at: now });
        if others.len() > JURY_MAX {
            let least = others.iter().min_by_key(|(node, reading)| (is_elector(node), reading.at));
            least.map(|(node, _)| *node).and_then(|node| others.remove(&node));
        }
        let agrees = self.clocks.own(now).is_some_and(|own| is_tolerable(ahead(seconds, own)));
        if !agrees || self.clocks.correction != 0 {
            self.compare_clocks(now, out);
        }
    }

    pub(super) fn adopt_clock(&mut self, now: Time, seconds: UnixSeconds, out: &mut impl Outbox) {
        self.clocks.told = Some(Reading { seconds, at: now });
        self.compare_clocks(now, out);
    }

    fn compare_clocks(&mut self, now: Time, out: &mut impl Outbox) {
        let median = self.clocks.median(now, |node| self.members.electors.binary_search(node).is_ok());
        let told = self.clocks.told.zip(self.clocks.own(now)).map(|(told, own)| ahead(told.at(now), own));
        let correction = told.or(median).filter(|seconds| !is_tolerable(*seconds)).unwrap_or(0);
        let before = std::mem::replace(&mut self.clocks.correction, correction);
        if (before == 0) != (correction == 0) {
            self.schedule.mark_changed();
            out.report(Event::Clock { ahead_s: correction.saturating_neg() });
        }
    }

    pub(super) fn clock_status(&self, now: Time) -> ClockStatus {
        let Some(time) = self.clocks.corrected(now) else { return ClockStatus::default() };
        let recent =
            self.clocks.others.iter().filter(|(_, reading)| now < reading.at + CLOCKS_COMPARED_WITHIN);
        let all = self.clocks.own.iter().map(|own| (&self.me, own)).chain(recent);
        let wrong = all.map(|(node, reading)| (*node, ahead(reading.at(now), time)));
        ClockStatus { now: Some(time), wrong: wrong.filter(|(_, seconds)| !is_tolerable(*seconds)).collect() }
    }
}
