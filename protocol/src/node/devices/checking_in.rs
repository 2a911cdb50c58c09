//! A device's side of check-ins: when one is due, what it says, and taking the answer.

use std::collections::BTreeMap;

use super::super::Node;
use super::super::event::{Event, Stage};
use super::super::outbox::Outbox;
use super::super::rollout::Rollout;
use super::super::status::devices::CheckInStatus;
use super::send;
use crate::backoff::Backoff;
use crate::bounds::{
    BEACON_BEHIND_MAX, CHECK_IN_PAUSE_MIN, CHECK_IN_RETRY, CHECK_IN_TIMEOUT, FOLLOW_UPS_MAX, HELD_MAX,
    HOLDERS_MAX, ORDERS_LISTED_MAX,
};
use crate::device::message::{Answer, CheckIn, Held, Line, Message, Orders, Report, prefix};
use crate::device::patch::{Patch, Sketch, Table};
use crate::facts::health::Health;
use crate::facts::{BeaconBehind, BehindReason};
use crate::facts::{BeaconInstalled, Fact, Key, RolloutId, SignedFact, Statement, VoteState};
use crate::identity::NodeId;
use crate::rollout::derived::Stop;
use crate::time::{Span, Time};
use crate::wire::frame::Frame;

#[derive(Debug, Default)]
pub(in crate::node) struct CheckIns {
    pub(in crate::node) line: Line,
    /// Devices in the same local network.
    pub(in crate::node) neighbours: Vec<NodeId>,
    /// The one that answered last, then those that it named.
    hubs: Vec<NodeId>,
    hubs_digest: u64,
    may_stay: bool,
    due: Time,
    round: u32,
    /// The check-in that has no answer yet: when it left, and the ranks of its votes.
    sent: Option<(Time, Vec<(RolloutId, u64)>)>,
    last_sent_at: Option<Time>,
    /// Something has happened since it left.
    is_outdated: bool,
    /// When the last one left that a hub answered.
    pub(in crate::node) answered_at: Option<Time>,
    /// In a row.
    failures: u32,
    /// Check-ins in a row that an answer asked for.
    follow_ups: u8,
    sends_sketches: bool,
    /// A patch did not lead to the signed document.
    needs_whole: bool,
    orders_digest: Option<u64>,
    /// The ranks of the votes that a hub has.
    delivered: BTreeMap<RolloutId, u64>,
}

impl CheckIns {
    pub(super) fn deadline(&self) -> Time {
        self.sent.as_ref().map_or(self.due, |(at, _)| *at + CHECK_IN_TIMEOUT)
    }

    /// After a failure the pause stands.
    pub(in crate::node) fn soon(&mut self, now: Time) {
        if self.sent.is_some() {
            self.is_outdated = true;
        } else if self.failures == 0 {
            self.due = self.due.min(self.last_sent_at.map_or(now, |at| now.max(at + CHECK_IN_PAUSE_MIN)));
        }
    }

    /// Asks for a check-in that leaves at `since` or later. Returns whether a hub has answered one.
    pub(in crate::node) fn has_answer_since(&mut self, since: Time, now: Time) -> bool {
        let has = self.answered_at.is_some_and(|at| at >= since);
        if !has && self.sent.as_ref().is_none_or(|(at, _)| *at < since) {
            self.soon(now);
        }
        has
    }

    /// Neighbours first: their bytes cost nothing.
    pub(in crate::node) fn holders(&self) -> Vec<NodeId> {
        let nearby = self.neighbours.iter().take(HOLDERS_MAX / 2);
        nearby.chain(self.hubs.iter().filter(|hub| !self.neighbours.contains(hub))).copied().collect()
    }
}

impl Node {
    /// Before the start, this makes the node a device. Afterwards only its line can change.
    pub(in crate::node) fn set_line(&mut self, now: Time, line: Line) {
        if !self.started && self.check_ins.is_none() {
            self.check_ins = Some(Box::default());
            let me = self.me;
            self.rollouts.iter_mut().for_each(|rollout| rollout.set_role(&me, true));
        }
        if let Some(all) = &mut self.check_ins {
            all.line = line;
            all.due = all.due.min(now + line.every());
        }
    }

    /// Even after failures, since the network may be back.
    pub(in crate::node) fn check_in_anyway(&mut self, now: Time) {
        if let Some(all) = &mut self.check_ins {
            all.failures = all.failures.min(1);
            all.is_outdated |= all.sent.is_some();
            all.due = all.due.min(all.last_sent_at.map_or(now, |at| now.max(at + CHECK_IN_PAUSE_MIN)));
            self.schedule.mark_changed();
        }
    }

