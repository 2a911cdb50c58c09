//! A juror's count of a ring's devices, and whether there is room for another.
//!
//! A device that is off costs nothing until it has begun. From then on it holds a place until it is good, or is replaced.
//! Silence never stops a rollout, but only so many silent devices are replaced.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::bounds::{GOOD_PER_SILENT_DEVICE, SILENCE};
use crate::facts::{Failure, SkipReason, Vote, VoteState};
use crate::time::{Span, Time};
use crate::trust::plan::Plan;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// It has taken its announcement back.
    None,
    Announced,
    /// It has checked in from the new version.
    Runs,
    Bakes,
    Good,
    Bad,
    Doubt,
    Skipped,
    Blocked,
}

#[derive(Clone, Copy, Debug)]
struct Device {
    progress: Progress,
    since: Time,
    /// This juror has consented to its announcement.
    has_place: bool,
    has_left: bool,
}

/// The devices of a rollout that have voted, by rank.
#[derive(Debug, Default)]
pub struct DeviceView {
    devices: BTreeMap<u32, Device>,
    /// When the last of them got further.
    pub(crate) changed_at: Time,
}

/// The devices of one ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceTally {
    /// The ring's position in the plan.
    pub ring: u32,
    pub first_rank: u32,
    pub devices: u32,
    /// Their ranks are open.
    pub is_open: bool,
    /// The current wave ends with so many good ones.
    pub wave: u32,
    /// So many may begin on an operator's word.
    pub promoted: u32,
    /// Have baked, and said so.
    pub good: u32,
    /// On trial or baking, and not overdue.
    pub trying: u32,
    /// Have shut down or gone to sleep in their trial or bake, and said so.
    pub left: u32,
    /// Have checked in from the new version, and are overdue since.
    pub silent: u32,
    /// Were about to switch, and have not been heard from since.
    pub missing: u32,
    pub bad: u32,
    pub doubt: u32,
    pub skipped: u32,
    /// Cannot fetch or build it for now: for want of space, say, or of a budget.
    pub blocked: u32,
    /// So many bad, doubtful and missing ones hold the rollout.
    pub hold_at: u32,
    /// So many bad ones stop it, unless it is done.
    pub stop_at: u32,
}

fn progress(vote: &Vote) -> Progress {
    match vote.effective_state() {
        // Until its next trial begins, its failure stands.
        VoteState::Staged | VoteState::Skip(_) if vote.attempt > 1 => Progress::Doubt,
        VoteState::Staged => Progress::None,
        VoteState::Skip(SkipReason::NoSpace) => Progress::Blocked,
        VoteState::Skip(_) => Progress::Skipped,
        VoteState::Trying if vote.is_announcement() => Progress::Announced,
        VoteState::Trying => Progress::Runs,
        VoteState::Healthy if vote.is_baked() => Progress::Good,
        VoteState::Healthy => Progress::Bakes,
        VoteState::Failed(Failure::Recovered) => Progress::Bad,
        VoteState::Failed(Failure::Unknown | Failure::Doubt) => Progress::Doubt,
    }
}

impl DeviceView {
    pub fn record_vote(&mut self, rank: u32, vote: &Vote, now: Time) {
        let progress = progress(vote);
        let before = self.devices.get(&rank);
        if before.is_none_or(|before| before.progress != progress) {
            // A retry has had its place.
            let device = Device { progress, since: now, has_place: vote.attempt > 1, has_left: false };
            self.devices.insert(rank, device);
            self.changed_at = now;
        }
    }

    pub fn give_place(&mut self, rank: u32) {
        self.devices.entry(rank).and_modify(|device| device.has_place = true);
    }

    pub fn has_place(&self, rank: u32) -> bool {
        self.devices.get(&rank).is_some_and(|device| device.has_place)
    }

    /// The time that a device was off is neither trial nor bake.
    pub fn record_sighting(&mut self, rank: u32, is_leaving: bool, now: Time) {
        if let Some(device) = self.devices.get_mut(&rank)
            && std::mem::replace(&mut device.has_left, is_leaving)
        {
            device.since = now;
        }
    }

