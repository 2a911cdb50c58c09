//! Merges validated facts into the node's state, and updates what is derived from them.

use std::sync::Arc;

use super::Node;
use super::event::{Event, Stage};
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use super::rollouts::Position;
use super::writes::AfterWrite;
use crate::facts::{BallotKind, BallotValue, Beacon, Fact, Key, RolloutId, SignedFact, Statement};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::time::Time;
use crate::trust::manifest::Manifest;
use crate::trust::pin::Pin;

/// Without a build for the platform, the manifest stays as it is, and staging refuses it.
pub(super) fn own_build(manifest: &Arc<Manifest>, platform: &str) -> Arc<Manifest> {
    let own = manifest.builds.as_ref().and_then(|_| manifest.for_platform(platform));
    own.map_or_else(|| Arc::clone(manifest), Arc::new)
}

impl Node {
    /// Merges a validated fact from outside. One that this node signed in an earlier boot is persisted again (S10).
    pub(super) fn accept_foreign_fact(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        if fact.statement.author() == Some(self.me) && !fact.key.is_beacon() {
            mark!(OwnFactComesBack);
            self.writes.write(Record::Fact(fact.signed.clone()), AfterWrite::Nothing, out);
        }
        self.merge(now, fact, out);
    }

    /// Whether a vote has the same attempt and state as its author's previous one.
    fn repeats_vote(&self, fact: &Fact) -> bool {
        let Statement::Vote(vote) = &fact.statement else { return false };
        let held = self.registers.get(&fact.key).map(|held| &held.statement);
        matches!(held, Some(Statement::Vote(held)) if (held.attempt, held.state) == (vote.attempt, vote.state))
    }

    /// Call before merging: later votes repeat the result.
    fn report_check(&self, fact: &Fact, out: &mut impl Outbox) {
        let Statement::Vote(vote) = &fact.statement else { return };
        let Some(check) = &vote.check else { return };
        let held = self.registers.get(&fact.key).map(|held| &held.statement);
        if !matches!(held, Some(Statement::Vote(held)) if held.check.is_some()) {
            let passed = check.passed;
            let note = check.note.clone();
            out.report(Event::Checked { rollout: vote.rollout, node: vote.node, passed, note });
        }
    }

    /// Call before merging.
    fn report_watch(&self, fact: &Fact, out: &mut impl Outbox) {
        let Statement::Vote(vote) = &fact.statement else { return };
        let Some(report) = vote.trial else { return };
        let before =
            self.rollouts.get(vote.rollout).and_then(|one| one.vote_of(&self.registers, vote.node)?.trial);
        let before = before.unwrap_or_default().watch;
        if before != report.watch && (before.is_trouble() || report.watch.is_trouble()) {
            let note = vote.note.clone();
            out.report(Event::Watched { rollout: vote.rollout, node: vote.node, state: report.watch, note });
        }
    }

