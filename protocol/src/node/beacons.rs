//! Schedules, composes and signs this node's beacons, and warns when too few arrive from others.

use std::sync::Arc;

use super::Node;
use super::event::Event;
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{
    BEACON_ACTIVE_MAX, BEACON_BEHIND_MAX, BEACON_BYSTANDER, BEACON_IDLE, BEACON_ON_DEMAND_EVERY,
    BEACON_RESTING, FAST_BEACONS_AFTER_VOTE, FREEZE_AFTER,
};
use crate::facts::health::Health;
use crate::facts::{Beacon, BeaconActive, BeaconInstalled, Fact, Heads, SignedFact, Statement};
use crate::identity::NodeId;
use crate::time::{Span, Time};
use crate::version::AgentVersion;

#[derive(Debug, Default)]
pub(super) struct Beacons {
    count: u32,
    next_at: Option<Time>,
    last_at: Option<Time>,
    latest: Option<(AgentVersion, SignedFact)>,
    /// When the last beacon that states no version was signed.
    last_compatible_at: Option<Time>,
    /// Beacons still to be sent at the plan's period, whatever the fleet's size.
    fast_remaining: u8,
    /// The last beacon that went to all has announced a pause.
    has_said_rest: bool,
}

impl Beacons {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.next_at
    }

    pub(super) fn schedule_now(&mut self, now: Time) {
        self.next_at = Some(now);
    }

    /// A beacon is due no later than `at`.
    pub(super) fn not_after(&mut self, at: Time) {
        self.next_at = Some(self.next_at.map_or(at, |next| next.min(at)));
    }

    /// Peers compare clocks by beacons, and must not go by an old reading for a whole rest.
    pub(super) fn note_clock_change(&mut self, now: Time) {
        if std::mem::take(&mut self.has_said_rest) {
            self.not_after(now);
        }
    }

    /// The next beacons repeat the vote, in case it was lost.
    pub(super) fn speed_up_after_vote(&mut self) {
        self.fast_remaining = FAST_BEACONS_AFTER_VOTE;
    }

    pub(super) fn last_compatible_at(&self) -> Option<Time> {
        self.last_compatible_at
    }
}

/// Detects that the node is being cut off from updates.
#[derive(Debug, Default)]
pub(super) struct FreezeWatch {
    next_at: Time,
    suspected: bool,
}

impl FreezeWatch {
    pub(super) fn start(&mut self, now: Time) {
        self.next_at = now + FREEZE_AFTER;
    }

    pub(super) fn next_check(&self) -> Time {
        self.next_at
    }
}

impl Node {
    /// Reports once if too few electors were heard from recently.
    pub(super) fn watch_for_freeze(&mut self, now: Time, out: &mut impl Outbox) {
        if now < self.freeze.next_at {
            return;
        }
        self.freeze.next_at = now + BEACON_IDLE;
        let Some((_, census)) = self.trust.newest_census().filter(|_| self.check_ins.is_none()) else {
            return;
        };
        let (heard, needed) = if self.is_large() {
            (self.syncs.distant.answers(), super::distant::ANSWERS_NEEDED)
        } else {
            let lately = |node: &NodeId| self.freshness.last(node).is_some_and(|at| now < at + FREEZE_AFTER);
            let elector = |node: &NodeId| *node != self.me && census.is_elector(node);
            let heard = self.freshness.nodes().filter(|node| elector(node) && lately(node)).count();
            (u32::try_from(heard).unwrap_or(u32::MAX), self.own_quorum().confirmers())
        };
        let suspected = heard < needed && !self.links.is_empty();
        if suspected && !self.freeze.suspected {
            out.report(Event::FreezeSuspected { heard, needed });
        }
        self.freeze.suspected = suspected;
    }

