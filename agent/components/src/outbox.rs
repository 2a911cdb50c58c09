//! The two ways in which a component tells others about itself: its status, which they read, and its reports to the
//! daemon.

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
        self.status.send_if_modified(|status| {
            let field = field(status);
            let has_changed = *field != value;
            *field = value;
            has_changed
        });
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

    /// Takes the component out of the answers to lookups. Returns whether those who watch need time to turn
    /// elsewhere.
    pub(crate) fn withdraw(&self) -> bool {
        if self.status().listing != Listing::Ready {
            return false;
        }
        self.set_listing(Listing::Leaving);
        self.status().interest.is_recent()
    }

    /// Shows why the service may not use its data, and logs a reason that is new.
    pub(crate) fn set_held(&self, why: Option<String>) {
        let has_changed = self.status().held != why;
        if has_changed && let Some(why) = &why {
            tracing::warn!(component = %self.name, "The service stays down: {why}.");
        }
        self.show(|status| &mut status.held, why);
    }

    /// Shows why the component cannot run or switch, and logs a reason that is new.
    pub(crate) fn set_blocked(&self, why: Option<String>) {
        let has_changed = self.status().blocked_by != why;
        if has_changed && let Some(why) = &why {
            tracing::warn!(component = %self.name, "The component waits: {why}. It is tried again.");
        }
        self.show(|status| &mut status.blocked_by, why);
    }
}