    /// Whether it has begun, or never will.
    pub fn has_answered(&self, rank: u32) -> bool {
        self.devices
            .get(&rank)
            .is_some_and(|one| !matches!(one.progress, Progress::None | Progress::Announced))
    }

    /// Times count from the start of the agent.
    pub fn restart(&mut self, now: Time) {
        self.devices.values_mut().for_each(|device| device.since = now);
        self.changed_at = now;
    }

    pub fn len(&self) -> usize {
        self.devices.len()
    }

    pub fn is_empty(&self) -> bool {
        self.devices.is_empty()
    }

    /// A juror counts only the announcements that it has consented to. Others cannot know which those are.
    pub fn tally(&self, ranks: Range<u32>, plan: &Plan, is_juror: bool, now: Time) -> DeviceTally {
        let mut tally = DeviceTally {
            first_rank: ranks.start,
            devices: ranks.end - ranks.start,
            ..DeviceTally::default()
        };
        let trial = plan.trial_time().0;
        let bake = plan.bake_time().0;
        for device in self.devices.range(ranks).map(|(_, device)| device) {
            let is_after = |limit: u64| now >= device.since + Span(limit) + SILENCE;
            *match device.progress {
                Progress::None => continue,
                Progress::Announced if is_juror && !device.has_place => continue,
                Progress::Good => &mut tally.good,
                Progress::Bad => &mut tally.bad,
                Progress::Doubt => &mut tally.doubt,
                Progress::Skipped => &mut tally.skipped,
                Progress::Blocked => &mut tally.blocked,
                _ if device.has_left => &mut tally.left,
                Progress::Announced if is_after(trial) => &mut tally.missing,
                Progress::Runs if is_after(2 * trial + bake) => &mut tally.silent,
                Progress::Bakes if is_after(bake) => &mut tally.silent,
                Progress::Announced | Progress::Runs | Progress::Bakes => &mut tally.trying,
            } += 1;
        }
        let band = |permille: u16| {
            let share = (u64::from(tally.begun()) * u64::from(permille)).div_ceil(1000);
            u32::try_from(share)
                .unwrap_or(u32::MAX)
                .max(2)
                .min((tally.devices - tally.skipped - tally.blocked).max(1))
        };
        let hold_at = band(plan.hold_permille);
        let stop_at = band(plan.stop_permille);
        tally.hold_at = hold_at;
        tally.stop_at = stop_at;
        // As among members, a first canary that fails is enough.
        if tally.good == 0 {
            tally.stop_at = 1;
        }
        let mut targets = plan.targets(tally.devices).into_iter();
        tally.wave = targets.find(|target| *target > tally.good).unwrap_or(tally.devices);
        tally
    }
}

impl DeviceTally {
    pub fn begun(&self) -> u32 {
        self.good + self.trying + self.left + self.silent + self.failures()
    }

    pub fn failures(&self) -> u32 {
        self.bad + self.doubt + self.missing
    }

    /// A release that shuts devices down, or cuts them off after a while, must not get one after the other.
    fn replaced(&self) -> u32 {
        self.failures()
            + self.left.min(self.good.max(1))
            + self.silent.min((self.good / GOOD_PER_SILENT_DEVICE).max(1))
    }

    pub fn is_last_wave(&self) -> bool {
        self.wave.max(self.promoted) >= self.devices
    }

    fn is_failing(&self) -> bool {
        self.failures() >= self.hold_at || self.bad >= self.stop_at
    }

    /// Whether one more device may begin.
    pub fn has_room(&self) -> bool {
        let is_promoted = self.begun() < self.promoted || self.promoted >= self.devices;
        let fits = self.wave >= self.devices || self.begun() < self.wave + self.replaced();
        self.is_open && (is_promoted || fits && !self.is_failing())
    }

    /// Nothing happens until devices that have begun come back, or an operator decides.
    pub fn is_held(&self) -> bool {
        self.is_open && !self.has_room() && (self.is_failing() || self.trying == 0)
    }

    /// Whether none is left that could still begin, or give a verdict.
    pub fn is_through(&self) -> bool {
        self.good + self.bad + self.skipped + self.blocked == self.devices
    }
}