    fn period_in(&self, rollout: &Rollout, now: Time) -> Span {
        let plan = &rollout.manifest.plan;
        let roster = &rollout.roster;
        let open = rollout.derived.open;
        let leads = || roster.leader(rollout.derived.term) == Some(self.me);
        // The end of a rollout and a new vote should spread quickly.
        if self.beacons.fast_remaining > 0 || rollout.ended() && !roster.is_large || leads() {
            return plan.beacon_period();
        }
        let member = rollout.my_rank.filter(|rank| *rank < open).map(|_| {
            let on_trial = rollout.install.is_on_trial(plan, rollout.timers.since, now);
            if on_trial { roster.member_period(plan, open) } else { roster.quiet_period(plan, open) }
        });
        let juror = rollout.is_juror.then(|| roster.juror_period(plan));
        member.into_iter().chain(juror).min().unwrap_or_else(|| plan.beacon_period())
    }

    fn my_period(&self, now: Time) -> Span {
        let live = || self.rollouts.live(now);
        match live().filter(|rollout| rollout.takes_part()).map(|rollout| self.period_in(rollout, now)).min()
        {
            Some(_) if self.beacons.has_said_rest && self.is_resting(now) => BEACON_RESTING,
            Some(period) => period,
            None if live().next().is_some() => BEACON_BYSTANDER,
            None => BEACON_IDLE,
        }
    }

