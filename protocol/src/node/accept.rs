//! Validates facts without changing any state. Validity depends on a fact's bytes and the documents that it refers to,
//! never on the reader or the time.
//!
//! Cheap checks come first and the signature last, so that refusing costs less than sending.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Node;
use super::event::Refusal;
use super::withdrawn::Ruling;
use crate::bounds::{COMPONENTS_MAX, COMPONENTS_OF_KEY_MAX, POLICIES_MAX};
use crate::facts::{BadFact, BallotValue, Fact, Key, SignedFact, Statement, StopReason};
use crate::identity::{NodeId, PublicKey};
use crate::marks::mark;
use crate::rollout::roster::Roster;
use crate::trust::command::{Command, CommandKind, Instruction, Waiver};
use crate::trust::manifest::Manifest;
use crate::trust::policy::{Policy, Role, RoleName};
use crate::trust::scope::Subject;

impl Node {
    /// Returns the fact if it is valid and new, and `None` if its register already holds the same or a greater one.
    pub(super) fn validate_if_new(&self, signed: &SignedFact) -> Result<Option<Arc<Fact>>, Refusal> {
        self.validate_decoded_if_new(self.reader.fact(self.fleet, signed))
    }

    pub(super) fn validate_decoded_if_new(
        &self,
        fact: Result<Arc<Fact>, BadFact>,
    ) -> Result<Option<Arc<Fact>>, Refusal> {
        let fact = fact.map_err(|bad| match bad {
            BadFact::OtherFleet => Refusal::OtherFleet,
            BadFact::Signatures => Refusal::Unsigned,
            BadFact::NeedsAgent(_) => Refusal::NeedsAgent,
            _ => Refusal::BadFact,
        })?;
        if !self.understands(&fact) {
            return Err(Refusal::NeedsAgent);
        }
        if !self.registers.is_new(&fact) {
            mark!(EquivocationRefused if self.registers.get(&fact.key)
                .is_some_and(|held| held.rank == fact.rank && held.id != fact.id));
            return Ok(None);
        }
        let checked = self.check(&fact);
        mark!(NoSeatRefused if checked == Err(Refusal::NoSeat));
        mark!(CollectedRefused if checked == Err(Refusal::Collected));
        checked?;
        Ok(Some(fact))
    }

    fn check(&self, fact: &Arc<Fact>) -> Result<(), Refusal> {
        match &fact.statement {
            Statement::Policy(policy) => self.check_policy(fact, policy),
            Statement::Census(census) => {
                let policy = self.trust.policy(census.policy).ok_or(Refusal::MissingParent)?;
                let duplicates =
                    self.trust.censuses(census.version).filter(|(_, held)| held.policy == census.policy);
                if duplicates.count() >= 2 {
                    return Err(Refusal::Full);
                }
                self.signed_by(fact, policy, RoleName::Enrol)
            }
            Statement::Inventory(inventory) => {
                let policy = self.trust.policy(inventory.policy).ok_or(Refusal::MissingParent)?;
                self.signed_by(fact, policy, RoleName::Enrol)
            }
            Statement::Manifest(manifest) => self.check_manifest(fact, manifest),
            Statement::Command(command) => self.check_command(fact, command),
            Statement::Pin(pin) => self.check_operators(fact, pin.policy),
            Statement::Kill(kill) => self.check_operators(fact, kill.policy),
            Statement::Directive(directive) => self.check_operators(fact, directive.policy),
            Statement::Vote(vote) => {
                let roster = self.roster_of(fact)?;
                roster.rank(&vote.node).ok_or(Refusal::NoSeat)?;
                self.check_agent_version(fact)?;
                self.signed_by_author(fact)
            }
            Statement::Ballot(ballot) => {
                let roster = self.roster_of(fact)?;
                if !roster.is_juror(&ballot.juror) {
                    return Err(Refusal::NoSeat);
                }
                if matches!(ballot.say, BallotValue::Open(open) if open > roster.done()) {
                    return Err(Refusal::OutOfRange);
                }
                // A juror has no such reason to stop this release.
                let is_unknown = |manifest: &Manifest| match ballot.say {
                    BallotValue::Stop(StopReason::Comparison) => !manifest.plan.is_measured(),
                    BallotValue::Stop(StopReason::Bundle) => manifest.bundle.is_none(),
                    BallotValue::Stop(StopReason::Recall) => !manifest.may_be_recalled(),
                    BallotValue::Stop(StopReason::Superseded) => !manifest.weighs_evidence(),
                    _ => false,
                };
                if self.rollouts.get(ballot.rollout).is_some_and(|rollout| is_unknown(&rollout.manifest)) {
                    return Err(Refusal::OutOfRange);
                }
                self.check_agent_version(fact)?;
                self.signed_by_author(fact)
            }
            Statement::Propose(propose) => {
                let roster = self.roster_of(fact)?;
                if !roster.is_leader(propose.term, propose.leader) {
                    return Err(Refusal::NoSeat);
                }
                if propose.open > roster.done() {
                    return Err(Refusal::OutOfRange);
                }
                self.check_agent_version(fact)?;
                self.signed_by_author(fact)
            }
            Statement::Beacon(beacon) => {
                if !self.is_member(&beacon.node) {
                    return Err(Refusal::NotAMember);
                }
                // After a lost disk its own beacon tells it its last boot, and comes before any rollout does.
                let is_recalled = beacon.node == self.me && self.is_recovering();
                if !self.is_needed(beacon.needs_agent) && !is_recalled {
                    return Err(Refusal::MissingParent);
                }
                self.signed_by_author(fact)
            }
        }
    }

