//! Has the components that use a release on this machine judge it too.
//!
//! A back end can answer every request with status 200 and still take its caller down. So each caller's requests are
//! compared with its own past, by the same rules as the release's.

use std::collections::BTreeMap;

use super::Node;
use crate::bounds::PATIENCE_WITH_DATA;
use crate::facts::health::Health;
use crate::measure::traffic::Traffic;
use crate::measure::versus::{Evidence, Fault, History, Symptom, Tally, Verdict, Watched};
use crate::node::rollout::Rollout;
use crate::time::{Span, Time};
use crate::trust::manifest::{ComponentKind, ReleaseOrder};
use crate::trust::names::ComponentName;

const WATCHED: Watched = Watched { errors: true, latency: true, refusals: true, needs_success: false };

pub(super) type Callers = BTreeMap<ComponentName, Caller>;

#[derive(Debug)]
pub(super) struct Caller {
    /// What it ran at the switch. A later release of it says nothing of this one.
    pub(super) order: ReleaseOrder,
    past: History,
    evidence: Evidence,
    /// Its next round of measuring began before the switch.
    is_round_mixed: bool,
    /// It was healthy before, and the switch leaves it no reason to be down.
    must_stay_up: bool,
    health: Health,
    health_since: Time,
    heard_since: Time,
}

impl Caller {
    /// Call after each switch of the release's component.
    pub(super) fn begin_hearing(&mut self, now: Time) {
        self.evidence = Evidence::new(WATCHED, now);
        self.is_round_mixed = true;
        self.health_since = now;
        self.heard_since = now;
    }

    pub(super) fn forget_troubles(&mut self, now: Time) {
        self.evidence.forget_troubles();
        self.health_since = now;
    }

    pub(super) fn add_traffic(&mut self, traffic: &Traffic, now: Time) {
        if !std::mem::take(&mut self.is_round_mixed) {
            self.evidence.add(traffic, &self.past, now);
        }
    }

    /// A process that is restarted again and again has no verdict in between, which is no recovery.
    pub(super) fn note_health(&mut self, health: Health, now: Time) {
        if health != Health::Unknown && std::mem::replace(&mut self.health, health) != health {
            self.health_since = now;
        }
    }

    pub(super) fn evidence(&self) -> (&Evidence, &History) {
        (&self.evidence, &self.past)
    }

    fn downtime(&self, now: Time) -> Option<Fault> {
        let lasted = now.since(self.health_since);
        (self.must_stay_up && self.health == Health::Unhealthy).then(|| Fault {
            symptom: Symptom::Down,
            tally: Tally::default(),
            lasted,
            proven_for: Some(lasted),
            has_served_well: self.health_since.since(self.heard_since) >= PATIENCE_WITH_DATA,
            is_of_errors: false,
        })
    }

    /// Only a fault counts, since the caller itself is not on trial.
    pub(super) fn verdict(&self, now: Time) -> Verdict {
        let verdict = self.evidence.verdict(&self.past, now);
        if verdict.fault().is_some() {
            return verdict;
        }
        self.downtime(now).map_or(Verdict::Sound, Verdict::of)
    }

    /// See [`Evidence::fault_of_first_requests`].
    pub(super) fn fault_of_first_requests(&self, now: Time) -> Option<Fault> {
        let downtime = self.downtime(now).filter(|fault| !fault.has_served_well && fault.is_due());
        self.evidence.fault_of_first_requests(&self.past, now).or(downtime)
    }

    /// See [`Evidence::is_free_of`].
    pub(super) fn is_free_of(&self, fault: &Fault, now: Time) -> Option<bool> {
        const UP_FOR: Span = Span::seconds(5);
        if fault.symptom != Symptom::Down {
            return self.evidence.is_free_of(fault, &self.past, now);
        }
        (self.health == Health::Healthy && now >= self.health_since + UP_FOR).then_some(true)
    }

    pub(super) fn seems_free_of(&self, fault: &Fault) -> bool {
        match fault.symptom {
            Symptom::Down => self.health == Health::Healthy,
            _ => self.evidence.seems_free_of(fault),
        }
    }
}

impl Node {
    /// The components that run here and use the release's, directly or through others. One that is failing already has
    /// no say, and neither has a part of the release's bundle, which may be waiting for its own new version.
    pub(super) fn callers_of(&self, rollout: &Rollout, now: Time) -> Callers {
        let manifest = &rollout.manifest;
        if !manifest.weighs_evidence() || !manifest.plan.watches_refusals() {
            return Callers::new();
        }
        let (_, later_parts) = rollout.other_parts();
        let caller = |name: &ComponentName| {
            let component = self.components.get(name)?;
            let slot = component.running()?;
            let own = self.manifest_in(slot)?;
            let past =
                component.measured.as_ref().map(|measured| measured.history.clone()).unwrap_or_default();
            let health = component.report.as_ref().map_or(Health::Unknown, |report| report.health);
            let has_say = own.kind != ComponentKind::Config
                && *name != manifest.component
                && later_parts.iter().all(|part| part.component != *name)
                && !past.is_failing()
                && self.depends_on(own, manifest);
            has_say.then(|| Caller {
                order: slot.order,
                past,
                evidence: Evidence::new(WATCHED, now),
                is_round_mixed: true,
                must_stay_up: health == Health::Healthy && manifest.changes.is_nothing(),
                health,
                health_since: now,
                heard_since: now,
            })
        };
        self.components.keys().filter_map(|name| Some((name.clone(), caller(name)?))).collect()
    }
}
