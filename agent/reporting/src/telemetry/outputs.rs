//! Metrics of what the agent must get out: messages to receivers, and entries of the audit log.

use groundswell_api::messages::AuditView;
use groundswell_api::receivers::ReceiverView;

use super::series::Series;

const WAITING: &str = "notifications_waiting";
const FAILING: &str = "notifications_failing";
const UNWRITTEN: &str = "history_unwritten_entries";
const HISTORY_FAILING: &str = "history_failing";

pub(super) const HELP: [(&str, &str); 4] = [
    (WAITING, "Messages that are not delivered yet, also for quiet hours"),
    (FAILING, "Whether the last try to tell a receiver failed"),
    (UNWRITTEN, "Entries of the history that wait for the disk"),
    (HISTORY_FAILING, "Whether the history cannot be written"),
];

pub(super) fn series(history: &AuditView, receivers: &[ReceiverView]) -> Series {
    let mut series = Series::new();
    series.insert((UNWRITTEN, Vec::new()), history.waiting as f64);
    series.insert((HISTORY_FAILING, Vec::new()), f64::from(history.problem.is_some()));
    for receiver in receivers {
        let labels = vec![("receiver", receiver.name.clone())];
        series.insert((WAITING, labels.clone()), receiver.waiting as f64);
        series.insert((FAILING, labels), f64::from(receiver.warning().is_some()));
    }
    series
}