    /// A hub tells of news only through a link, and forgets them when it restarts.
    pub(in crate::node) fn check_in_if_hub_is_lost(&mut self, now: Time, node: NodeId) {
        let is_linked =
            |all: &&mut Box<CheckIns>| all.may_stay && !all.line.metered && all.hubs.first() == Some(&node);
        if let Some(all) = self.check_ins.as_mut().filter(is_linked) {
            all.due = all.due.min(now + CHECK_IN_RETRY + Span(self.generator.below(CHECK_IN_RETRY.0)));
            self.schedule.mark_changed();
        }
    }

    pub(in crate::node) fn handle_check_in_failed(&mut self, now: Time) {
        let Some(all) = self.check_ins.as_mut().filter(|all| all.sent.is_some()) else { return };
        let pause = Backoff::new(CHECK_IN_RETRY, all.line.every()).after(all.failures.min(16));
        all.failures = all.failures.saturating_add(1);
        // The spread keeps devices that return together from failing together again.
        all.sent = None;
        all.due = now + Span(pause.0 / 2 + self.generator.below(pause.0 / 2 + 1));
        all.may_stay = false;
    }

    pub(in crate::node) fn check_in_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(all) = &self.check_ins else { return };
        if all.sent.is_some() && all.deadline() <= now {
            self.handle_check_in_failed(now);
        }
        let has_news = self.rollouts.iter().any(|rollout| self.has_urgent_vote(rollout));
        let Some(all) = self.check_ins.as_mut().filter(|all| all.sent.is_none()) else { return };
        if has_news {
            all.soon(now);
        }
        if all.due <= now {
            match self.enrolled {
                true => self.check_in(now, false, out),
                false => all.due = now + CHECK_IN_PAUSE_MIN.times(5),
            }
        }
    }

    fn undelivered_vote(&self, rollout: &Rollout) -> Option<&Fact> {
        let delivered = self.check_ins.as_ref()?.delivered.get(&rollout.id);
        let vote = self.registers.get(&Key::Vote(rollout.id, self.me))?;
        delivered.is_none_or(|rank| *rank < vote.rank).then_some(vote)
    }

    /// On a metered line, the end of a trial can wait for the end of the bake.
    fn has_urgent_vote(&self, rollout: &Rollout) -> bool {
        let is_metered = self.check_ins.as_ref().is_some_and(|all| all.line.metered);
        self.undelivered_vote(rollout).is_some_and(|fact| {
            let bakes = matches!(&fact.statement, Statement::Vote(vote) if vote.state == VoteState::Healthy && !vote.is_baked());
            !(bakes && is_metered)
        })
    }

    pub(in crate::node) fn check_in(&mut self, now: Time, is_leaving: bool, out: &mut impl Outbox) {
        let Some(all) = self.check_ins.as_ref().filter(|_| self.enrolled) else { return };
        // Where only the jury counts, votes are not synced, so one that was lost on its way must come again.
        let is_repeated =
            |one: &Rollout| one.install.stage == Stage::Announcing || one.only_jury_counts() && !one.ended();
        let vote_of = |one: &Rollout| match is_repeated(one) {
            true => self.registers.get(&Key::Vote(one.id, self.me)).map(|fact| &**fact),
            false => self.undelivered_vote(one),
        };
        let votes: Vec<(RolloutId, &Fact)> =
            self.rollouts.iter().filter_map(|one| Some((one.id, vote_of(one)?))).take(HELD_MAX).collect();
        let sketch = |table: Option<Table>| {
            table.filter(|_| !all.needs_whole).map_or_else(Sketch::default, |one| one.sketch())
        };
        let listed: Vec<(u64, u64)> = self.orders().map(|fact| (fact.short, fact.rank)).collect();
        let round = all.round.wrapping_add(1);
        let check_in = CheckIn {
            round,
            report: self.own_report(all.line, is_leaving, now),
            policy: self.trust.newest_policy().map_or(0, |policy| policy.version),
            census: self.trust.newest_census().map_or((0, 0), |(_, census)| (census.policy, census.version)),
            censuses: self.trust.census_ids().iter().rev().take(HELD_MAX).map(|(_, id)| prefix(id)).collect(),
            inventory: self.trust.inventory_rank(),
            own: self.own_digests(&self.me),
            sketches: all
                .sends_sketches
                .then(|| (sketch(self.own_table(true)), sketch(self.own_table(false)))),
            orders: match all.orders_digest.filter(|_| listed.len() > ORDERS_LISTED_MAX) {
                Some(digest) => Orders::AsOf(digest),
                None => Orders::Listed(listed),
            },
            hubs: all.hubs_digest,
            held: self.rollouts.iter().take(HELD_MAX).map(|rollout| self.held(rollout)).collect(),
            votes: votes.iter().map(|(_, fact)| fact.signed.clone()).collect(),
        };
        let ranks = votes.iter().map(|(rollout, fact)| (*rollout, fact.rank)).collect();
        out.check_in(Frame::Device(Message::CheckIn(Box::new(check_in))).encode());
        if let Some(all) = &mut self.check_ins {
            all.round = round;
            all.sent = Some((now, ranks));
            all.last_sent_at = Some(now);
            all.is_outdated = false;
        }
    }

    fn own_report(&self, line: Line, is_leaving: bool, now: Time) -> Report {
        let installed = self.components.values().filter_map(|component| {
            // Just after its start a device has yet to run what it has.
            let slot = component.running().or(component.installed.active.as_ref())?;
            let healthy = component.report.as_ref().is_some_and(|one| one.health == Health::Healthy);
            Some(BeaconInstalled { rollout: slot.rollout, healthy })
        });
        let cannot_begin = self.rollouts.iter().filter(|rollout| {
            !rollout.is_done()
                && !rollout.is_stopped()
                && !rollout.install.is_in_progress()
                && self.is_for_me(rollout)
                && (rollout.install.is_blocked()
                    || rollout.install.stage == Stage::Staged && self.busy_time_left(rollout, now).is_some())
        });
        // A hub may never have seen a release that came from a file.
        let is_newest = |one: &Rollout| {
            self.rollouts
                .of_component(&one.manifest.component)
                .all(|other| other.manifest.order <= one.manifest.order)
        };
        let conflicts =
            self.rollouts.iter().filter(|one| one.derived.stop == Some(Stop::Conflict) && is_newest(one));
        let conflicts = conflicts.map(|one| BeaconBehind {
            rollout: one.id,
            reason: BehindReason::Blocked,
            note: "it has two releases with one sequence: release again".to_owned(),
        });
        let behind = self.lacking().chain(cannot_begin).map(|rollout| self.why_lacking(rollout, now));
        let behind = behind.chain(conflicts).take(BEACON_BEHIND_MAX);
        Report {
            agent: self.versions.own(),
            line,
            is_leaving,
            installed: installed.collect(),
            behind: behind.collect(),
        }
    }

    fn held(&self, rollout: &Rollout) -> Held {
        Held {
            rollout: prefix(&rollout.id.0),
            is_done: rollout.is_done(),
            is_stopped: rollout.is_stopped(),
            waits: !matches!(
                rollout.install.stage,
                Stage::Activating | Stage::Trial | Stage::Healthy | Stage::Confirmed
            ),
            commands: self.commands_of(rollout).fold(0, |all, fact| all ^ prefix(&fact.id)),
            vote: self.registers.get(&Key::Vote(rollout.id, self.me)).map_or(0, |vote| vote.rank),
        }
    }

    /// The newest census, or the inventory.
    fn own_table(&self, of_census: bool) -> Option<Table> {
        let census = self.trust.newest_census().map(|(id, census)| Key::Census(census.version, id));
        Table::of(&self.registers.get(&if of_census { census? } else { Key::Inventory })?.statement)
    }

    pub(super) fn handle_answer(&mut self, now: Time, from: NodeId, answer: &Answer, out: &mut impl Outbox) {
        let Some(all) = self.check_ins.as_ref().filter(|all| all.round == answer.round) else { return };
        let Some((sent_at, votes)) = all.sent.clone() else { return };
        self.schedule.mark_changed();
        let mut learned = self.accept_all(now, from, &answer.policies, out);
        let patched = self.apply_patches(&answer.patches);
        let taken = self.accept_all(now, from, &patched, out);
        learned += taken + self.accept_all(now, from, &answer.facts, out);
        let is_hub = answer.is_hub && self.is_member(&from);
        if is_hub {
            self.take_hubs_word(now, from, answer, out);
        } else {
            self.handle_check_in_failed(now);
            if self.is_member(&from) {
                let named = self.rollouts.iter().filter(|one| answer.may_begin.contains(&prefix(&one.id.0)));
                self.handle_imported_nearby(&named.map(|one| one.id).collect::<Vec<_>>(), out);
            }
        }
        let Some(all) = &mut self.check_ins else { return };
        all.needs_whole = taken < answer.patches.len();
        all.sends_sketches = answer.wants_sketches || all.needs_whole;
        all.orders_digest = answer.orders;
        if is_hub {
            let every = all.line.every();
            all.sent = None;
            all.answered_at = Some(sent_at);
            all.failures = 0;
            all.due = now + every - Span(self.generator.below(every.0 / 8 + 1));
            all.delivered.extend(votes);
            all.delivered.retain(|id, _| {
                self.rollouts.get(*id).is_some() && !answer.wants_votes.contains(&prefix(&id.0))
            });
            if std::mem::take(&mut all.is_outdated) {
                all.soon(now);
            }
            out.report(Event::Synced { with: from, learned: u32::try_from(learned).unwrap_or(u32::MAX) });
        }
        let goes_on = answer.has_more || all.sends_sketches || answer.orders.is_none();
        all.follow_ups = if goes_on { all.follow_ups.saturating_add(1) } else { 0 };
        // A hub that never gets to an end must not use up the budget.
        if goes_on && all.follow_ups <= FOLLOW_UPS_MAX {
            all.due = now + CHECK_IN_PAUSE_MIN;
        }
    }

    fn apply_patches(&self, patches: &[Patch]) -> Vec<SignedFact> {
        let of_kind = |of_census: bool| {
            let some: Vec<&Patch> = patches.iter().filter(|one| one.is_of_census() == of_census).collect();
            let base = some.first().and_then(|_| self.own_table(of_census));
            some.into_iter().filter_map(move |patch| patch.apply(self.fleet, base.as_ref()?))
        };
        of_kind(true).chain(of_kind(false)).collect()
    }

    /// Returns how many were new.
    pub(super) fn accept_all(
        &mut self,
        now: Time,
        from: NodeId,
        facts: &[SignedFact],
        out: &mut impl Outbox,
    ) -> usize {
        let mut new = 0;
        for signed in facts {
            match self.validate_if_new(signed) {
                Ok(Some(fact)) => {
                    self.accept_foreign_fact(now, &fact, out);
                    new += 1;
                }
                Ok(None) => {}
                Err(why) => {
                    out.report(Event::Refused { from: Some(from), why });
                    self.note_if_newer(why, signed, out);
                }
            }
        }
        new
    }

    /// The parts of an answer that nobody has signed, and the consents.
    fn take_hubs_word(&mut self, now: Time, hub: NodeId, answer: &Answer, out: &mut impl Outbox) {
        if let Some(seconds) = answer.clock.filter(|_| self.members.electors.binary_search(&hub).is_ok()) {
            self.adopt_clock(now, seconds, out);
        }
        for position in self.rollouts.positions() {
            let id = prefix(&self.rollouts.at(position).id.0);
            let consents = answer.consents.iter().filter(|(of, _)| *of == id).map(|(_, consent)| *consent);
            self.installer(position, now, out).take_answer(answer.may_begin.contains(&id), consents);
        }
        let Some(all) = &mut self.check_ins else { return };
        let before = all.hubs.clone();
        if let Some((digest, named)) = &answer.hubs {
            all.hubs_digest = *digest;
            all.hubs = named.iter().map(|(node, _)| *node).collect();
            named.iter().for_each(|(node, addresses)| out.learn(*node, addresses));
        }
        all.hubs.retain(|other| *other != hub);
        all.hubs.insert(0, hub);
        all.hubs.truncate(HOLDERS_MAX / 2);
        all.may_stay = answer.may_stay;
        if all.hubs != before {
            self.rollouts.iter_mut().for_each(|rollout| rollout.install.holders_grew = true);
        }
    }

    pub(in crate::node) fn set_neighbours(&mut self, mut neighbours: Vec<NodeId>) {
        neighbours.retain(|node| *node != self.me && self.is_member(node));
        if let Some(all) = self.check_ins.as_mut().filter(|all| all.neighbours != neighbours) {
            all.neighbours = neighbours;
            self.rollouts.iter_mut().for_each(|rollout| rollout.install.holders_grew = true);
        }
    }

    /// Those that are cut off too then ask this device.
    pub(in crate::node) fn tell_neighbours(&self, out: &mut impl Outbox) {
        let neighbours = self.check_ins.iter().flat_map(|all| all.neighbours.iter().take(HOLDERS_MAX));
        neighbours.for_each(|node| send(*node, Message::News, out));
    }

    /// `None` unless this is a device.
    pub fn check_in_status(&self, now: Time) -> Option<CheckInStatus> {
        let all = self.check_ins.as_ref()?;
        Some(CheckInStatus {
            line: all.line,
            hubs: all.hubs.clone(),
            may_stay: all.may_stay && !all.line.metered,
            answered_ms_ago: all.answered_at.map(|at| now.since(at).0),
            next_in_ms: if all.sent.is_some() { 0 } else { all.due.since(now).0 },
            failures: all.failures,
        })
    }
}
