//! Metrics of what the agent must get out: messages to receivers, and entries of the audit log.

use std::sync::Mutex;

use groundswell_api::messages::AuditView;
use groundswell_api::receivers::ReceiverView;
use prometheus_client::registry::Registry;

use super::series::{Gauges, Series};

const WAITING: &str = "notifications_waiting";
const FAILING: &str = "notifications_failing";
const UNWRITTEN: &str = "history_unwritten_entries";
const HISTORY_FAILING: &str = "history_failing";

const HELP: [(&str, &str); 4] = [
    (WAITING, "Messages that are not delivered yet, also for quiet hours"),
    (FAILING, "Whether the last try to tell a receiver failed"),
    (UNWRITTEN, "Entries of the history that wait for the disk"),
    (HISTORY_FAILING, "Whether the history cannot be written"),
];

#[derive(Default)]
pub struct OutputMetrics {
    gauges: Gauges,
    exported: Mutex<Series>,
}

impl OutputMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        Self { gauges: Gauges::registered_in(registry, &HELP), ..Self::default() }
    }

    pub fn set(&self, history: &AuditView, receivers: &[ReceiverView]) {
        let flag = |problem: &Option<String>| f64::from(u8::from(problem.is_some()));
        let mut now = Series::new();
        now.insert((UNWRITTEN, Vec::new()), history.waiting as f64);
        now.insert((HISTORY_FAILING, Vec::new()), flag(&history.problem));
        for receiver in receivers {
            let labels = vec![("receiver", receiver.name.clone())];
            now.insert((WAITING, labels.clone()), receiver.waiting as f64);
            now.insert((FAILING, labels), flag(&receiver.warning()));
        }
        self.gauges.replace(&self.exported, now);
    }
}
