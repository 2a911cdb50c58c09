//! A juror's duties: count votes, stop, elect a leader, propose as leader, and open ranks.

use super::Node;
use super::bundles::BundleProgress;
use super::deferring::Deferrals;
use super::event::{Event, Hold};
use super::outbox::Outbox;
use super::record::Record;
use super::rollbacks::RollbackRole;
use super::rollout::Rollout;
use super::rollouts::Position;
use super::writes::AfterWrite;
use crate::bounds::{BALLOTS_CROSS_FOR, FRESH_PERIODS, PROPOSE_EVERY, RECEIVING_TIMEOUT};
use crate::facts::{Ballot, BallotKind, BallotValue, Key, Propose, Registers, Statement, StopReason};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::measure::compare::Verdict;
use crate::measure::words;
use crate::mutations::swappable;
use crate::rollout::derived::ballot_of;
use crate::rollout::gate::{Ceiling, GateBlockers, allowed, room, runs_somewhere};
use crate::rollout::view::{Deferral, ViewContext};
use crate::time::{Span, Time};
use crate::trust::manifest::{ComponentKind, Manifest, Requirement};

/// What a recount needs to know beyond its own rollout.
struct Surroundings {
    blockers: GateBlockers,
    deferrals: Option<Deferrals>,
    bundle: Option<BundleProgress>,
    rollback: Option<RollbackRole>,
    /// A component that its definition needs is being rolled out.
    used_in_progress: bool,
}

impl Deferral {
    fn hold(self) -> Option<Hold> {
        match self {
            Self::Window => Some(Hold::Window),
            Self::GroupPin => Some(Hold::Pinned),
            Self::Moved | Self::OwnPin | Self::Turn => None,
        }
    }
}

impl Node {
    /// Recounts a rollout if that is due, and does a juror's duties if this node is one.
    pub(super) fn review_if_due(&mut self, position: Position, now: Time, out: &mut impl Outbox) {
        let rollout = self.rollouts.at_mut(position);
        if rollout.ended() || now < rollout.review_at {
            return;
        }
        if !rollout.counts_votes() {
            rollout.review_at = Time(u64::MAX);
            return;
        }
        rollout.check_policy(&self.trust, &*self.reader);
        self.review_devices(self.rollouts.at(position).id, now);
        let rollout = self.rollouts.at(position);
        let around = Surroundings {
            blockers: self.gate_blockers(rollout, now),
            deferrals: self.deferrals(rollout, now),
            bundle: self.bundle_progress(rollout),
            rollback: self.rollback_role(rollout),
            used_in_progress: self
                .rollouts
                .unfinished()
                .any(|other| rollout.manifest.uses.contains(&other.manifest.component)),
        };
        // Taken out so that it can be borrowed beside the node; it returns to the same position.
        let mut rollout = self.rollouts.remove(position);
        rollout.timers.was_superseded |= around.blockers.superseded;
        rollout.recount(&self.registers, self.me, &around, now, out);
        if rollout.is_juror {
            self.inquire_if_due(&mut rollout, now, out);
            self.compare_votes_if_due(&mut rollout, now, out);
            self.ask_for_check(&mut rollout, now, out);
        }
        if rollout.is_juror && self.may_sign() && self.has_recovered_for(&rollout) {
            self.stop_if_needed(&rollout, around.rollback, out);
            self.vote_on_term(&rollout, now, out);
            self.propose_if_leading(&mut rollout, now, out);
            self.open_if_proposed(&rollout, &around.blockers, out);
        }
        self.rollouts.insert(rollout);
    }

    pub(super) fn gate_blockers(&self, tracked: &Rollout, now: Time) -> GateBlockers {
        let id = tracked.id;
        let manifest = &tracked.manifest;
        let opened = ballot_of(&self.registers, id, self.me, BallotKind::Open).is_some();
        let newer_census = self.trust.newest_census().is_some_and(|(newest, _)| newest != manifest.census);
        let hold = manifest.plan.hold_time();
        let requirement_not_done = self.unmet_requirements(tracked).next().is_some();
        let rollback = self.rollback_role(tracked);
        // What has begun to go back must be able to finish, however long its obstacle lasts.
        let must_finish = rollback.is_some_and(|role| tracked.has_anything_gone_back(role));
        GateBlockers {
            bound: self.is_bound_to_another(tracked, opened),
            superseded: self.superseded(tracked) || self.is_abandoned(tracked),
            signers_revoked: tracked.policy_check.as_ref().is_some_and(|review| !review.accepts_signers),
            outside_limits: tracked.is_limited_at(tracked.roster.count().saturating_sub(1)),
            is_rollback: rollback.is_some(),
            census_outdated: newer_census
                && !must_finish
                && !opened
                && now >= self.census_since.max(tracked.timers.waited_at) + hold,
            expired: !must_finish && self.clocks.corrected(now).is_some_and(|wall| wall > manifest.expires),
            sequence_too_far: self.is_too_far_ahead(&manifest.component, manifest.order),
            requirement_not_done,
            requirements_in_progress: requirement_not_done && self.requirements_in_progress(tracked),
            ..GateBlockers::default()
        }
    }

