//! Moves new connections from the old version to the new one while both run, by the schedule in [`Shares`]. When that
//! is over, the old version retires.

use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::traffic::TrafficBy;
use groundswell_running::service::ServiceError;
use tokio::time::Instant;

use super::Processes;
use crate::drivers::Drivers;
use crate::installation::Installation;
use crate::memory;
use crate::shares::Shares;

impl Processes {
    pub(crate) fn set_shares(&mut self, shares: Option<Shares>) {
        self.shares = shares;
    }

    pub(crate) fn has_shares(&self) -> bool {
        self.shares.is_some()
    }

    /// Returns whether there is a schedule that does more than keep the old version as a spare.
    pub(super) fn has_planned_shares(&self) -> bool {
        self.shares.as_ref().is_some_and(|shares| !shares.is_spare())
    }

    pub(crate) fn next_share_at(&self) -> Option<Instant> {
        self.shares.as_ref().map(Shares::next_at)
    }

    /// Sends all new connections to the new version from now on, unless shares are planned.
    pub(crate) fn move_traffic_unless_shared(&mut self) -> Result<(), ServiceError> {
        if self.has_planned_shares() {
            return Ok(());
        }
        self.supervisor.set_share(100, TrafficBy::Random)
    }

    /// Sets the first share, or goes on from the one that an earlier agent had set. Without shares, the old version
    /// retires now.
    pub(crate) async fn begin_shares(&mut self, installed: &mut Installation, drivers: &Drivers) {
        if drivers.holds_traffic(&self.site(installed)) {
            return;
        }
        match self.supervisor.share() {
            Some(share) => self.advance_to(installed, share).await,
            None => self.end_shares(),
        }
    }

    /// Sets the next share. After the last one the old version retires, unless it stays for the trial's verdict.
    pub(crate) async fn raise_share(&mut self, installed: &mut Installation) {
        let is_last = self.supervisor.share() == Some(100);
        let is_on_trial = installed.outbox().status().is_on_trial();
        if is_last
            && is_on_trial
            && let Some(shares) = &mut self.shares
            && shares.awaits_verdict()
        {
            shares.extend(Instant::now());
            let Some(why) = self.why_no_spare() else { return };
            let what =
                format!("the old version is stopped, since {why}: rolling back would have to start it again");
            installed.note(ServiceStep::Traffic, what).await;
        }

        match self.supervisor.share() {
            Some(share) => self.advance_to(installed, share.saturating_add(1)).await,
            None => self.end_shares(),
        }
    }

    /// Says why the old version cannot stay through the trial.
    fn why_no_spare(&self) -> Option<&'static str> {
        if self.has_planned_shares() {
            return None;
        }
        let definition = &self.running.as_ref()?.definition;
        if memory::is_short(definition) {
            return Some("the machine is short of memory");
        }
        // Only a proxy can tell clients to connect anew.
        let is_direct = self.supervisor.previous().is_some_and(|old| !old.program.is_proxy);
        if is_direct && self.supervisor.has_clients_on_previous() {
            return Some("its clients would stay with it");
        }
        None
    }

    /// Takes the traffic away from a new version that has exited, to spare the clients until the probes have a verdict.
    /// If it recovers, its shares begin again. Returns whether it had a share.
    pub(crate) async fn withdraw_share(&mut self, installed: &mut Installation) -> bool {
        let has_traffic = self.supervisor.share().is_some_and(|share| share > 0);
        if !has_traffic {
            return false;
        }
        let Some(shares) = &mut self.shares else { return false };
        if self.supervisor.set_share(0, shares.by()).is_err() {
            return false;
        }

        shares.begin_again(Instant::now());
        let what = "the old version gets all new connections while the new one is down";
        installed.note(ServiceStep::Traffic, what.to_owned()).await;
        true
    }

    /// Sets the first share that is at least `least`. If there is none, the shares end.
    async fn advance_to(&mut self, installed: &mut Installation, least: u8) {
        if let Some(shares) = &mut self.shares
            && let Some(percent) = shares.advance(least, Instant::now())
        {
            let by = shares.by();
            self.set_share(installed, percent, by).await;
        } else {
            self.end_shares();
        }
    }

    async fn set_share(&mut self, installed: &mut Installation, percent: u8, by: TrafficBy) {
        let version =
            self.supervisor.current().map(|service| service.program.version.clone()).unwrap_or_default();
        if let Err(error) = self.supervisor.set_share(percent, by) {
            installed.note(ServiceStep::Failure, error.to_string()).await;
            return;
        }

        let what = if self.has_planned_shares() {
            format!("version {version} gets {percent} % of new connections")
        } else {
            format!("version {version} gets all new connections; the old one stays through its trial")
        };
        installed.note(ServiceStep::Traffic, what).await;
    }

    fn end_shares(&mut self) {
        self.shares = None;
        self.supervisor.retire_previous();
    }
}
