//! Collects the [status of gates](crate::node::status::gates).

use std::collections::{BTreeMap, BTreeSet};

use crate::facts::{Key, Statement};
use crate::identity::NodeId;
use crate::lease::budget::book::Absent;
use crate::node::event::Stage;
use crate::node::rollout::Rollout;
use crate::node::status::gates::{
    CanaryStatus, FullBudget, Gates, PartStatus, PinStatus, RingState, RingStatus, Wait, WindowStatus,
};
use crate::node::{Node, SignedBy};
use crate::time::{Time, UnixSeconds};
use crate::trust::command::CommandKind;
use crate::trust::pin::{Machines, Pin};
use crate::trust::plan::Rung;
use crate::trust::rings::{CheckResult, Ring};
use crate::trust::unavailable::machines;

const NAMED_MAX: usize = 16;

impl Node {
    /// Ended ones too: [`Pin::place`] needs them.
    pub(super) fn pin_statuses(&self, now: Time) -> Vec<PinStatus> {
        let status = |pin: &Pin| {
            let in_force = self.is_in_force(pin, now);
            let signers = self.pin_signers.get(&pin.register).filter(|_| in_force);
            let fact = self.registers.get(&Key::Pin(pin.register));
            let signed_by =
                signers.zip(fact).map(|(cell, fact)| cell.get_or_init(|| self.signers(fact)).clone());
            PinStatus { pin: pin.clone(), in_force, signed_by: signed_by.unwrap_or_default() }
        };
        self.pins.values().map(status).collect()
    }

    pub(super) fn gates(&self, rollout: &Rollout, now: Time) -> Gates {
        let manifest = &rollout.manifest;
        let plan = &rollout.manifest.plan;
        let time = self.clocks.corrected(now);
        let has_windows = !plan.schedule.windows.is_empty() || !plan.schedule.blackout.is_empty();
        let ignores_windows = has_windows && self.ignores_windows(manifest);
        let shows_windows = !plan.schedule.is_empty() && !ignores_windows && !rollout.ended();
        // A machine takes no part of a bundle without the earlier ones.
        let blocks = |pin: &Pin| {
            pin.blocks(&manifest.component, manifest.order)
                || rollout.other_parts().0.iter().any(|part| pin.blocks(&part.component, part.order))
        };
        let pins = self.pins.values().filter(|pin| {
            !rollout.is_stopped() && blocks(pin) && self.is_in_force(pin, now) && self.concerns(pin, rollout)
        });
        Gates {
            lane: plan.lane,
            expires: manifest.expires,
            start: plan.schedule.start.filter(|start| time.is_none_or(|time| time < *start)),
            windows: time
                .filter(|_| shows_windows)
                .map(|time| window_statuses(rollout, time))
                .unwrap_or_default(),
            ignores_windows,
            rings: plan
                .rings
                .iter()
                .enumerate()
                .map(|(index, ring)| self.ring_status(rollout, index, ring))
                .collect(),
            canary: (!plan.canary.is_empty()).then(|| self.canary_status(rollout)),
            unavailable: plan.unavailable,
            full: self.full_budgets(rollout, now),
            bundle: self.part_statuses(rollout),
            pins: pins.map(|pin| pin.register).collect(),
            pause: self.pause_of(rollout),
            waiver: rollout.ballots.waiver(),
            lacks_news: rollout.install.lacks_news
                && (rollout.install.stage == Stage::Freshening || self.is_device()),
            my_wait: self.own_wait(rollout, now),
            devices: rollout.count_devices(now),
        }
    }

    fn pause_of(&self, rollout: &Rollout) -> Option<(String, Vec<SignedBy>)> {
        let key = Key::Command(rollout.id, CommandKind::Flow);
        let fact = self.registers.get(&key).filter(|_| rollout.derived.paused && !rollout.ended())?;
        let Statement::Command(command) = &fact.statement else { return None };
        Some((command.note.clone(), self.signers(fact)))
    }

