//! Tells when an approval, a pin, a window or a budget keeps releases from ever ending.
//!
//! Such a reason excuses a fleet that does not settle, so it must cover every release and every machine that is behind.
//! It rests on the scenario, never on what a core says that it waits for.

use std::ops::Range;

use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;

use super::World;
use super::settled::active;
use crate::checkers::impossible::Impossible;
use crate::fleet::Release;
use crate::time::Moment;

impl World {
    /// The first reason, if every outstanding release has one or waits for a release that has.
    pub(super) fn closed_gates(&self) -> Option<Impossible> {
        let is_outstanding = |one: &&Release| self.outstanding().any(|other| other.rollout == one.rollout);
        let reason = |release| {
            self.with_awaited(release)
                .into_iter()
                .filter(is_outstanding)
                .find_map(|one| self.closed_gate(one))
        };
        self.outstanding().map(reason).collect::<Option<Vec<_>>>()?.into_iter().next()
    }

    /// The release, then those that it may wait for, also through others.
    fn with_awaited<'a>(&'a self, release: &'a Release) -> Vec<&'a Release> {
        let mut all = vec![release];
        while let Some(next) = self.releases.iter().find(|other| {
            all.iter().all(|one| one.rollout != other.rollout)
                && all.iter().any(|one| one.may_wait_for(other))
        }) {
            all.push(next);
        }
        all
    }

    fn closed_gate(&self, release: &Release) -> Option<Impossible> {
        self.narrator.publisher(release.rollout)?;
        match self.ending_of(release) {
            None if self.is_lost(release) => {
                Some(Impossible::NobodyHolds { version: release.spec.version.clone(), piece: None })
            }
            None => self.gate_before_ending(release),
            Some(Ending::Done) => {
                let behind = self.unsettled(release);
                let knows = |node: &u32| self.endings.contains_key(&(*node, release.rollout));
                behind.iter().all(knows).then(|| self.gate_of_all(release, behind))?
            }
            Some(Ending::Stopped) if release.rollout == self.goal().rollout => self.gate_of_resumed(),
            Some(_) => None,
        }
    }

    /// A release that resumes when the goal's is stopped keeps its machines for as long as it waits itself.
    fn gate_of_resumed(&self) -> Option<Impossible> {
        let goal = self.goal();
        let resumed = self.superseded_in_progress()?;
        let is_kept = |node: &u32| {
            self.endings.contains_key(&(*node, goal.rollout))
                && active(&self.machines[*node as usize], resumed) == Some(resumed.tree)
        };
        if !self.unsettled(goal).iter().all(is_kept) {
            return None;
        }
        self.closed_gate(resumed)
    }

    /// Whether only machines that are gone, or send nothing, ever knew it.
    fn is_lost(&self, release: &Release) -> bool {
        let mut others = self.machines.iter().filter(|machine| self.is_heard(machine.index));
        others.all(|machine| {
            machine.is_on()
                && machine.progress(release.rollout).is_none()
                && !self.endings.contains_key(&(machine.index, release.rollout))
        })
    }

    fn gate_before_ending(&self, release: &Release) -> Option<Impossible> {
        let roster = &release.roster;
        let version = release.spec.version.clone();
        let open = self.opened.get(&release.rollout).copied().unwrap_or(0).min(roster.count());
        let machines = |ranks: Range<u32>| {
            let all = ranks.filter_map(|rank| self.fleet.index_of(roster.members[rank as usize]));
            all.filter(|node| self.is_heard(*node) && !self.is_liar(*node))
        };
        let lacks = |node: &u32| active(&self.machines[*node as usize], release) != Some(release.tree);
        let should_begin = |node: &u32| {
            let machine = &self.machines[*node as usize];
            let stage = machine.progress(release.rollout).map(|progress| progress.stage);
            lacks(node) && stage != Some(Stage::Failed) && !self.stays_behind(machine, release)
        };
        let ring = roster.ring_ranks(roster.current_ring(open));
        // Each machine that waits is replaced only after `hold`, so a ring may not be open by the limit.
        let is_over = self.now >= Moment::seconds(self.scenario.limit_seconds);
        let end = if is_over && open > 0 { open } else { ring.end };
        let behind: Vec<u32> = machines(0..end).filter(should_begin).collect();
        if let Some(ring) = self.checkers.unapproved_ring(release.rollout)
            && (open == 0 || behind.is_empty())
        {
            return Some(Impossible::NotApproved { version, ring });
        }
        if !behind.is_empty() {
            let yielding = self.count_yielding(release, &behind, self.room_in_wave(release, ring));
            return self.gate_of_all(release, behind[yielding..].to_vec());
        }
        // Jurors hear its beacons and wait for it for a day, but its requests reach nobody.
        let mut members =
            roster.members[..open as usize].iter().filter_map(|node| self.fleet.index_of(*node));
        if let Some(machine) = members.find(|node| self.withholds(*node) && lacks(node))
            && !release.plan.unavailable.is_empty()
            && open == roster.count()
        {
            return Some(Impossible::NoLease { machine, needed: roster.quorum.quorum as usize });
        }
        // Jurors cannot tell a liar from the others, so they also wait for one that has no place in the budget.
        let open_members =
            roster.members[..open as usize].iter().filter_map(|node| self.fleet.index_of(*node));
        let mut liars = open_members.filter(|node| self.is_heard(*node) && should_begin(node));
        if is_over && let Some(gate) = liars.find_map(|node| self.gate_of(release, node)) {
            return Some(gate);
        }
        // Single machines are left behind, unless no other of their ring runs the release.
        let is_pinned = |node: u32| self.lasting_pins(release).any(|pin| self.is_under(pin, node));
        let is_kept = |ranks: Range<u32>| {
            let mut with_liars =
                ranks.clone().filter_map(|rank| self.fleet.index_of(roster.members[rank as usize]));
            machines(ranks).all(|node| lacks(&node) && !should_begin(&node)) && with_liars.any(is_pinned)
        };
        let next = roster.ring_ranks(roster.ring_at(open));
        if is_kept(ring) || is_kept(next.clone()) {
            return Some(Impossible::Pinned { version });
        }
        // A ring does not open while none of its machines could begin.
        let mut waiting = machines(next).filter(should_begin).peekable();
        (waiting.peek().is_some() && waiting.all(|node| self.stays_closed(release, node)))
            .then_some(Impossible::WindowClosed { version })
    }