    fn check_policy(&self, fact: &Arc<Fact>, policy: &Policy) -> Result<(), Refusal> {
        if policy.version == 1 {
            if policy.founds() != self.fleet {
                return Err(Refusal::OtherFleet);
            }
            return self.signed_by(fact, policy, RoleName::Root);
        }
        if self.trust.policy_count() >= POLICIES_MAX || self.trust.policies(policy.version).count() >= 2 {
            return Err(Refusal::Full);
        }
        let mut before = self.trust.policies(policy.version - 1).peekable();
        if before.peek().is_none() {
            return Err(Refusal::MissingParent);
        }
        let (_, parent) = before.find(|(id, _)| **id == policy.previous).ok_or(Refusal::BrokenChain)?;
        if policy.epoch < parent.epoch {
            return Err(Refusal::BrokenChain);
        }
        // TUF 5.3.4: signed by the thresholds of both the trusted and the new root.
        self.signed_by(fact, parent, RoleName::Root)?;
        self.signed_by(fact, policy, RoleName::Root)
    }

    fn check_manifest(&self, fact: &Arc<Fact>, manifest: &Manifest) -> Result<(), Refusal> {
        let Key::Manifest(component, order, rollout) = &fact.key else { return Err(Refusal::BadFact) };
        if self.is_obsolete(manifest, *rollout, self.needs_with_parents(fact)) {
            return Err(Refusal::Collected);
        }
        let policy = self.trust.policy(manifest.policy).ok_or(Refusal::MissingParent)?;
        if manifest.order.epoch > policy.epoch {
            return Err(Refusal::OutOfRange);
        }
        self.trust.census(manifest.census).ok_or(Refusal::MissingParent)?;
        if manifest.labelled.as_ref().is_some_and(|one| one.inventory > self.trust.inventory_rank()) {
            return Err(Refusal::MissingParent);
        }
        if self.is_withdrawn(fact, Some(*rollout), RoleName::Release) {
            return Err(Refusal::StalePolicy);
        }
        let of_component: Vec<_> = self
            .rollouts
            .with_reserves_of(component)
            .filter(|r| self.ruling(r) != Some(Ruling::Void))
            .collect();
        // Two with its very audience already stop everything that it would.
        let is_duplicate =
            |other: &Manifest| other.order == *order && other.select.is_same_as(&manifest.select);
        let duplicates = of_component.iter().filter(|r| is_duplicate(&r.manifest)).count();
        let components: BTreeSet<_> = self.rollouts.iter().map(|r| &r.manifest.component).collect();
        mark!(ThirdTwinRefused if duplicates >= 2);
        if duplicates >= 2 || (of_component.is_empty() && components.len() >= COMPONENTS_MAX) {
            return Err(Refusal::Full);
        }
        self.signed_by(fact, policy, RoleName::Release)?;
        if !self.has_signers_with_room(fact, manifest, policy) {
            return Err(Refusal::Full);
        }
        // Signatures are not part of a fact's id, so a copy stripped of approvals would shut out the complete one.
        let is_signed = |role: &Role| fact.role_signed_if(role, |one| self.reader.is_signed(fact, one));
        let is_approved = policy.approvals().iter().all(|approval| is_signed(&approval.role()));
        if is_approved && policy.allows_lane(manifest.plan.lane, is_signed) {
            Ok(())
        } else {
            Err(Refusal::Unsigned)
        }
    }

    /// Whether the threshold is met without the limited keys that have used up their share of the components.
    fn has_signers_with_room(&self, fact: &Arc<Fact>, manifest: &Manifest, policy: &Policy) -> bool {
        if policy.limited_keys().next().is_none() {
            return true;
        }
        let role = policy.role_for(RoleName::Release, Subject::release(manifest));
        fact.role_signed_if(&role, |one| {
            let is_limited = policy.limit_of(&one.key).is_some();
            if is_limited && self.other_components_signed_by(one.key, manifest) >= COMPONENTS_OF_KEY_MAX {
                return false;
            }
            self.reader.is_signed(fact, one)
        })
    }