    fn unmet_requirements<'a>(&self, rollout: &'a Rollout) -> impl Iterator<Item = &'a Requirement> {
        rollout.manifest.requires.iter().filter(move |required| !self.is_met(rollout, required))
    }

    /// Whether every requirement is done or being rolled out. False for cyclic requirements.
    fn requirements_in_progress(&self, rollout: &Rollout) -> bool {
        let mut live: Vec<&Manifest> = Vec::new();
        let are_live = |rollout: &Rollout, live: &[&Manifest]| {
            self.unmet_requirements(rollout).all(|required| {
                live.iter().any(|other| {
                    other.component == required.component && other.order.sequence >= required.min_sequence
                })
            })
        };
        let mut others: Vec<_> = self.rollouts.unfinished().collect();
        loop {
            let before = live.len();
            others.retain(|other| {
                let goes_live = are_live(other, &live);
                if goes_live {
                    live.push(&other.manifest);
                }
                !goes_live
            });
            if live.len() == before {
                return are_live(rollout, &live);
            }
        }
    }

    fn cast_ballot(&mut self, rollout: &Rollout, value: BallotValue, out: &mut impl Outbox) -> bool {
        self.sign_if_new(Statement::Ballot(Ballot { rollout: rollout.id, juror: self.me, say: value }), out)
    }

    fn stop_if_needed(&mut self, rollout: &Rollout, rollback: Option<RollbackRole>, out: &mut impl Outbox) {
        if rollback.is_some_and(|role| !rollout.is_rollback_refuted(role)) {
            return;
        }
        let hold = rollout.manifest.plan.hold_time();
        let reason = if rollout.tally.failures_stop() || rollout.devices.failures_stop() {
            StopReason::Evidence
        } else if rollout.panel.as_ref().is_some_and(|panel| panel.says_stop()) {
            StopReason::Comparison
        } else if self.is_abandoned(rollout) {
            StopReason::Superseded
        } else if rollout.timers.stalled_for >= hold {
            StopReason::Expired
        } else {
            return;
        };
        if self.cast_ballot(rollout, BallotValue::Stop(reason), out) {
            mark!(StopExpired if reason == StopReason::Expired);
            mark!(StopNotFollowed if reason == StopReason::Expired
                && rollout.ballot_number(&self.registers, self.me, BallotKind::Open) > rollout.derived.open);
            mark!(StopOnEvidence if reason == StopReason::Evidence);
            out.report(Event::StopBallot { rollout: rollout.id, reason });
        }
    }

    fn vote_on_term(&mut self, rollout: &Rollout, now: Time, out: &mut impl Outbox) {
        let term = rollout.derived.term;
        let own_term = rollout.ballot_number(&self.registers, self.me, BallotKind::Term);
        if rollout.derived.hinted_term > own_term {
            mark!(TermFollowed if rollout.derived.hinted_term > rollout.derived.term);
            self.cast_ballot(rollout, BallotValue::Term(rollout.derived.hinted_term), out);
            return;
        }
        if own_term <= term && rollout.view.clock_runs() && self.should_replace_leader(rollout, now) {
            self.cast_ballot(rollout, BallotValue::Term(term.saturating_add(1)), out);
        }
    }

    fn should_replace_leader(&self, rollout: &Rollout, now: Time) -> bool {
        swappable!(should_replace_leader());
        let term = rollout.derived.term;
        // A leader must send at the plan's period. One that was already silent as a juror gets no grace period.
        let plan = &rollout.manifest.plan;
        let heard_since = |period: Span, since: Time| {
            let heard = |leader: NodeId| leader == self.me || self.freshness.is_fresh(&leader, now, period);
            now < since + period.times(FRESH_PERIODS) || rollout.roster.leader(term).is_none_or(heard)
        };
        let silent = !heard_since(rollout.leader_period(), rollout.timers.term_since)
            || !heard_since(rollout.roster.juror_period(plan), rollout.timers.since);
        let clock = rollout.view.clock();
        let timed_out = rollout
            .timers
            .awaiting_leader_since
            .is_some_and(|since| clock.0 - since.0 >= rollout.timers.leader_timeout.0);
        mark!(LeaderSilent if silent);
        mark!(LeaderStuck if timed_out && !silent);
        silent || timed_out
    }

    fn propose_if_leading(&mut self, rollout: &mut Rollout, now: Time, out: &mut impl Outbox) {
        let term = rollout.derived.term;
        let open = rollout.allowed.open;
        if !rollout.may_propose(self.me) || open <= rollout.derived.open {
            return;
        }
        let propose = Propose { rollout: rollout.id, term, leader: self.me, open };
        if self.sign_if_new(Statement::Propose(propose), out) {
            rollout.timers.proposed_at = Some(now);
            out.report(Event::Proposed { rollout: rollout.id, term, open });
        } else if rollout.timers.proposed_at.is_none_or(|at| at + PROPOSE_EVERY <= now)
            && let Some(fact) = self.registers.get(&Key::Propose(rollout.id, self.me)).cloned()
        {
            rollout.timers.proposed_at = Some(now);
            self.publish(&fact, out);
        }
    }

    fn open_if_proposed(&mut self, rollout: &Rollout, blockers: &GateBlockers, out: &mut impl Outbox) {
        let Some(open) = rollout.proposal(&self.registers).map(|propose| propose.open) else { return };
        if open > rollout.allowed.open
            || open <= rollout.ballot_number(&self.registers, self.me, BallotKind::Open)
            || blockers.bound
        {
            return;
        }
        if self.bind(rollout, out) {
            self.cast_ballot(rollout, BallotValue::Open(open), out);
        }
    }

    /// Whether this juror has opened another release of the same order that may share machines with this one.
    fn is_bound_to_another(&self, rollout: &Rollout, has_opened: bool) -> bool {
        let manifest = &rollout.manifest;
        let bound = self.bindings.get(&(manifest.component.clone(), manifest.order));
        bound.is_some_and(|bound| {
            let other = self.twins(rollout.id, manifest).find(|(id, ..)| id == bound);
            match other {
                _ if *bound == rollout.id => false,
                Some((_, audience, _)) => audience.overlaps(&manifest.select),
                // Its audience is forgotten. It was known, and another one, when this juror first opened this release.
                None => !has_opened || manifest.select.is_everybody(),
            }
        })
    }

    /// Binds the component's order to this rollout, before the first opening and for ever (S8). The
    /// record goes to disk before the ballot does, so the ballot's durability covers it.
    fn bind(&mut self, rollout: &Rollout, out: &mut impl Outbox) -> bool {
        let key = (rollout.manifest.component.clone(), rollout.manifest.order);
        if let Some(bound) = self.bindings.get(&key) {
            // An order has one such record. For a second audience the manifest serves, which stops every rival.
            return *bound == rollout.id
                || self.writes.write(Record::Fact(rollout.fact.signed.clone()), AfterWrite::Nothing, out);
        }
        let record = Record::Binding { component: key.0.clone(), order: key.1, rollout: rollout.id };
        let taken = self.writes.write(record, AfterWrite::Nothing, out);
        if taken {
            self.bindings.insert(key, rollout.id);
        }
        taken
    }
}