    /// How many more machines may begin at once: what is left of the ladder's step, while a quorum stays off trial.
    fn room_in_wave(&self, release: &Release, ring: Range<u32>) -> usize {
        let roster = &release.roster;
        let targets = release.plan.targets(ring.end - ring.start);
        let machines = ring.filter_map(|rank| self.fleet.index_of(roster.members[rank as usize]));
        let runs_it = |node: &u32| active(&self.machines[*node as usize], release) == Some(release.tree);
        let switched = machines.filter(runs_it).count();
        let target = targets.iter().map(|target| *target as usize).find(|target| *target > switched);
        let left_of_step = target.map_or(0, |target| target - switched);
        let spare_jurors = roster.quorum.jurors.saturating_sub(roster.quorum.quorum) as usize;
        left_of_step.min(spare_jurors).max(1)
    }

    /// How many of the first of these wait because later ones, which go first but have no place, fill the wave's room.
    fn count_yielding(&self, release: &Release, by_rank: &[u32], room: usize) -> usize {
        let has_no_place = |index: &usize| {
            matches!(self.gate_of(release, by_rank[*index]), Some(Impossible::NoPlace { .. }))
        };
        (0..by_rank.len()).rev().filter(has_no_place).nth(room - 1).unwrap_or(0)
    }

    /// The first machine's reason, if each has one.
    fn gate_of_all(&self, release: &Release, nodes: Vec<u32>) -> Option<Impossible> {
        let reasons: Option<Vec<_>> = nodes.into_iter().map(|node| self.gate_of(release, node)).collect();
        reasons?.into_iter().next()
    }

    /// Why this machine can never begin its trial.
    fn gate_of(&self, release: &Release, machine: u32) -> Option<Impossible> {
        let version = release.spec.version.clone();
        if self.stays_closed(release, machine) {
            return Some(Impossible::WindowClosed { version });
        }
        let is_first_install = self.ending_of(release) == Some(Ending::Done)
            && active(&self.machines[machine as usize], release).is_none();
        if release.plan.unavailable.is_empty() || is_first_install {
            return None;
        }
        let ring = std::slice::from_ref(&self.fleet.labels[machine as usize].ring);
        let own_voters = self.fleet.committee(Committee::BudgetGrantors, ring);
        let votes = |node: &u32| {
            if self.fleet.has_own_voters() {
                return own_voters.contains(&self.fleet.nodes[*node as usize]);
            }
            self.fleet.labels[*node as usize].elector
        };
        let electors = || (0..self.scenario.nodes).filter(votes);
        let grantors = electors().count().min(JURY_MAX);
        let needed = (grantors + grantors.saturating_sub(1) / 3 + 1).div_ceil(2);
        // Requests for a lease are not passed on.
        let answers = |other: &u32| {
            self.is_heard(*other) && (*other == machine || self.links.connected(machine, *other))
        };
        if electors().take(grantors).filter(answers).count() < needed {
            return Some(Impossible::NoLease { machine, needed });
        }
        // An idle fleet syncs so rarely that, without gossip, some member always seems to be down.
        if !self.scenario.gossip && self.ending_of(release) == Some(Ending::Done) {
            return Some(Impossible::NoPlace { version });
        }
        let gone = (0..self.scenario.nodes).filter(|node| !self.is_heard(*node));
        self.checkers.fills_budget(release.rollout, machine, &gone).then_some(Impossible::NoPlace { version })
    }

    fn stays_closed(&self, release: &Release, node: u32) -> bool {
        let opens = release.schedule.next_opening(self.wall_time(), &self.fleet.labels[node as usize].zone);
        !release.schedule.is_empty()
            && !self.scenario.calendar.skip_waits
            && opens.is_none_or(|opens| opens > self.wall_start + self.scenario.limit_seconds)
    }

    /// Neither gone nor cut off for good. It may lie, but not by sending nothing.
    fn is_heard(&self, node: u32) -> bool {
        !self.machines[node as usize].awaits_power_on
            && !self.withholds(node)
            && self.healthy_subset.as_ref().is_none_or(|subset| subset.contains(&node))
    }
}

impl Release {
    /// Whether `other` is a part of its bundle, is required by it, or supersedes it.
    fn may_wait_for(&self, other: &Self) -> bool {
        let component = &other.spec.component;
        self.is_bundled_with(other)
            || self.spec.requires.as_ref().is_some_and(|required| required.component == *component)
            || self.spec.component == *component && self.order < other.order
    }
}
