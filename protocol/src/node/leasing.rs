//! A machine's side of [leases](crate::lease): gets one before a trial, renews it, and gives it back.
//!
//! It asks one grantor first, and all only if that one agrees. So waiting costs little, and machines that ask at the
//! same moment do not split the grantors between them. In a large fleet that one also
//! [calls the roll](super::roll_call).

use super::Node;
use super::event::Stage;
use super::outbox::Outbox;
use super::rollout::Rollout;
use super::upgrades::UpgradePhase;
use crate::bounds::{
    LEASE_ANSWER_TIMEOUT, LEASE_BEGIN_WITHIN, LEASE_PENDING_PAUSE_MIN, LEASE_RENEW_EVERY, LEASE_REPEAT_EVERY,
    LEASE_RETRY, LEASE_RETRY_LARGE, TRIAL_BOOTS_MAX, TRIAL_EXTRA,
};
use crate::committee::majority;
use crate::facts::RolloutId;
use crate::identity::NodeId;
use crate::lease::budget::patience::Patience;
use crate::lease::{Answer, Claim, Place};
use crate::mutations::swappable;
use crate::small_map::SmallSet;
use crate::time::{Span, Time};
use crate::trust::census::Member;
use crate::trust::lane::Lane;
use crate::trust::manifest::Manifest;
use crate::trust::plan::Rung;
use crate::trust::unavailable::{Unavailable, machines};
use crate::wire::frame::Frame;

#[derive(Debug, Default)]
pub(super) struct Leasing {
    /// The rollouts that lacked only a lease in this pass.
    pub(super) wanted: Vec<RolloutId>,
    request: Option<Box<Request>>,
    /// Requests in this boot.
    count: u32,
    /// Picks the grantor to ask first: a quarter of it, so that all who wait mostly ask the same.
    turn: usize,
    /// Picks it instead where it calls the roll.
    patience: Patience,
    /// Free places of zone and fleet, as a grantor named them.
    hint: Option<(u32, u32)>,
    /// The next step: to ask again, give up, or renew.
    pub(super) deadline: Option<Time>,
    pub(super) upgrade_phase: UpgradePhase,
    /// The grantors may have an endless lease of this machine from before its last start.
    owes_release: bool,
}

impl Leasing {
    pub(super) fn set_upgrade_phase(&mut self, phase: UpgradePhase) {
        self.owes_release |= phase != UpgradePhase::None;
        self.upgrade_phase = phase;
    }

    fn next_round(&mut self, boot: u32) -> u64 {
        self.count = self.count.saturating_add(1);
        u64::from(boot) << 33 | u64::from(self.count) << 1
    }
}

#[derive(Debug)]
struct Request {
    /// Even. The next number releases it.
    round: u64,
    rollout: RolloutId,
    budget: Unavailable,
    claim: Claim,
    asked_at: Time,
    /// `None` once all are asked.
    only: Option<NodeId>,
    /// When it stops waiting for the answers of all. `None` while only one is asked.
    gives_up_at: Option<Time>,
    granted: SmallSet<NodeId>,
    refused: SmallSet<NodeId>,
    is_held: bool,
}

/// The longest that a trial can take, restarts included.
fn lease_seconds(manifest: &Manifest) -> u32 {
    if manifest.is_upgrade() {
        return Claim::ENDLESS_S;
    }
    let plan = &manifest.plan;
    let longest =
        plan.trial_time().times(u64::from(TRIAL_BOOTS_MAX) + 2).0 + TRIAL_EXTRA.0 + LEASE_BEGIN_WITHIN.0;
    u32::try_from(longest / 1000).unwrap_or(u32::MAX)
}

impl Node {
    /// Whether a trial may begin as far as budgets go. A lease serves new trials only briefly, so others get their turn.
    pub(super) fn has_lease_for(&self, rollout: &Rollout, now: Time) -> bool {
        swappable!(has_lease_for());
        let plan = &rollout.manifest.plan;
        !self.needs_lease(rollout)
            || self.is_lease_waived(rollout, now)
            || self.leasing.request.as_ref().is_some_and(|request| {
                request.is_held
                    && request.budget == plan.unavailable
                    && request.claim.lasts_s >= lease_seconds(&rollout.manifest)
                    && now < request.asked_at + LEASE_BEGIN_WITHIN
            })
    }