    pub(super) fn merge(&mut self, now: Time, fact: &Arc<Fact>, out: &mut impl Outbox) {
        self.note_needs(fact);
        let repeats = self.repeats_vote(fact);
        self.report_check(fact, out);
        self.report_watch(fact, out);
        self.registers.merge(fact);
        if !fact.key.is_beacon() {
            self.last_change = now;
        }
        let is_own = fact.statement.author() == Some(self.me);
        if is_own || !self.can_defer(&fact.statement) {
            self.schedule.mark_changed();
        } else if !matches!(fact.statement, Statement::Ballot(_)) {
            self.schedule.mark_timers_changed();
        }
        if must_persist(&fact.statement) && !is_own {
            self.writes.write(Record::Fact(fact.signed.clone()), AfterWrite::Nothing, out);
        }
        if let Some(rollout) = fact.key.rollout().and_then(|id| self.rollouts.get_mut(id)) {
            rollout.record(&fact.statement);
            if let Statement::Vote(vote) = &fact.statement {
                rollout.record_readings(vote, now);
            }
            rollout.schedule_review(&fact.statement, now, &mut self.schedule);
        }
        self.keep_device_vote(now, fact, out);
        if matches!(
            fact.key,
            Key::Policy(..) | Key::Manifest(..) | Key::Command(..) | Key::Pin(_) | Key::Kill(_)
        ) {
            self.note_news(now, true);
        }
        match &fact.statement {
            Statement::Policy(policy) => {
                let before = self.trust.newest_policy().map_or(0, |p| p.version);
                self.trust.add_policy(fact.id, Arc::clone(policy));
                if policy.version > before {
                    out.report(Event::Policy { version: policy.version });
                }
                self.forget_newer();
                self.apply_policy(now, out);
                self.rollouts.review_all_at(now);
                self.report_conflict(out);
            }
            Statement::Census(census) => {
                self.trust.add_census(fact.id, Arc::clone(census));
                if self.trust.newest_census().is_some_and(|(newest, _)| newest == fact.id) {
                    self.census_since = now;
                    self.forget_newer();
                    self.update_members();
                    let members = u32::try_from(census.members.len()).unwrap_or(u32::MAX);
                    out.report(Event::Census { version: census.version, members });
                    self.admit_members(out);
                    self.evict_foreign(now, out);
                    self.rollouts.review_all_at(now);
                }
                self.report_conflict(out);
            }
            Statement::Inventory(inventory) => {
                self.trust.set_inventory(Arc::clone(inventory));
                self.update_members();
                self.rollouts.review_all_at(now);
                out.report(Event::Inventory { version: inventory.version });
            }
            Statement::Manifest(manifest) => self.track(now, fact, manifest, out),
            Statement::Vote(vote) => {
                if !repeats {
                    out.report(Event::Vote {
                        rollout: vote.rollout,
                        node: vote.node,
                        state: vote.state,
                        attempt: vote.attempt,
                        numbers: vote.numbers,
                        note: vote.note.clone(),
                    });
                }
            }
            Statement::Ballot(_) | Statement::Propose(_) => {}
            Statement::Command(command) => {
                out.report(Event::Commanded {
                    rollout: command.rollout,
                    instruction: command.instruction,
                    note: command.note.clone(),
                });
            }
            Statement::Pin(pin) => {
                self.add_pin(pin);
                self.rollouts.review_all_at(now);
                out.report(Event::Pinned { pin: Pin::clone(pin) });
            }
            Statement::Kill(kill) => {
                self.kills.insert(kill.register, Arc::clone(fact));
                out.report(Event::Killed { kill: Box::new(kill.as_ref().clone()) });
            }
            Statement::Directive(directive) => {
                self.placing.directives.insert(directive.register, Arc::clone(fact));
                out.report(Event::Directed { directive: Box::new(directive.as_ref().clone()) });
            }
            Statement::Beacon(beacon) => self.handle_beacon(now, beacon, out),
        }
    }

    /// Whether another node's fact can at most move a timer, so that no full pass is needed.
    fn can_defer(&self, statement: &Statement) -> bool {
        match statement {
            // Counted at the next review, unless an install is waiting for fresh beacons.
            Statement::Beacon(_) => !self.rollouts.any_in_stage(Stage::Freshening),
            // Counted at the next review, unless a fetch could use the new holder.
            Statement::Vote(_) => !self.rollouts.any_in_stage(Stage::Fetching),
            // Evaluated at once by `refresh`, which triggers a pass if anything changes.
            Statement::Ballot(_) => true,
            _ => false,
        }
    }

    fn handle_beacon(&mut self, now: Time, beacon: &Beacon, out: &mut impl Outbox) {
        self.note_installed(beacon);
        if beacon.node == self.me {
            return self.handle_own_beacon(beacon, out);
        }
        let last = self.freshness.last(&beacon.node);
        let is_newest = self.is_newest_beacon(&beacon.node, beacon.rank());
        if is_newest && beacon.is_last() {
            return self.handle_last_beacon(beacon, now);
        }
        let heard = self.heard_until(beacon, now);
        // Where only the jury counts, the views alone track non-jurors; see `large_fleet`.
        if is_newest && self.tracks_freshness_of(&beacon.node) {
            self.freshness.record(beacon.node, beacon.rank(), heard);
        }
        if is_newest {
            for rollout in self.rollouts.iter_mut().filter(|rollout| rollout.counts_votes()) {
                rollout.record_beacon(&beacon.node, last, heard, now);
            }
        }
        if let Some(seconds) = beacon.clock.filter(|_| is_newest) {
            self.record_clock(now, beacon.node, seconds, out);
        }
        out.learn(beacon.node, &beacon.addresses);
        self.sync_if_behind(now, beacon, out);
    }

