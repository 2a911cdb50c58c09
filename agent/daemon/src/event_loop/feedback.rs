//! Turns the results of background work into inputs for the core.

use std::fs;
use std::time::Duration;

use groundswell_api::client::switch_mark;
use groundswell_components::jobs::Report;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{DriverError, Event, Input};
use groundswell_protocol::trust::names::ComponentName;
use tokio::time::Instant;

use super::Agent;

/// Capacity of each queue of results.
pub(super) const FEEDBACK_MAX: usize = 256;
const HANDOVER_DELAY: Duration = Duration::from_millis(300);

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
        self.update_busy();
        self.feed(Input::Staged { rollout, outcome });
    }

    /// New clients wait for the next agent, while those that are connected get their answers.
    pub(super) fn begin_handover(&mut self) {
        // If this fails, clients get an error instead.
        let _ = fs::write(switch_mark(&self.config.socket), [])
            .and_then(|()| fs::remove_file(&self.config.socket));
        self.hand_over_at.get_or_insert(Instant::now() + HANDOVER_DELAY);
    }

    pub(super) fn handle_report(&mut self, component: ComponentName, report: Report) {
        match report {
            Report::Activated { tree, outcome } => {
                self.feed(Input::Activated { component, tree, outcome });
                self.update_capacity(false);
            }
            Report::WroteNothing { tree } => self.feed(Input::WroteNothing { component, tree }),
            Report::Usage(usage) => self.feed(Input::Usage { component, usage }),
            Report::Probed { tree, report } => {
                let machine = &self.components.shared.machine;
                if !machine.was_linked() && self.is_connected() {
                    machine.mark_linked();
                }
                self.feed(Input::Probed { component, tree, report });
            }
            Report::Measured { tree, measurement, traffic } => {
                if let Some(traffic) = traffic {
                    self.feed(Input::Counted { component: component.clone(), tree, traffic });
                }
                self.components.update_demand(&self.node, &component);
                self.feed(Input::Measured { component, tree, measurement });
            }
            Report::Checked { rollout, result } => self.feed(Input::Checked { rollout, result }),
            Report::Event { step, what } => self.report(Event::Service { component, step, what }),
            Report::SwitchAgent => self.begin_handover(),
            Report::Repair { tree, done } => self.repair(component, tree, done),
        }
    }
}