    fn needs_lease(&self, rollout: &Rollout) -> bool {
        // It has a place already, and the release may be what mends it.
        if self.leasing.upgrade_phase != UpgradePhase::None {
            return false;
        }
        let reaches_grantors = self.enrolled && !self.is_device() && !rollout.needs_no_jury();
        !rollout.manifest.plan.unavailable.is_empty() && reaches_grantors && !self.is_first_install(rollout)
    }

    /// Also true after a restart inside a trial, when only the grantors know of the lease.
    fn uses_lease(&self) -> bool {
        self.leasing.upgrade_phase != UpgradePhase::None || self.has_trial_under_budget()
    }

    fn has_trial_under_budget(&self) -> bool {
        self.rollouts.iter().any(|rollout| {
            let install = &rollout.install;
            let is_busy =
                install.stage == Stage::Freshening || install.is_in_progress() && !install.cannot_revert();
            is_busy && !rollout.manifest.plan.unavailable.is_empty()
        })
    }

    /// Call after the installs have advanced.
    pub(super) fn lease_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let wanted = std::mem::take(&mut self.leasing.wanted);
        let is_due = self.leasing.deadline.take_if(|at| *at <= now).is_some();
        let Some(request) = &self.leasing.request else {
            self.release_after_upgrade(now, out);
            let may_ask = self.leasing.deadline.is_none() && !self.awaits_end_of_shared_leases();
            if !wanted.is_empty() && may_ask && !self.uses_lease() {
                self.ask_for_lease(wanted[self.leasing.count as usize % wanted.len()], now, out);
            }
            return;
        };
        let quorum = self.own_quorum();
        let refusals_max = if request.only.is_some() { 0 } else { quorum.jurors - quorum.quorum };
        let is_late = is_due && request.gives_up_at.is_none_or(|at| at <= now);
        if request.is_held && self.uses_lease() {
            if is_due && self.has_trial_under_budget() {
                self.leasing.deadline = Some(now + LEASE_RENEW_EVERY);
                self.send_claim(now, out);
            }
        } else if request.is_held || !wanted.contains(&request.rollout) {
            self.release_lease(now, Span(1), out);
        } else if is_late || request.refused.len() > refusals_max as usize {
            self.ask_again_later(now, out);
        } else if is_due {
            self.repeat_claim(now, out);
        } else if request.only.is_some() && !request.granted.is_empty() {
            self.ask_all(now, out);
        }
    }

    fn ask_all(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(request) = &mut self.leasing.request else { return };
        request.only = None;
        request.gives_up_at = Some(now + LEASE_ANSWER_TIMEOUT);
        self.leasing.deadline = Some(now + LEASE_REPEAT_EVERY);
        self.send_claim(now, out);
    }

    /// Where no more than a quorum can be reached, one lost frame would otherwise undo the grants of all the others.
    fn repeat_claim(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(request) = &self.leasing.request else { return };
        let round = request.round;
        let claim = request.claim;
        let mut silent = self.asked(request);
        silent.retain(|grantor| !request.granted.contains(grantor) && !request.refused.contains(grantor));
        self.leasing.deadline = Some(now + LEASE_REPEAT_EVERY);
        for grantor in silent {
            self.send_lease_request(now, grantor, round, Some(claim), out);
        }
    }

    /// No reminder would reach a machine that is off by the time of the next upgrade.
    fn release_after_upgrade(&mut self, now: Time, out: &mut impl Outbox) {
        if !self.leasing.owes_release || self.uses_lease() {
            return;
        }
        let Some(boot) = self.signer.boot() else { return };
        self.leasing.owes_release = false;
        let round = self.leasing.next_round(boot);
        let grantors = self.grantors().to_vec();
        for grantor in grantors {
            self.send_lease_request(now, grantor, round + 1, None, out);
        }
    }

    /// An upgrade takes this machine down, so a majority must be up without it, unless the fleet is too small for that.
    fn grants_needed(&self) -> usize {
        let quorum = self.own_quorum().quorum as usize;
        let Some(request) = &self.leasing.request else { return quorum };
        if !request.claim.is_endless() || !self.is_grantor(&self.me) {
            return quorum;
        }
        let grantors = self.grantors().len();
        quorum.max(grantors.min(majority(grantors) + 1))
    }

    fn ask_for_lease(&mut self, id: RolloutId, now: Time, out: &mut impl Outbox) {
        let Some(Rollout { manifest, .. }) = self.rollouts.get(id) else { return };
        let budget = manifest.plan.unavailable;
        let lasts_s = lease_seconds(manifest);
        let Some((_, census)) = self.trust.newest_census() else { return };
        let Some(zone) = census.member(&self.me).map(|me| me.zone) else { return };
        // A share is of the machines with replicas, if the release has them.
        let placed = self.rollouts.get(id).filter(|rollout| rollout.manifest.placement.is_some());
        let counts = |one: &&Member| placed.is_none_or(|rollout| rollout.roster.rank(&one.node).is_some());
        let counted =
            || census.always_on().filter(counts).filter(|one| self.share_budget(&self.me, &one.node));
        let of_zone = |size: Rung| machines(size, counted().filter(|one| one.zone == zone).count());
        let sizes = (budget.zone.map(of_zone), budget.fleet.map(|size| machines(size, counted().count())));
        let spread = if self.is_large() { self.draw(1 << 20) } else { 0 };
        let first = u32::try_from(spread).unwrap_or(0);
        let numbers = self.leasing.hint.take().unwrap_or((first, first));
        let place =
            |of: Option<u32>, number: u32| of.map(|of| Place { number: number % of.max(1), of: of.max(1) });
        let claim = Claim { zone: place(sizes.0, numbers.0), fleet: place(sizes.1, numbers.1), lasts_s };

        let offset = self.first_grantor_offset(zone, claim, now);
        let (Some(only), Some(boot)) = (self.first_grantor(offset, now), self.signer.boot()) else { return };
        let round = self.leasing.next_round(boot);
        self.leasing.request = Some(Box::new(Request {
            round,
            rollout: id,
            budget,
            claim,
            asked_at: now,
            only: Some(only),
            gives_up_at: None,
            granted: SmallSet::default(),
            refused: SmallSet::default(),
            is_held: false,
        }));
        self.leasing.deadline = Some(now + LEASE_ANSWER_TIMEOUT);
        self.send_claim(now, out);
    }

    fn first_grantor_offset(&mut self, zone: u16, claim: Claim, now: Time) -> usize {
        let of_zone = if self.is_large() { usize::from(zone) } else { 0 };
        if !self.uses_roll_calls() {
            return of_zone + self.leasing.turn / 4;
        }
        let passed_over = self.leasing.patience.ask(now);
        // One call of the whole fleet serves all zones.
        if claim.fleet.is_some() { passed_over } else { of_zone.saturating_add(passed_over) }
    }

    /// Passes over those that are silent, if it hears from any.
    fn first_grantor(&self, offset: usize, now: Time) -> Option<NodeId> {
        let all = self.grantors();
        let first = offset.checked_rem(all.len())?;
        let is_heard = |node: &&NodeId| {
            self.is_large() || **node == self.me || self.freshness.is_fresh(node, now, LEASE_RETRY_LARGE)
        };
        all[first..].iter().chain(&all[..first]).find(is_heard).or(all.get(first)).copied()
    }

    fn ask_again_later(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(request) = &self.leasing.request else { return };
        let id = request.rollout;
        let is_refused = !request.refused.is_empty();
        let is_first = request.only.is_some();
        self.leasing.turn = self.leasing.turn.wrapping_add(if is_first && !is_refused { 4 } else { 1 });
        if is_first && !is_refused && self.uses_roll_calls() {
            self.leasing.patience.note_silence();
        }
        let has_hint = self.leasing.hint.is_some() && is_first;
        let Some(rollout) = self.rollouts.get_mut(id) else { return };
        rollout.install.lease_refused = Some(is_refused && !has_hint);
        // Whoever asks more often gets the next free place.
        let quarters = match rollout.manifest.plan.lane {
            _ if has_hint => 0,
            Lane::Critical => 1,
            Lane::High => 2,
            Lane::Normal => 4,
            Lane::Low => 8,
        };
        let pause = if self.is_large() { LEASE_RETRY_LARGE } else { LEASE_RETRY }.0 * quarters / 4;
        let pause = Span(20 + pause / 2 + self.generator.below(pause + 20));
        self.release_lease(now, pause, out);
    }

    fn release_lease(&mut self, now: Time, pause: Span, out: &mut impl Outbox) {
        let Some(request) = self.leasing.request.take() else { return };
        self.leasing.deadline = Some(now + pause);
        for grantor in self.asked(&request).into_iter().filter(|one| !request.refused.contains(one)) {
            self.send_lease_request(now, grantor, request.round + 1, None, out);
        }
    }

    fn asked(&self, request: &Request) -> Vec<NodeId> {
        request.only.map_or_else(|| self.grantors().to_vec(), |only| vec![only])
    }

    fn send_claim(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(request) = &mut self.leasing.request else { return };
        request.refused.clear();
        let round = request.round;
        let claim = request.claim;
        if let Some(first) = request.only
            && self.uses_roll_calls()
        {
            if first == self.me {
                self.handle_first_lease_request(now, first, round, claim, out);
            } else {
                out.send(first, Frame::FirstLeaseRequest { round, claim }.encode());
            }
            return;
        }
        for grantor in self.leasing.request.as_ref().map(|request| self.asked(request)).unwrap_or_default() {
            self.send_lease_request(now, grantor, round, Some(claim), out);
        }
    }

    fn send_lease_request(
        &mut self,
        now: Time,
        to: NodeId,
        round: u64,
        claim: Option<Claim>,
        out: &mut impl Outbox,
    ) {
        if to == self.me {
            self.handle_lease_request(now, to, round, claim, out);
        } else {
            out.send(to, Frame::LeaseRequest { round, claim }.encode());
        }
    }

    /// The first grantor is still calling the roll. That is no refusal, so the machine soon asks it again.
    pub(super) fn handle_lease_pending(&mut self, now: Time, from: NodeId, round: u64, wait_ms: u32) {
        let is_meant = |request: &Request| {
            request.round == round && request.only == Some(from) && request.granted.is_empty()
        };
        let Some(request) = self.leasing.request.take_if(|request| is_meant(request)) else { return };
        if let Some(rollout) = self.rollouts.get_mut(request.rollout) {
            rollout.install.lease_refused.get_or_insert(false);
        }
        let pause = Span(wait_ms.into()).clamp(LEASE_PENDING_PAUSE_MIN, LEASE_RETRY_LARGE);
        self.leasing.deadline = Some(now + pause + Span(self.generator.below(pause.0)));
        self.schedule.mark_changed();
    }

    pub(super) fn handle_lease_answer(
        &mut self,
        now: Time,
        from: NodeId,
        round: u64,
        answer: Answer,
        out: &mut impl Outbox,
    ) {
        let needed = self.grants_needed();
        let is_grantor = self.is_grantor(&from);
        let Some(request) = self.leasing.request.as_mut().filter(|request| request.round == round) else {
            let is_replaced = self.leasing.request.as_ref().is_some_and(|request| request.is_held);
            if answer == Answer::Granted && (is_replaced || !self.uses_lease()) {
                self.send_lease_request(now, from, round.saturating_add(1), None, out);
            }
            return;
        };
        if request.is_held || !is_grantor {
            return;
        }
        self.schedule.mark_changed();
        if request.only == Some(from) {
            self.leasing.patience.note_answer();
        }
        if answer != Answer::Granted {
            request.refused.insert(from);
            self.leasing.hint =
                if let Answer::Taken { zone, fleet } = answer { Some((zone, fleet)) } else { None };
            return;
        }
        request.granted.insert(from);
        if request.granted.len() >= needed {
            self.leasing.patience.end_wait();
            request.is_held = true;
            request.only = None;
            self.leasing.deadline = Some(now + LEASE_RENEW_EVERY);
            if let Some(rollout) = self.rollouts.get_mut(request.rollout) {
                rollout.install.lease_refused = None;
            }
        }
    }
}
