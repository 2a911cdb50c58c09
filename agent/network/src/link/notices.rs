//! Notices for the operator about network problems, each with a remedy.
//!
//! An active notice appears in `swell status`, and is logged when raised and periodically after. Their number is
//! bounded, because non-members can cause them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::network::{Notice, NoticeKind};
use groundswell_protocol::identity::NodeId;
use tokio::sync::watch;

const PER_KIND_MAX: usize = 8;
/// Log interval for a notice that stays active.
const LOGGED_EVERY: Duration = Duration::from_secs(600);
/// A notice expires unless it is raised again within this time. Refused peers retry within 30 s.
const EXPIRES_AFTER: Duration = Duration::from_secs(90);

struct NoticeEntry {
    notice: Notice,
    raised_at: Instant,
    logged_at: Instant,
    /// Whether it is shown. An inactive entry stays for a while, so that a notice that comes back is not logged again.
    is_active: bool,
}

pub(super) struct Notices {
    entries: BTreeMap<(NoticeKind, Option<NodeId>), NoticeEntry>,
    sender: watch::Sender<Arc<Vec<Notice>>>,
}

impl Notices {
    pub(super) fn new(sender: watch::Sender<Arc<Vec<Notice>>>) -> Self {
        Self { entries: BTreeMap::new(), sender }
    }

    /// Raises or refreshes a notice.
    pub(super) fn raise(&mut self, notice: Notice, now: Instant) {
        let key = (notice.kind, notice.node);
        let of_this_kind = self.entries.keys().filter(|(kind, _)| *kind == notice.kind).count();
        let known = self.entries.get(&key);
        if known.is_none() && of_this_kind >= PER_KIND_MAX {
            return;
        }
        let logged = known.map(|known| known.logged_at).filter(|at| now.duration_since(*at) < LOGGED_EVERY);
        if logged.is_none() {
            tracing::warn!("{}: {}.", notice.what, notice.todo);
        }
        let is_new = known.is_none_or(|known| !known.is_active || known.notice != notice);
        self.entries.insert(
            key,
            NoticeEntry { notice, raised_at: now, logged_at: logged.unwrap_or(now), is_active: true },
        );
        if is_new {
            self.publish();
        }
    }

    pub(super) fn clear(&mut self, kind: NoticeKind, node: Option<NodeId>) {
        if let Some(entry) = self.entries.get_mut(&(kind, node))
            && entry.is_active
        {
            entry.is_active = false;
            self.publish();
        }
    }

    /// Deactivates notices that were not refreshed.
    pub(super) fn expire(&mut self, now: Instant) {
        let mut has_changed = false;
        for entry in self.entries.values_mut() {
            if entry.is_active && now.duration_since(entry.raised_at) >= EXPIRES_AFTER {
                entry.is_active = false;
                has_changed = true;
            }
        }
        self.entries.retain(|_, entry| entry.is_active || now.duration_since(entry.logged_at) < LOGGED_EVERY);
        if has_changed {
            self.publish();
        }
    }

    fn publish(&self) {
        let active = self.entries.values().filter(|entry| entry.is_active).map(|entry| entry.notice.clone());
        self.sender.send_replace(Arc::new(active.collect()));
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    fn notice(node: u8) -> Notice {
        let node = Some(PublicKey([node; 32]));
        Notice { kind: NoticeKind::Stranger, node, what: "what".into(), todo: "todo".into() }
    }

    #[test]
    fn notice_stays_active_until_cleared_or_expired() {
        let (sender, published) = watch::channel(Arc::default());
        let mut notices = Notices::new(sender);
        let now = Instant::now();
        notices.raise(notice(1), now);
        notices.raise(notice(2), now);
        notices.clear(NoticeKind::Stranger, notice(1).node);
        assert_eq!(**published.borrow(), [notice(2)]);
        notices.raise(notice(2), now + EXPIRES_AFTER);
        notices.expire(now + EXPIRES_AFTER);
        assert_eq!(**published.borrow(), [notice(2)]);
        notices.expire(now + EXPIRES_AFTER * 2);
        assert!(published.borrow().is_empty());
    }

    #[test]
    fn notices_per_kind_are_bounded() {
        let (sender, published) = watch::channel(Arc::default());
        let mut notices = Notices::new(sender);
        let now = Instant::now();
        (0..100).for_each(|node| notices.raise(notice(node), now));
        assert_eq!(published.borrow().len(), PER_KIND_MAX);
        notices.expire(now + LOGGED_EVERY);
        assert!(notices.entries.is_empty(), "room returns");
    }

    #[test]
    fn unknown_kind_deserialises_as_other() {
        let text = r#"{"kind":"solar_flare","what":"w","todo":"t"}"#;
        assert_eq!(serde_json::from_str::<Notice>(text).unwrap().kind, NoticeKind::Other);
    }
}