    /// Whether the pin covers a member that is not known to have tried the release.
    fn concerns(&self, pin: &Pin, rollout: &Rollout) -> bool {
        let waits =
            |node: &NodeId| rollout.roster.rank(node).is_some_and(|rank| !rollout.view.has_tried(rank));
        let Some((_, census)) = self.trust.newest_census() else { return false };
        match &pin.machines {
            Machines::One(node) => waits(node),
            _ if rollout.is_done() => false,
            group => census.members.iter().any(|member| {
                let ring = census.rings.get(usize::from(member.ring)).map_or("", String::as_str);
                group.include(&member.node, ring) && waits(&member.node)
            }),
        }
    }

    fn ring_status(&self, rollout: &Rollout, index: usize, ring: &Ring) -> RingStatus {
        let ranks = rollout.roster.ring_ranks(index);
        let open = rollout.derived.open;
        let state = match () {
            () if open > ranks.end => RingState::Passed,
            () if open <= ranks.start => RingState::Waiting,
            () if rollout.rings.complete > index => RingState::Complete,
            () => RingState::Open,
        };
        // The check of the last ring is that of its canary.
        let (checked_by, check) =
            if ring.check.is_some() { self.check_status(rollout, index) } else { (None, None) };
        RingStatus {
            plan: ring.clone(),
            first: ranks.start,
            end: ranks.end,
            state,
            approved: ring.approve && rollout.is_approved(index),
            soak_left_ms: rollout
                .soak_left(index)
                .filter(|_| state == RingState::Complete)
                .map(|left| left.0),
            checked_by,
            check,
        }
    }

    fn canary_status(&self, rollout: &Rollout) -> CanaryStatus {
        let plan = &rollout.manifest.plan;
        let (checked_by, check) = self.check_status(rollout, rollout.roster.ring_count() - 1);
        CanaryStatus {
            plan: plan.canary.clone(),
            is_reached: rollout.rings.is_canary_through,
            approval: u32::try_from(plan.canary_approval()).unwrap_or(u32::MAX),
            approved: plan.canary.approve && rollout.is_approved(plan.canary_approval()),
            checked_by,
            check,
        }
    }

    /// The machine that runs the ring's check, and its result.
    fn check_status(&self, rollout: &Rollout, ring: usize) -> (Option<NodeId>, Option<CheckResult>) {
        let ranks = rollout.roster.ring_ranks(ring);
        let asked = rollout.rings.checker.map(|(rank, _)| rank).filter(|rank| ranks.contains(rank));
        let rank = rollout.check_result(ring).map(|(rank, _)| rank).or(asked);
        let checked_by = rank.and_then(|rank| rollout.roster.members.get(rank as usize)).copied();
        let vote = checked_by.and_then(|node| rollout.vote_of(&self.registers, node));
        (checked_by, vote.and_then(|vote| vote.check.as_deref().cloned()))
    }

    fn full_budgets(&self, rollout: &Rollout, now: Time) -> Vec<FullBudget> {
        let budget = rollout.manifest.plan.unavailable;
        let matters = !rollout.ended() || rollout.install.lease_refused.is_some();
        let census =
            self.trust.newest_census().filter(|_| !budget.is_empty() && matters && self.is_grantor(&self.me));
        let Some((_, census)) = census else { return Vec::new() };
        if !rollout.roster.members.iter().any(|member| self.share_budget(&self.me, member)) {
            return Vec::new();
        }
        let counted = || census.always_on().filter(|member| self.share_budget(&self.me, &member.node));
        let mut all =
            if self.uses_roll_calls() { self.roll.found_absent() } else { self.absent_members(now) };
        let listed: BTreeSet<NodeId> = all.iter().map(|one| one.node).collect();
        let holders = self.book.holders().filter(|(node, _)| !listed.contains(node));
        all.extend(holders.map(|(node, entry)| Absent { node: *node, zone: entry.zone, is_silent: false }));
        all.retain(|one| self.share_budget(&self.me, &one.node));
        if rollout.manifest.is_upgrade() {
            all.retain(|one| !one.is_silent || self.book.holds(&one.node));
        } else {
            all.retain(|one| !self.book.is_left_by_upgrade(&one.node));
        }
        let mut zones: BTreeMap<u16, (usize, Vec<Absent>)> = BTreeMap::new();
        all.iter().for_each(|one| zones.entry(one.zone).or_default().1.push(*one));
        for member in counted() {
            zones.entry(member.zone).and_modify(|(size, _)| *size += 1);
        }
        let full = |zone: Option<&String>, budget: Option<Rung>, size: usize, absent: &[Absent]| {
            let machines = machines(budget?, size).max(1);
            let named = |is_silent| {
                absent
                    .iter()
                    .filter(|one| one.is_silent == is_silent)
                    .map(|one| one.node)
                    .take(NAMED_MAX)
                    .collect()
            };
            (absent.len() >= machines as usize).then(|| FullBudget {
                zone: zone.cloned(),
                machines,
                on_trial: named(false),
                silent: named(true),
            })
        };
        let of_zones = zones.iter().filter_map(|(zone, (size, absent))| {
            full(census.zones.get(usize::from(*zone)), budget.zone, *size, absent)
        });
        full(None, budget.fleet, counted().count(), &all).into_iter().chain(of_zones).collect()
    }

