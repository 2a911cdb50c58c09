//! What an operator must know of the network: what is wrong, and what to do.
//!
//! A notice stands in `swell status` for as long as it holds, and is logged when it begins and then now and then. How many
//! there are is bounded, because strangers can cause them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_protocol::identity::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// Notices of one kind at one time.
const OF_A_KIND_MAX: usize = 8;
/// What still holds is logged this often.
const LOGGED_EVERY: Duration = Duration::from_secs(600);
/// What was not seen again for so long holds no more. Peers that are turned away come again within 30 s.
const HOLDS_FOR: Duration = Duration::from_secs(90);

/// What a notice is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NoticeKind {
    /// This machine's clock is so wrong that QUIC refuses to work.
    Clock,
    /// An address of `listen` is not one of this machine.
    Listen,
    /// A peer of `bootstrap` does not answer.
    Silent,
    /// A peer ends links at once: it does not count this node as a member.
    TurnedAway,
    /// A node that is in no census wants a link.
    Stranger,
    /// A peer has the bundle of another fleet.
    OtherFleet,
    /// Something that only a later agent tells of.
    #[serde(other)]
    Other,
}

/// Something that an operator must know of the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// What it is about.
    pub kind: NoticeKind,
    /// The other node that it is about, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeId>,
    /// What is wrong.
    pub what: String,
    /// What to do.
    pub todo: String,
}

struct Kept {
    notice: Notice,
    seen: Instant,
    logged: Instant,
    holds: bool,
}

/// The notices of a link.
pub(super) struct Notices {
    kept: BTreeMap<(NoticeKind, Option<NodeId>), Kept>,
    told: watch::Sender<Arc<Vec<Notice>>>,
}

impl Notices {
    pub(super) fn new(told: watch::Sender<Arc<Vec<Notice>>>) -> Self {
        Self { kept: BTreeMap::new(), told }
    }

    /// Something is wrong now. Said again it holds on.
    pub(super) fn raise(&mut self, notice: Notice, now: Instant) {
        let key = (notice.kind, notice.node);
        let of_this_kind = self.kept.keys().filter(|(kind, _)| *kind == notice.kind).count();
        let known = self.kept.get(&key);
        if known.is_none() && of_this_kind >= OF_A_KIND_MAX {
            return;
        }
        let logged = known.map(|known| known.logged).filter(|at| now.duration_since(*at) < LOGGED_EVERY);
        if logged.is_none() {
            tracing::warn!("{}: {}.", notice.what, notice.todo);
        }
        let is_news = known.is_none_or(|known| !known.holds || known.notice != notice);
        self.kept.insert(key, Kept { notice, seen: now, logged: logged.unwrap_or(now), holds: true });
        if is_news {
            self.tell();
        }
    }

    /// It is not so any more.
    pub(super) fn clear(&mut self, kind: NoticeKind, node: Option<NodeId>) {
        if let Some(kept) = self.kept.get_mut(&(kind, node))
            && std::mem::replace(&mut kept.holds, false)
        {
            self.tell();
        }
    }

    /// Forgets what was not seen again.
    pub(super) fn expire(&mut self, now: Instant) {
        let mut any = false;
        for kept in self.kept.values_mut().filter(|kept| now.duration_since(kept.seen) >= HOLDS_FOR) {
            any |= std::mem::replace(&mut kept.holds, false);
        }
        self.kept.retain(|_, kept| kept.holds || now.duration_since(kept.logged) < LOGGED_EVERY);
        if any {
            self.tell();
        }
    }

    fn tell(&self) {
        let holding = self.kept.values().filter(|kept| kept.holds).map(|kept| kept.notice.clone());
        self.told.send_replace(Arc::new(holding.collect()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::identity::PublicKey;

    fn notice(node: u8) -> Notice {
        let node = Some(PublicKey([node; 32]));
        Notice { kind: NoticeKind::Stranger, node, what: "what".into(), todo: "todo".into() }
    }

    #[test]
    fn a_notice_holds_until_it_is_cleared_or_not_seen_again() {
        let (sender, told) = watch::channel(Arc::default());
        let (mut notices, now) = (Notices::new(sender), Instant::now());
        notices.raise(notice(1), now);
        notices.raise(notice(2), now);
        notices.clear(NoticeKind::Stranger, notice(1).node);
        assert_eq!(**told.borrow(), [notice(2)]);
        notices.raise(notice(2), now + HOLDS_FOR);
        notices.expire(now + HOLDS_FOR);
        assert_eq!(**told.borrow(), [notice(2)]);
        notices.expire(now + HOLDS_FOR * 2);
        assert!(told.borrow().is_empty());
    }

    #[test]
    fn strangers_cannot_cause_any_number() {
        let (sender, told) = watch::channel(Arc::default());
        let (mut notices, now) = (Notices::new(sender), Instant::now());
        (0..100).for_each(|node| notices.raise(notice(node), now));
        assert_eq!(told.borrow().len(), OF_A_KIND_MAX);
        notices.expire(now + LOGGED_EVERY);
        assert!(notices.kept.is_empty(), "room returns");
    }

    #[test]
    fn a_kind_of_a_later_agent_can_be_read() {
        let text = r#"{"kind":"solar_flare","what":"w","todo":"t"}"#;
        assert_eq!(serde_json::from_str::<Notice>(text).unwrap().kind, NoticeKind::Other);
    }
}