    fn report_conflict(&self, out: &mut impl Outbox) {
        if let Some(what) = self.trust.conflict() {
            out.report(Event::Conflict { what });
        }
    }

    pub(super) fn admit_members(&mut self, out: &mut impl Outbox) {
        let Some((_, census)) = self.trust.newest_census() else { return };
        let census = Arc::clone(census);
        out.admit(&self.members.nodes);
        self.freshness.retain(|node| census.member(node).is_some());
        self.installed_elsewhere.retain(|node| census.member(node).is_some());
        self.forget_versions();
        self.forget_retired_devices();
        self.update_leases_for_census(out);
        for rollout in self.rollouts.iter_mut() {
            let roster = Arc::clone(&rollout.roster);
            let stays = |node: Option<&NodeId>| node.is_some_and(|node| census.member(node).is_some());
            rollout.view.retain_heard(|rank| stays(roster.members.get(rank)));
            rollout.view.jurors().retain(|seat| stays(roster.jury.get(seat)));
        }
        let gone: Vec<Key> = self
            .registers
            .beacons()
            .filter(|fact| fact.statement.author().is_some_and(|node| census.member(&node).is_none()))
            .map(|fact| fact.key.clone())
            .collect();
        for key in gone {
            self.registers.remove(&key);
        }
    }

    pub(super) fn track(
        &mut self,
        now: Time,
        fact: &Arc<Fact>,
        manifest: &Arc<Manifest>,
        out: &mut impl Outbox,
    ) {
        let Some(mut rollout) = self.new_rollout(fact, manifest, now) else { return };
        out.report(Event::Rollout {
            rollout: rollout.id,
            component: manifest.component.clone(),
            version: manifest.version.clone(),
            order: manifest.order,
            members: rollout.roster.count(),
        });
        rollout.record_earlier_beacons(&self.freshness);
        let id = rollout.id;
        self.rollouts.insert(rollout);
        if let Some(position) = self.rollouts.position(id) {
            self.plan_word_of_presence(position, now);
        }
        for other in self.rollouts.iter_mut() {
            other.review_at = now;
            other.stale |=
                other.manifest.component == manifest.component && other.manifest.order == manifest.order;
        }
        let jitter = self.generator.below(manifest.plan.beacon_period().0 / 4);
        self.beacons.not_after(now + crate::time::Span(jitter));
        self.syncs.speed_up(now);
    }

    /// `None` if the manifest's census is unknown.
    pub(super) fn new_rollout(
        &mut self,
        fact: &Arc<Fact>,
        manifest: &Arc<Manifest>,
        now: Time,
    ) -> Option<Box<Rollout>> {
        let id = RolloutId(fact.id);
        let roster = self.reader.roster(id, manifest, self.trust.census(manifest.census)?);
        let mut rollout =
            Rollout::new(id, Arc::clone(fact), own_build(manifest, &self.platform), roster, now);
        rollout.set_role(&self.me, self.is_device());
        rollout.needs = self.registers.document_needs(fact.id);
        if rollout.only_jury_counts() {
            // Votes go to the jury alone; syncs do not carry them.
            self.registers.exclude_votes_from_sync(id);
        }
        Some(Box::new(rollout))
    }

    /// Rollouts were restored before the platform was known. Once the node has started, it cannot change.
    pub(super) fn set_platform(&mut self, platform: String) {
        if !self.started {
            self.rollouts.iter_mut().for_each(|one| one.manifest = own_build(&one.manifest, &platform));
            self.platform = platform;
        }
    }