    fn other_components_signed_by(&self, key: PublicKey, manifest: &Manifest) -> usize {
        let mut components = BTreeSet::new();
        for rollout in self.rollouts.iter() {
            let is_limited =
                self.trust.policy(rollout.manifest.policy).is_some_and(|then| then.limit_of(&key).is_some());
            if is_limited && self.release_signers(rollout).iter().any(|signer| signer.key == key) {
                components.insert(&rollout.manifest.component);
            }
        }
        components.remove(&manifest.component);
        components.len()
    }

    fn check_command(&self, fact: &Arc<Fact>, command: &Command) -> Result<(), Refusal> {
        let rollout = self.rollouts.get(command.rollout).ok_or_else(|| self.unknown_rollout_refusal(fact))?;
        if command.policy < rollout.manifest.policy {
            return Err(Refusal::StalePolicy);
        }
        let is_in_range = match command.instruction {
            Instruction::Promote(open) | Instruction::Waive(Waiver { open, .. }) => {
                open <= rollout.roster.done()
            }
            Instruction::Approve(ring) => {
                let plan = &rollout.manifest.plan;
                (ring as usize) < plan.rings.len()
                    || plan.canary.approve && ring as usize == plan.canary_approval()
            }
            Instruction::Flow { .. } | Instruction::Stop => true,
        };
        if !is_in_range {
            return Err(Refusal::OutOfRange);
        }
        // A member that cannot read a waiver only goes on waiting.
        if command.kind() != CommandKind::Waive {
            self.check_agent_version(fact)?;
        }
        self.check_operators(fact, command.policy)
    }

    fn check_operators(&self, fact: &Arc<Fact>, policy: u32) -> Result<(), Refusal> {
        let policy = self.trust.policy(policy).ok_or(Refusal::MissingParent)?;
        if self.is_withdrawn(fact, None, RoleName::Operator) {
            return Err(Refusal::StalePolicy);
        }
        self.signed_by(fact, policy, RoleName::Operator)
    }

    /// A fact must not need a newer agent than its rollout does, or other members could not read it.
    fn check_agent_version(&self, fact: &Fact) -> Result<(), Refusal> {
        let document = fact.key.document().map(|document| self.registers.document_needs(document));
        if fact.needs > document.unwrap_or_default() { Err(Refusal::OutOfRange) } else { Ok(()) }
    }

    fn roster_of(&self, fact: &Fact) -> Result<&Roster, Refusal> {
        let rollout = fact.key.rollout().and_then(|id| self.rollouts.get(id));
        rollout.map(|r| r.roster.as_ref()).ok_or_else(|| self.unknown_rollout_refusal(fact))
    }

    fn unknown_rollout_refusal(&self, fact: &Fact) -> Refusal {
        match fact.key.rollout() {
            Some(id) if self.tombstones.contains(id) => Refusal::Collected,
            Some(id) if self.versions.is_too_old_for(id) => Refusal::NeedsAgent,
            _ => Refusal::MissingParent,
        }
    }

    /// Whether the newest census lists the node.
    pub(super) fn is_member(&self, node: &NodeId) -> bool {
        self.trust.newest_census().is_some_and(|(_, census)| census.member(node).is_some())
    }

    pub(super) fn signed_by(&self, fact: &Arc<Fact>, policy: &Policy, role: RoleName) -> Result<(), Refusal> {
        if self.meets_threshold(fact, policy, role) {
            return Ok(());
        }
        mark!(TooFewSignersRefused);
        Err(Refusal::Unsigned)
    }

    /// Whether enough keys have signed whose scope covers the fact.
    pub(super) fn meets_threshold(&self, fact: &Arc<Fact>, policy: &Policy, role: RoleName) -> bool {
        let subject = match &fact.statement {
            Statement::Manifest(manifest) => Subject::release(manifest),
            Statement::Command(command) => match self.rollouts.get(command.rollout) {
                Some(rollout) => Subject::command(command, &rollout.manifest),
                None => Subject::default(),
            },
            Statement::Pin(pin) => Subject::pin(pin),
            _ => Subject::default(),
        };
        fact.role_signed_if(&policy.role_for(role, subject), |one| self.reader.is_signed(fact, one))
    }

    fn signed_by_author(&self, fact: &Arc<Fact>) -> Result<(), Refusal> {
        if fact.author_signed_if(|one| self.reader.is_signed(fact, one)) {
            return Ok(());
        }
        mark!(ForgeryRefused);
        Err(Refusal::Unsigned)
    }
}
