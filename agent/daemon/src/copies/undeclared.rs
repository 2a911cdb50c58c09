//! Finds the data that components keep in `$STATE_DIRECTORY` without having said what it is.
//!
//! It counts as state without a copy, so that backups and the machine's health report it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::CopyView;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::StateTable;
use groundswell_running::beat;
use groundswell_running::service::Folders;
use groundswell_storage::blocking;
use groundswell_storage::listing::has_files;

use super::Copies;

const LOOK_EVERY: Duration = Duration::from_secs(60);

impl Copies {
    pub(super) async fn watch_undeclared(self: Arc<Self>) {
        loop {
            beat::wait(LOOK_EVERY).await;
            // It fails only if the agent is ending.
            let _ = self.look_for_undeclared().await;
        }
    }

    /// Brings that part of [`Self::views`] up to date.
    pub(crate) async fn look_for_undeclared(&self) -> io::Result<()> {
        let mut views = Vec::new();
        for (component, status) in self.statuses.all() {
            let status = status.borrow();
            if status.leaves_state_undeclared {
                views.push(view_of(&component, status.traits.application.as_ref()));
            }
        }

        let data = self.data.clone();
        let found = blocking(move || {
            views.retain(|view| has_files(&Folders::of(&data, view.component.as_str()).state));
            Ok(views)
        });
        let found = found.await?;
        *self.undeclared.lock() = found;
        Ok(())
    }

    /// Returns what the last look has found, as far as no release has declared it since.
    pub(super) fn undeclared_views(&self) -> Vec<CopyView> {
        let mut views = self.undeclared.lock().clone();
        views.retain(|view| {
            self.statuses.get(&view.component).is_some_and(|status| status.borrow().leaves_state_undeclared)
        });
        views
    }

    /// Answers [`request::HasFiles`](groundswell_api::calls::request::HasFiles).
    pub(crate) async fn has_files(&self, component: &ComponentName) -> io::Result<bool> {
        let folder = Folders::of(&self.data, component.as_str()).state;
        blocking(move || Ok(has_files(&folder))).await
    }
}

fn view_of(component: &ComponentName, application: Option<&ComponentName>) -> CopyView {
    let choices = StateTable::of(component, application).choices();
    CopyView {
        problem: Some(format!("it keeps files in $STATE_DIRECTORY, which no backup has: {choices}")),
        is_failing: true,
        is_stale: true,
        is_undeclared: true,
        ..CopyView::new(component.clone())
    }
}