    /// Whether another manifest has the same component and order, and a machine could be in both audiences.
    pub(super) fn conflicts(&self, this: &Rollout) -> bool {
        swappable!(conflicts());
        // A retired duplicate still counts: a stop is never undone.
        let duplicates = || {
            let twins = self.twins(this.id, &this.manifest);
            twins.filter(|(_, audience, _)| audience.overlaps(&this.manifest.select))
        };
        mark!(TwinOfBuried if duplicates().any(|(_, _, is_retired)| is_retired));
        mark!(TwinsMeet if duplicates().any(|(_, _, is_retired)| !is_retired));
        duplicates().next().is_some()
    }

    /// Re-derives stale rollouts and persists the ballots behind each change.
    pub(super) fn refresh(&mut self, now: Time, out: &mut impl Outbox) {
        if self.rollouts.iter().all(|rollout| !rollout.stale) {
            return;
        }
        for position in self.rederive_stale(now, out) {
            self.persist_ballots(position, out);
        }
    }

    /// Others' ballots are persisted only once they open or stop something, so no juror can force writes at will. The
    /// rest come back by sync after a restart.
    fn persist_ballots(&mut self, position: Position, out: &mut impl Outbox) {
        let rollout = self.rollouts.at(position);
        let id = rollout.id;
        let open = rollout.derived.open;

        let others = rollout.roster.jury.iter().filter(|juror| **juror != self.me);
        let keys = others
            .flat_map(|juror| [BallotKind::Open, BallotKind::Stop].map(|kind| Key::Ballot(id, *juror, kind)));
        let kept: Vec<SignedFact> = keys
            .filter_map(|key| self.registers.get(&key))
            .filter(
                |fact| matches!(&fact.statement, Statement::Ballot(ballot) if is_decisive(ballot.say, open)),
            )
            .map(|fact| fact.signed.clone())
            .collect();
        for signed in kept {
            self.writes.write(Record::Fact(signed), AfterWrite::Nothing, out);
        }
    }

    /// Returns the rollouts whose open ranks or stop changed.
    pub(super) fn rederive_stale(&mut self, now: Time, out: &mut impl Outbox) -> Vec<Position> {
        let mut moved = Vec::new();
        // Twice, because a stop reaches the other parts of a bundle.
        for position in self.rollouts.positions().chain(self.rollouts.positions()) {
            let rollout = self.rollouts.at(position);
            if !rollout.stale {
                continue;
            }
            let before = rollout.derived;
            let after = self.derive(rollout);
            self.rollouts.at_mut(position).advance(after, now, out);
            if after.stop != before.stop && self.rollouts.at(position).manifest.bundle.is_some() {
                let bundle = self.rollouts.at(position).manifest.bundle.clone();
                self.rollouts.iter_mut().for_each(|part| part.stale |= part.manifest.bundle == bundle);
            }
            if after != before {
                self.schedule.mark_changed();
            }
            if after.stop.is_some() != before.stop.is_some() || after.open != before.open {
                self.rollouts.review_all_at(now);
                moved.push(position);
                self.note_news(now, self.rollouts.at(position).ended());
            }
        }
        if !moved.is_empty() {
            self.review_reserves(out);
        }
        moved
    }
}

/// Documents are persisted on arrival, and ballots once they decide something. Votes and proposals come back by sync.
fn must_persist(statement: &Statement) -> bool {
    swappable!(must_persist(statement));
    match statement {
        Statement::Policy(_)
        | Statement::Census(_)
        | Statement::Inventory(_)
        | Statement::Manifest(_)
        | Statement::Command(_)
        | Statement::Pin(_)
        | Statement::Kill(_)
        | Statement::Directive(_) => true,
        Statement::Ballot(_) | Statement::Vote(_) | Statement::Propose(_) | Statement::Beacon(_) => false,
    }
}

/// Whether a ballot supports the current opening, or a stop.
fn is_decisive(value: BallotValue, open: u32) -> bool {
    swappable!(is_decisive(value));
    match value {
        BallotValue::Open(ranks) => ranks >= open,
        BallotValue::Stop(_) => true,
        BallotValue::Term(_) => false,
    }
}
