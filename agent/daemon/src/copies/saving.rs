//! Finds out how far this machine has come in saving a component's restored data.

use std::io;

use groundswell_api::output::without_output;
use groundswell_api::snapshots::{Saving, Unsaved};
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_state::dataset::DatasetRecord;
use groundswell_state::restore_points::{Copied, OwnData};
use groundswell_storage::blocking;

use super::Copies;
use crate::mailbox::Request;

impl Copies {
    /// Returns what is left apart from the standbys, and the id of the present generation's first snapshot.
    pub(crate) async fn saving(&self, component: &ComponentName) -> io::Result<(Saving, Option<u64>)> {
        let data = self.data.clone();
        let name = component.clone();
        let record = blocking(move || DatasetRecord::read(&data, &name)).await?;
        let snapshots = self.snapshots(component).await?;
        let status = self.statuses.get(component).map(|status| status.borrow().clone()).unwrap_or_default();
        let view = self.views.lock().get(component).cloned();

        let copied = if self.makes_copies(&status) {
            Copied::UpTo(view.as_ref().and_then(|view| view.stamp))
        } else {
            Copied::NotWanted
        };
        let own = OwnData { holding: &record.holding, snapshots: &snapshots };
        // Data that may not be used is nobody's current data, whatever copies it has.
        let left = if status.held.is_some() { Some(Unsaved::Start) } else { own.unsaved(copied) };
        let why = match left {
            Some(Unsaved::Start | Unsaved::Snapshot) => why_no_snapshot(&status),
            _ => view.filter(|view| view.is_failing).and_then(|view| view.problem),
        };

        let saving = Saving {
            left,
            why: why.as_deref().map(without_output),
            bytes: snapshots.iter().map(|snapshot| snapshot.bytes).max().unwrap_or(0),
            is_in_use: self.is_in_use(component, &status).await,
        };
        Ok((saving, own.first_snapshot().map(|snapshot| snapshot.id)))
    }

    pub(super) fn makes_copies(&self, status: &ComponentStatus) -> bool {
        status.copies > 0 && self.membership.is_enrolled() && self.membership.recovery_key.is_some()
    }

    async fn is_in_use(&self, component: &ComponentName, status: &ComponentStatus) -> bool {
        if status.version.is_some() {
            return status.has_state;
        }
        let own_node = self.peers.own_node();
        let placement = self.mailbox.ask(Request::Placement).await.unwrap_or_default();
        let groups = placement.groups.iter().filter(|group| group.component == *component);
        groups.flat_map(|group| group.fixed.iter().flatten()).any(|node| *node == own_node)
    }
}

fn why_no_snapshot(status: &ComponentStatus) -> Option<String> {
    let problem = status.held.as_ref().or(status.blocked_by.as_ref()).or(status.snapshot_problem.as_ref());
    if problem.is_none() && status.version.is_some() && status.has_process && !status.is_meant_to_run() {
        return Some("it is stopped".to_owned());
    }
    problem.cloned()
}
