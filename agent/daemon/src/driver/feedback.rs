//! Turns the results of background work into inputs for the core.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{DriverError, Event, Input};
use groundswell_protocol::trust::names::ComponentName;

use super::Agent;
use crate::component::worker::Report;

/// Capacity of each queue of results.
pub(super) const FEEDBACK_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Staged {
    pub(super) rollout: RolloutId,
    pub(super) outcome: Result<(), DriverError>,
}

impl Agent {
    pub(super) fn handle_staged(&mut self, Staged { rollout, outcome }: Staged) {
        if self.node.standing(rollout).is_none_or(|current| current.stage != Stage::Staging) {
            // The rollout ended during the build, so its clean-up missed this slot.
            self.fetcher.clean_up.schedule();
        }
        self.feed(Input::Staged { rollout, outcome });
    }

    pub(super) fn handle_report(&mut self, component: ComponentName, report: Report) {
        match report {
            Report::Activated { tree, outcome } => self.feed(Input::Activated { component, tree, outcome }),
            Report::Probed { tree, report } => self.feed(Input::Probed { component, tree, report }),
            Report::Event { step, what } => self.report(Event::Service { component, step, what }),
            Report::Repair { tree, done } => self.repair(component, tree, done),
        }
    }
}
