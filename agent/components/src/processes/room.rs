//! Stops the old version first on a machine that has no room for two. Each start decides that anew, so it applies to
//! rollbacks and restarts too.

use groundswell_protocol::node::event::ServiceStep;
use groundswell_running::service::Service;

use super::Processes;
use crate::installation::Installation;
use crate::memory::{Fit, Footprint, measure_fit};
use crate::version::Version;

impl Processes {
    /// Returns what the version that runs has requested.
    pub(crate) fn footprint(&self, installed: &Installation) -> Footprint {
        match &self.running {
            Some(version) if self.supervisor.current().is_some() => Footprint::of(version, installed),
            _ => Footprint::default(),
        }
    }

    /// Drains and stops what runs, which takes `old`, if `version` does not fit beside it.
    pub(super) async fn make_room(
        &mut self,
        installed: &mut Installation,
        version: &Version,
        service: &Service,
        old: Footprint,
    ) {
        installed.set_shortage(None);
        // If two versions run, one of them makes way in any case.
        let runs_alone = self.supervisor.current().is_some() && self.supervisor.previous().is_none();
        if !runs_alone
            || !self.supervisor.can_overlap(service)
            || !version.definition.overlaps_only_if_it_fits()
        {
            return;
        }
        // One that is still finishing its requests is about to free its part.
        self.supervisor.wait_for_retired().await;
        let fit = measure_fit(Footprint::of(version, installed), old).await;
        let (Fit::BetterInPlaceOfOld(why) | Fit::InPlaceOfOld(why) | Fit::NotNow(why)) = fit else { return };

        let what = format!("version {} starts in turn, and connections wait, since {why}", version.name);
        installed.note(ServiceStep::Traffic, what).await;
        installed.set_shortage(Some(why));
        self.pause_for_switch(installed).await;
    }
}
