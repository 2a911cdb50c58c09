//! Raises a new version's share of traffic over its trial, and then lets the old version go.

use std::time::Duration;

use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::traffic::TrafficBy;
use tokio::time::Instant;

use crate::worker::Worker;

/// The old version outlasts the trial by this much, so that a failure at its very end finds it running.
const TRIAL_MARGIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Shares {
    percents: Vec<u8>,
    by: TrafficBy,
    step: Duration,
    keep_old: Duration,
    next_at: Instant,
}

impl Shares {
    pub(super) fn of(plan: &Plan) -> Option<Self> {
        (!plan.traffic.is_empty()).then(|| Self::after_steps(plan, 0))
    }

    /// For a trial that has this many `steps` first. Without shares in the plan, all traffic moves at once.
    pub(super) fn after_steps(plan: &Plan, steps: usize) -> Self {
        let percents = if plan.traffic.is_empty() { vec![100] } else { plan.traffic.clone() };
        Self {
            step: Duration::from_secs(plan.trial_s.into()).div_f64((steps + percents.len()) as f64),
            percents,
            by: plan.traffic_by,
            keep_old: Duration::from_millis(plan.keep_old_time().0),
            next_at: Instant::now(),
        }
    }

    pub(super) fn step(&self) -> Duration {
        self.step
    }

    /// Only keeps the old version, if that still runs.
    pub(super) fn after_trial(plan: &Plan) -> Option<Self> {
        Some(Self { percents: vec![100], step: Duration::ZERO, ..Self::of(plan)? })
    }
}

impl Worker {
    /// Goes on from the share that an earlier agent had set. Without shares, the old version retires now.
    pub(super) async fn begin_shares(&mut self) {
        if !self.has_steps_left() {
            self.set_share(self.supervisor.share().unwrap_or(u8::MAX)).await;
        }
    }

    /// Shares rise only while the new version is known to be healthy.
    pub(super) fn next_share_at(&self) -> Option<Instant> {
        let may_go_on = self.probing.is_healthy && self.is_running() && !self.has_steps_left();
        self.shares.as_ref().filter(|_| may_go_on).map(|shares| shares.next_at)
    }

    pub(super) async fn raise_share(&mut self) {
        self.set_share(self.supervisor.share().map_or(u8::MAX, |share| share.saturating_add(1))).await;
    }

    /// Spares the clients while the probes make up their mind. If the version recovers, its shares begin again.
    pub(super) async fn withdraw_share(&mut self) {
        let has_traffic = self.supervisor.share().is_some_and(|share| share > 0);
        if let Some(shares) = self.shares.as_mut().filter(|_| has_traffic)
            && self.supervisor.set_share(0, shares.by).is_ok()
        {
            shares.next_at = Instant::now();
            self.probing.is_healthy = false;
            self.note(
                ServiceStep::Traffic,
                "the old version gets all new connections while the new one is down".to_owned(),
            )
            .await;
        }
    }

    /// Sets the first share that is at least `least`. If there is none, the shares end.
    async fn set_share(&mut self, least: u8) {
        let next = self
            .shares
            .as_mut()
            .and_then(|shares| Some((*shares.percents.iter().find(|percent| **percent >= least)?, shares)));
        let Some((percent, shares)) = next else {
            self.shares = None;
            return self.supervisor.retire_previous();
        };
        shares.next_at = Instant::now()
            + shares.step
            + if percent == 100 { shares.keep_old + TRIAL_MARGIN } else { Duration::ZERO };
        let version =
            self.supervisor.current().map(|service| service.program.version.clone()).unwrap_or_default();
        match self.supervisor.set_share(percent, shares.by) {
            Ok(()) => {
                self.note(ServiceStep::Traffic, format!("{version} gets {percent} % of new connections"))
                    .await;
            }
            Err(error) => self.note(ServiceStep::Failure, error.to_string()).await,
        }
    }
}