impl Rollout {
    /// Tallies the open ranks and updates the juror's timers.
    fn recount(
        &mut self,
        registers: &Registers,
        me: NodeId,
        around: &Surroundings,
        now: Time,
        out: &mut impl Outbox,
    ) {
        let open = self.derived.open;
        let deferrals = around.deferrals.as_ref();
        let deferred_by = self.count_members(me, deferrals, now);
        let devices = self.add_devices_to_tally();
        let ring = self.roster.ring_ranks(self.roster.current_ring(open));
        self.tally.unstarted = self.unstarted.iter().map(|rank| u32::from(ring.contains(rank))).sum();
        self.tally.accepts_failures = around.rollback.is_some_and(|role| self.accepts_failures(role));
        let ceiling = self.review_rings(around.bundle.as_ref()).or_else(|| self.deferred_ceiling(deferrals?));
        let blockers = &GateBlockers {
            numbers: self.weigh_numbers(now, out),
            ceiling,
            deferred_by,
            devices,
            ..around.blockers
        };
        self.allowed = allowed(&self.roster, &self.derived, &self.tally, blockers);
        let clock = self.view.clock();
        let fails = self.tally.has_too_many_failures();
        // What the jurors did before a failure says nothing on whether they see it: ranks may open while members retry.
        if self.view.take_new_failure() {
            self.timers.failures = None;
        }
        let (since, open_then) = self.timers.failures.unwrap_or((clock, open));
        // Ranks that open just afterwards were decided on before the jurors had heard of these failures.
        let is_crossing = clock.0 <= since.0.saturating_add(BALLOTS_CROSS_FOR.0);
        self.timers.failures = fails.then_some((since, if is_crossing { open } else { open_then }));
        let passed = Span(clock.0.saturating_sub(self.timers.clock.0));
        self.timers.clock = clock;
        let more = self.allowed.open > open;
        if more {
            self.timers.awaiting_leader_since.get_or_insert(clock);
        } else {
            self.timers.awaiting_leader_since = None;
        }
        // An opening that too few jurors join counts as a stall. Waiting for the leader does not, so a faulty leader
        // cannot make a good release expire.
        let alone = self.ballot_number(registers, me, BallotKind::Open) > open;
        // Not a stall: bytes arriving, another component on trial, a release that runs wherever it could begin, or a
        // requirement being rolled out.
        let tally = &self.tally;
        let runs_elsewhere = tally.overdue > 0
            && runs_somewhere(&self.roster, tally)
            && tally.good + tally.lost >= self.roster.count();
        let receives = self.timers.received_at.is_some_and(|at| now < at + RECEIVING_TIMEOUT);
        let is_planned = ceiling.is_some_and(|ceiling| !ceiling.is_stall);
        if is_planned {
            self.timers.waited_at = now;
        }
        let awaits_retry = self.view.has_deferred_retry() && !blockers.expired;
        if let Some((since, _)) = self.timers.failures.as_mut().filter(|_| awaits_retry) {
            *since = clock;
        }
        // Only retries begin while failures hold the rollout, so there is nothing else to wait for.
        let waits = match self.allowed.hold {
            _ if blockers.is_rollback => true,
            Hold::Failures if awaits_retry => true,
            Hold::Failures | Hold::Comparison | Hold::DevicesFailed => false,
            Hold::BudgetUsedUp | Hold::Window | Hold::Pinned | Hold::Devices | Hold::DevicesMissing => true,
            hold if ceiling.is_some_and(|ceiling| ceiling.hold == hold) => is_planned,
            _ if tally.left > tally.good && !blockers.expired => true,
            _ if tally.blocked > 0 && around.used_in_progress && !blockers.expired => true,
            _ => tally.waiting > 0 || receives || runs_elsewhere || blockers.requirements_in_progress,
        };
        self.timers.waits = waits;
        if more && !alone || is_planned && ceiling.is_some_and(|ceiling| ceiling.hold == self.allowed.hold) {
            self.timers.stalled_for = Span(0);
        } else if !self.derived.paused && !blockers.superseded && !waits {
            self.timers.stalled_for.0 = self.timers.stalled_for.0.saturating_add(passed.0);
        }
        let hold = self.hold_to_report(registers);
        // Proposing and opening take a moment; report only holds that last.
        let is_transient = matches!(hold, Hold::None | Hold::WaitingForLeader)
            && self.timers.hold == Hold::WaitingForHealth
            && self.timers.awaiting_leader_since.is_some_and(|since| {
                Span(clock.0.saturating_sub(since.0)) < self.manifest.plan.beacon_period()
            });
        if hold != self.timers.hold && !is_transient {
            self.timers.hold = hold;
            out.report(Event::Holding { rollout: self.id, hold });
        }
        let period = self.manifest.plan.beacon_period();
        let soonest = if self.only_jury_counts() { self.count_every() } else { Span(1) };
        let by_clock = self.tally.next.map(|next| self.view.driver_time(now, next));
        self.review_at = by_clock.map_or(now + period, |at| at.min(now + period)).max(now + soonest);
    }