    pub(super) fn beacon_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if !self.may_sign() || self.is_device() {
            self.beacons.next_at = None;
            return;
        }
        let period = self.my_period(now);
        if let Some(last) = self.beacons.last_at {
            self.beacons.not_after(last + period);
        } else {
            self.beacons.not_after(now);
        }
        if self.beacons.next_at.is_some_and(|at| at <= now) {
            if let Some(latest) = self.unchanged_beacon_waits_until(now) {
                self.beacons.last_at = Some(now);
                self.beacons.next_at = Some(latest);
                return;
            }
            let due = self.beacons_due(now);
            if due.is_empty() {
                self.beacons.last_at = Some(now);
            } else {
                self.beacons.fast_remaining = self.beacons.fast_remaining.saturating_sub(1);
            }
            for version in due {
                let fact = self.sign_beacon(now, version, out);
                self.spread_beacon(now, &fact, out);
            }
            let has_said_rest = self.is_resting(now);
            // Twice, in case one is lost.
            let period = if std::mem::replace(&mut self.beacons.has_said_rest, has_said_rest) {
                self.my_period(now)
            } else {
                period
            };
            // Jitter keeps nodes that started together from sending together.
            let jitter = self.generator.below(period.0 / 8 + 1);
            self.beacons.next_at = Some(now + period - Span(jitter));
        }
    }

    /// A beacon for a peer of this agent version. Newly signed to prove freshness, subject to a rate limit.
    fn beacon_on_demand(
        &mut self,
        now: Time,
        agent: AgentVersion,
        out: &mut impl Outbox,
    ) -> Option<SignedFact> {
        if !self.is_watched_by_all() {
            return None;
        }
        let latest = self.latest_beacon(agent);
        let version = self.beacon_version(agent);
        let recent = self.beacons.last_at.is_some_and(|at| now < at + BEACON_ON_DEMAND_EVERY);
        let is_for_all = latest.as_ref().is_none_or(|(needs, _)| *needs == version);
        if recent && is_for_all || !self.may_sign() {
            latest.map(|(_, signed)| signed)
        } else {
            Some(self.sign_beacon(now, version, out).signed.clone())
        }
    }

    /// Newly signed if the peer may be waiting for it. Without a full mesh, peers ask for news instead.
    pub(super) fn beacon_for_sync(
        &mut self,
        now: Time,
        agent: AgentVersion,
        out: &mut impl Outbox,
    ) -> Option<SignedFact> {
        if self.is_all_to_all() && !self.is_routed() {
            self.beacon_on_demand(now, agent, out)
        } else {
            self.cached_beacon(agent)
        }
    }

    /// `None` unless all nodes track this node's beacons.
    pub(super) fn cached_beacon(&self, agent: AgentVersion) -> Option<SignedFact> {
        self.latest_beacon(agent).map(|(_, signed)| signed).filter(|_| self.is_watched_by_all())
    }

    /// The newest beacon that `agent` understands, with its minimum version.
    fn latest_beacon(&self, agent: AgentVersion) -> Option<(AgentVersion, SignedFact)> {
        let (needs, signed) = self.beacons.latest.clone()?;
        if needs <= agent {
            return Some((needs, signed));
        }
        self.newest_beacon(&self.me, |needs| needs <= agent).map(|fact| (fact.needs, fact.signed.clone()))
    }

    pub(super) fn sign_beacon(&mut self, now: Time, agent: AgentVersion, out: &mut impl Outbox) -> Arc<Fact> {
        self.beacons.count = self.beacons.count.saturating_add(1).min(Beacon::LAST - 1);
        self.beacons.last_at = Some(now);
        if agent.is_first() {
            self.beacons.last_compatible_at = Some(now);
        }
        let beacon = self.compose_beacon(agent, now);
        let fact = self.sign(Statement::Beacon(beacon), out);
        self.beacons.latest = Some((fact.needs, fact.signed.clone()));
        self.merge(now, &fact, out);
        fact
    }

    pub(super) fn compose_beacon(&self, agent: AgentVersion, now: Time) -> Beacon {
        let mut live: Vec<&Rollout> = self
            .rollouts
            .iter()
            .filter(|rollout| rollout.needs <= agent)
            .filter(|rollout| rollout.settled_at.is_none() || rollout.is_stopped())
            .collect();
        // Space is limited: recent stops go first, settled ones last.
        live.sort_by_key(|rollout| match (rollout.is_stopped(), rollout.settled_at) {
            (true, None) => (0, Time(0)),
            (false, _) => (1, Time(0)),
            (true, Some(at)) => (2, Time(u64::MAX - at.0)),
        });
        if live.len() > BEACON_ACTIVE_MAX {
            // A node about to switch must learn of every stop, even a settled one.
            live.sort_by_key(|rollout| !rollout.is_stopped());
        }
        // Even without the reasons, this tells a machine that lacks a release from one that has no such component.
        live.extend(self.lacking().filter(|rollout| rollout.needs <= agent && rollout.settled_at.is_some()));
        let behind = self.lacking().filter(|_| !agent.is_first()).take(BEACON_BEHIND_MAX);
        let active = live.into_iter().map(|rollout| BeaconActive {
            rollout: rollout.id,
            open: rollout.derived.open,
            stop: rollout.is_stopped(),
        });
        let installed = self.components.values().filter_map(|component| {
            let slot = component.running()?;
            let healthy = component.report.as_ref().is_some_and(|r| r.health == Health::Healthy);
            Some(BeaconInstalled { rollout: slot.rollout, healthy })
        });
        let has_schedule =
            |rollout: &Rollout| rollout.needs <= agent && !rollout.manifest.plan.schedule.is_empty();
        Beacon {
            node: self.me,
            boot: self.signer.boot().unwrap_or(0),
            incarnation: self.signer.incarnation,
            count: self.beacons.count,
            heads: self.heads(agent),
            active: active.take(BEACON_ACTIVE_MAX).collect(),
            installed: super::installed::page(installed.collect(), self.beacons.count),
            addresses: self.addresses.clone(),
            needs_agent: agent,
            clock: self.clocks.own(now).filter(|_| self.rollouts.iter().any(has_schedule)),
            rests: !agent.is_first() && self.is_resting(now),
            behind: behind.map(|rollout| self.why_lacking(rollout, now)).collect(),
        }
    }

    /// Covers only the facts that `agent` understands.
    pub(super) fn heads(&self, agent: AgentVersion) -> Heads {
        let mut facts = [0; 8];
        facts.copy_from_slice(&self.registers.digest_for(agent).0[..8]);
        let (policy, census) = self.trust.newest_if(|id| self.registers.document_needs(id) <= agent);
        Heads { policy, census, facts: u64::from_be_bytes(facts) }
    }
}
