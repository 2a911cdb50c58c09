//! Connects maintenance jobs to the components, the events and the metrics.

use groundswell_api::maintenance::Outcome;
use groundswell_protocol::node::Event;

use super::Agent;
use crate::maintenance::Request;

impl Agent {
    pub(super) fn handle_maintenance(&mut self, request: Request) {
        match request {
            Request::BackUp(component, backup, answer) => self.components.back_up(&component, backup, answer),
            Request::Clean(request, answer) => self.clean_now(request, answer),
            Request::Report { job, run } => {
                self.metrics.maintenance().count_run(&job, run.outcome);
                self.review_maintenance();
                let what = format!("{}: {}", run.outcome.as_str(), run.what);
                self.report(Event::Maintenance { job, ok: run.outcome == Outcome::Ok, what });
            }
        }
    }

    /// Logs warnings and updates the metrics.
    pub(super) fn review_maintenance(&mut self) {
        let guest = self.membership.guest_record().filter(|_| !self.membership.hearing.is_enrolled());
        self.maintenance.token_expires = guest.map(|record| record.token.invitation.expires);
        let view = self.maintenance.review();
        self.metrics.maintenance().set(&view, self.maintenance.token_expires);
    }
}
