//! One round of looks at grantors, and whether their answers show every run that may have started.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::CHANGES_MAX;
use super::{CLOCKS_AGREE_WITHIN_S, Grantors, Obstacle, Past, Run, View};
use crate::committee::majority;
use crate::identity::NodeId;
use crate::lease::duty::ANSWER_TIMEOUT;
use crate::mutations::swappable;
use crate::time::{Time, UnixSeconds};

/// How many grantors a glance asks.
const GLANCED_AT: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Glance,
    All,
}

pub(super) struct Survey {
    pub(super) id: u64,
    pub(super) reach: Reach,
    pub(super) grantors: Grantors,
    pub(super) past: Past,
    ends_at: Time,
    earlier: Vec<Grantors>,
    asked: BTreeSet<NodeId>,
    pending: BTreeSet<NodeId>,
    /// Those that have answered under the same census.
    heard: BTreeSet<NodeId>,
    /// Those of them whose clock agrees.
    punctual: BTreeSet<NodeId>,
    leased: Vec<Run>,
    /// Whether each grantor wants this machine to report.
    appointments: BTreeMap<NodeId, bool>,
}

impl Survey {
    pub(super) fn new(id: u64, now: Time, reach: Reach, grantors: Grantors, past: Past) -> Self {
        Self {
            id,
            reach,
            grantors,
            past,
            ends_at: now + ANSWER_TIMEOUT,
            earlier: Vec::new(),
            asked: BTreeSet::new(),
            pending: BTreeSet::new(),
            heard: BTreeSet::new(),
            punctual: BTreeSet::new(),
            leased: Vec::new(),
            appointments: BTreeMap::new(),
        }
    }

    pub(super) fn add_earlier(&mut self, grantors: Grantors) {
        swappable!(add_earlier_grantors());
        if !self.earlier.contains(&grantors) {
            self.earlier.push(grantors);
        }
    }

    /// Returns the grantors that have yet to be asked, and counts them as asked. An answer can name more.
    pub(super) fn take_unasked(&mut self, is_member: &dyn Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut wanted = self.grantors.members.clone();
        match self.reach {
            Reach::Glance => wanted.truncate(GLANCED_AT),
            Reach::All => wanted.extend(self.unsettled().flat_map(|earlier| &earlier.members)),
        }
        wanted.retain(|node| is_member(node) && self.asked.insert(*node));
        self.pending.extend(&wanted);
        wanted
    }

    pub(super) fn count(&mut self, now: Time, clock: UnixSeconds, grantor: NodeId, view: Option<View>) {
        if now >= self.ends_at || !self.pending.remove(&grantor) {
            return;
        }
        let Some(view) = view else { return };
        self.past.merge(view.past);
        self.leased.extend(view.running);
        self.appointments.insert(grantor, view.is_reporter);
        if view.census != self.grantors.census {
            return;
        }
        self.heard.insert(grantor);
        if view.clock.abs_diff(clock) <= CLOCKS_AGREE_WITHIN_S {
            self.punctual.insert(grantor);
        }
        for earlier in view.earlier.into_iter().take(CHANGES_MAX) {
            self.add_earlier(earlier);
        }
    }

    pub(super) fn is_over(&self, now: Time) -> bool {
        self.pending.is_empty() || now >= self.ends_at
    }

    pub(super) fn running(&self) -> Option<&Run> {
        self.leased.iter().filter(|run| !self.past.has_outcome_of(run)).max_by_key(|run| run.number)
    }

    /// The first grantor that has answered decides. Without any this machine reports, since twice is better than never.
    pub(super) fn is_reporter(&self) -> bool {
        self.appointments.values().next().copied().unwrap_or(true)
    }

    /// Returns why these answers let no run start.
    pub(super) fn obstacle(&self, is_member: &dyn Fn(&NodeId) -> bool) -> Option<Obstacle> {
        if let Some(run) = self.running() {
            return Some(Obstacle::StillRuns(run.holder.node));
        }
        let needed = majority(self.grantors.members.len());
        if self.past.census > self.grantors.census || count_among(&self.grantors, &self.heard) < needed {
            return Some(Obstacle::NoMajority);
        }
        for earlier in self.unsettled() {
            // Retired machines never answer. Waiting for them would end the schedule for good.
            let remaining = earlier.members.iter().filter(|node| is_member(node)).count();
            if count_among(earlier, &self.heard) < majority(earlier.members.len()).min(remaining) {
                return Some(Obstacle::NoMajority);
            }
        }
        if count_among(&self.grantors, &self.punctual) < needed {
            return Some(Obstacle::ClocksDiffer);
        }
        None
    }

    /// Returns the earlier grantors from which no machine is known to have taken over.
    fn unsettled(&self) -> impl Iterator<Item = &Grantors> {
        self.earlier.iter().filter(|earlier| earlier.census >= self.past.census)
    }
}

fn count_among(grantors: &Grantors, nodes: &BTreeSet<NodeId>) -> usize {
    grantors.members.iter().filter(|node| nodes.contains(*node)).count()
}
