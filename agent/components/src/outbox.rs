//! A component's way out: its status, which others read, and its reports to the event loop.

use groundswell_protocol::trust::names::ComponentName;
use tokio::sync::{mpsc, watch};

use crate::jobs::Report;
use crate::listing::Listing;
use crate::status::ComponentStatus;

#[derive(Clone)]
pub struct Outbox {
    name: ComponentName,
    status: watch::Sender<ComponentStatus>,
    reports: mpsc::Sender<(ComponentName, Report)>,
}

impl Outbox {
    pub fn new(
        name: ComponentName,
        status: watch::Sender<ComponentStatus>,
        reports: mpsc::Sender<(ComponentName, Report)>,
    ) -> Self {
        Self { name, status, reports }
    }

    pub(crate) async fn report(&self, report: Report) {
        // This fails only when the agent is shutting down.
        let _ = self.reports.send((self.name.clone(), report)).await;
    }

    pub(crate) fn status(&self) -> watch::Ref<'_, ComponentStatus> {
        self.status.borrow()
    }

    /// Sets one field of the status. Readers are woken only if it changes.
    pub(crate) fn show<T: PartialEq>(&self, field: fn(&mut ComponentStatus) -> &mut T, value: T) {
        self.status.send_if_modified(|status| std::mem::replace(field(status), value) != *field(status));
    }

    /// Changes several fields at once.
    pub(crate) fn update(&self, change: impl FnOnce(&mut ComponentStatus)) {
        self.status.send_modify(change);
    }

    /// Shows what goes on, until the status is next published.
    pub(crate) fn show_activity(&self, what: String) {
        self.show(|status| &mut status.activity, Some(what));
    }

    pub(crate) fn set_listing(&self, listing: Listing) {
        self.show(|status| &mut status.listing, listing);
    }

    /// Returns whether those who watch need time to turn elsewhere.
    pub(crate) fn withdraw(&self) -> bool {
        let was_ready = self.status().listing == Listing::Ready;
        if was_ready {
            self.set_listing(Listing::Leaving);
        }
        was_ready && self.status().interest.is_recent()
    }

    /// Logs the reason unless it is unchanged.
    pub(crate) fn set_blocked(&self, why: Option<String>) {
        if let Some(why) = why.as_ref().filter(|_| self.status.borrow().blocked_by != why) {
            tracing::warn!(component = %self.name, "The component waits: {why}. It is tried again.");
        }
        self.show(|status| &mut status.blocked_by, why);
    }
}