    /// Returns why open members are deferred.
    fn count_members(&mut self, me: NodeId, deferrals: Option<&Deferrals>, now: Time) -> Option<Hold> {
        let roster = &*self.roster;
        let open = self.derived.open;
        // A device keeps to its windows and pins by itself.
        let cause = |rank: u32| {
            deferrals.filter(|_| !roster.is_device(rank))?.of_open(roster.members.get(rank as usize)?)
        };
        let defers = deferrals.is_some() || self.view.has_deferred();
        let strongest = defers.then(|| self.view.defer(open.min(roster.count()), cause)).flatten();
        let context =
            ViewContext { roster, plan: &self.manifest.plan, me, open, unstarted: &self.unstarted, now };
        self.tally = self.view.tally(&context, open);
        if defers && self.view.resume(room(roster, &self.derived, &self.tally)) {
            self.tally = self.view.tally(&context, open);
        }
        strongest.and_then(Deferral::hold)
    }

    /// Opening more is of no use if all the ring's remaining members would have to wait.
    fn deferred_ceiling(&self, deferrals: &Deferrals) -> Option<Ceiling> {
        let open = self.derived.open;
        let end = self.roster.ring_ranks(self.roster.ring_at(open)).end;
        let mut strongest = None;
        for node in self.roster.members.get(open as usize..end as usize)? {
            strongest = strongest.max(Some(deferrals.of(node)?));
        }
        Some(Ceiling { open, hold: strongest?.hold()?, is_stall: false })
    }