    fn part_statuses(&self, rollout: &Rollout) -> Vec<PartStatus> {
        let awaited = rollout.rings.awaited.filter(|_| !rollout.ended());
        let parts = rollout.manifest.bundle.iter().flat_map(|bundle| bundle.parts.iter().enumerate());
        parts
            .map(|(index, part)| PartStatus {
                component: part.component.clone(),
                order: part.order,
                rollout: self.part_of(rollout, part).map(|other| other.id),
                awaited: awaited.is_some_and(|awaited| awaited.part == index),
            })
            .collect()
    }

    fn own_wait(&self, rollout: &Rollout, now: Time) -> Option<Wait> {
        let has_yet_to_begin = matches!(rollout.install.stage, Stage::Known | Stage::Staged);
        if self.is_device() && has_yet_to_begin && !rollout.is_stopped() && !self.is_open_for_me(rollout) {
            return Some(Wait::Turn);
        }
        if rollout.install.stage != Stage::Staged || rollout.is_stopped() || !self.is_open_for_me(rollout) {
            return None;
        }
        if let Some(pin) = self.own_pin(rollout, now) {
            return Some(Wait::Pin { register: pin.register });
        }
        if self.is_outside_own_window(rollout, now) {
            let schedule = &rollout.manifest.plan.schedule;
            let opens_at = match self.ignores_own_window(&rollout.manifest) {
                true => schedule.start,
                false => self
                    .clocks
                    .corrected(now)
                    .and_then(|time| schedule.next_opening(time, self.own_labels().0)),
            };
            return Some(Wait::Window { opens_at });
        }
        let part =
            self.missing_part(rollout, now).map(|(part, _)| Wait::Part { component: part.component.clone() });
        let lane = || self.higher_lane(rollout, now).map(|rollout| Wait::Lane { rollout });
        let lease = || {
            rollout
                .install
                .lease_refused
                .map(|refused| Wait::Lease { refused, needed: self.own_quorum().quorum })
        };
        let busy = || {
            let left_ms = self.busy_time_left(rollout, now)?.0;
            Some(Wait::Busy { by: self.busy.as_deref()?.to_owned(), left_ms })
        };
        part.or_else(lane).or_else(busy).or_else(lease)
    }
}

fn window_statuses(rollout: &Rollout, time: UnixSeconds) -> Vec<WindowStatus> {
    let schedule = &rollout.manifest.plan.schedule;
    let mut groups: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for (zone, time_zone) in &schedule.zone_times {
        groups.entry(time_zone).or_default().push(zone.clone());
    }
    let others = rollout.roster.has_zones_without_own_time.then(Vec::new);
    let status = |zones: Vec<String>| {
        let zone = zones.first().map_or("", String::as_str);
        let changes_at = schedule.next_change(time, zone);
        let of_window = || schedule.time_zones.first().filter(|_| schedule.zone_times.is_empty());
        let local = schedule.local_time(zone).or_else(of_window);
        WindowStatus {
            time_zone: local.map_or("UTC", |local| &local.name).to_owned(),
            open: schedule.is_open(time, zone),
            offset_s: local.map_or(0, |local| local.offset_at(changes_at.unwrap_or(time))),
            changes_at,
            zones,
        }
    };
    groups.into_values().chain(others).map(status).collect()
}