    /// Looks at comparisons and the error budget. Returns what they hold against opening more.
    fn weigh_numbers(&mut self, now: Time, out: &mut impl Outbox) -> Option<Hold> {
        let manifest = &self.manifest;
        let panel = self.panel.as_mut()?;
        let good = self.roster.compared_good(&self.tally);
        for (rule, comparison) in panel.look(&self.roster, self.derived.open, good, now) {
            let verdict = comparison.verdict;
            let what = words::comparison(&rule, &comparison);
            out.report(Event::Compared { rollout: self.id, verdict, what });
        }
        if self.derived.open > 0 {
            let hold = |verdict| if verdict == Verdict::NotKnown { Hold::NotKnown } else { Hold::Comparison };
            return panel.holding_verdict(now).map(hold);
        }
        let objective = manifest.plan.objective?;
        let is_late = self.view.clock()
            >= Span::seconds(u64::from(manifest.plan.stage_s.min(manifest.plan.hold_s / 2)));
        let is_ordinary =
            objective.wait && !manifest.rolls_back && manifest.kind != ComponentKind::SecurityPatch;
        match panel.count_budget(objective, &self.roster, is_late) {
            _ if !is_ordinary => None,
            None => Some(Hold::NotKnown),
            Some(budget) => budget.is_used_up().then_some(Hold::BudgetUsedUp),
        }
    }

    fn hold_to_report(&self, registers: &Registers) -> Hold {
        swappable!(hold_to_report(self.allowed.hold));
        let open = self.derived.open;
        match self.allowed.hold {
            Hold::None if !self.view.clock_runs() => Hold::TooFewJurors,
            Hold::None if self.proposal(registers).is_none_or(|p| p.open <= open) => Hold::WaitingForLeader,
            Hold::WaitingForHealth if !self.view.clock_runs() => Hold::TooFewJurors,
            Hold::Failures if self.tally.bad + self.tally.doubt == self.tally.not_known => Hold::NotKnown,
            Hold::Failures if self.tally.bad + self.tally.doubt == self.tally.by_rules => Hold::Rule,
            Hold::Failures if self.tally.bad + self.tally.doubt < self.tally.hold_at => Hold::Unrefuted,
            hold => hold,
        }
    }

    /// The current leader's proposal in the current term.
    pub(super) fn proposal<'a>(&self, registers: &'a Registers) -> Option<&'a Propose> {
        let leader = self.roster.leader(self.derived.term)?;
        match &registers.get(&Key::Propose(self.id, leader))?.statement {
            Statement::Propose(propose) if propose.term == self.derived.term => Some(propose),
            _ => None,
        }
    }

    /// The term or rank count on a juror's ballot; 0 without one.
    pub(super) fn ballot_number(&self, registers: &Registers, juror: NodeId, kind: BallotKind) -> u32 {
        match ballot_of(registers, self.id, juror, kind) {
            Some(BallotValue::Term(number) | BallotValue::Open(number)) => number,
            _ => 0,
        }
    }
}
