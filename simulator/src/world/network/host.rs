//! What the network layer of one running agent knows.

use groundswell_protocol::overlay::Overlay;
use groundswell_protocol::overlay::message::Channel;
use groundswell_protocol::small_map::SmallMap;

use crate::generator::Generator;
use crate::machine::message::Payload;
use crate::time::Moment;

// These are the agent's, from `address_book`, `peer_cache` and `dial_limits`.
const ADDRESSES_MAX: usize = 16_384;
const SAVED_MAX: usize = 64;
const RETRY_FIRST_MILLISECONDS: u64 = 200;
const RETRY_MAX_MILLISECONDS: u64 = 30_000;
const RETRY_ISOLATED_MAX_MILLISECONDS: u64 = 5_000;
const LONG_ABSENCE_FAILURES: u32 = 16;

/// Tells a link from earlier ones between the same machines.
pub(super) type LinkId = u64;

/// One machine's end of a link. It may outlive the other.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) link: LinkId,
    pub(super) relay: Option<u32>,
    /// This machine has dialled it for a frame, while it had links enough.
    pub(super) is_on_demand: bool,
    pub(super) used_at: Moment,
    /// When all that was written will have arrived.
    pub(super) drained_at: Moment,
}

#[derive(Clone, Copy)]
pub(super) struct Dial {
    pub(super) link: LinkId,
    pub(super) began: Moment,
    /// Frames need this very peer, so a relay will do.
    pub(super) is_for_frames: bool,
    pub(super) is_unanswered: bool,
}

/// A frame that waits for a dial.
pub(super) struct Parked {
    pub(super) since: Moment,
    pub(super) to: u32,
    pub(super) channel: Channel,
    pub(super) frame: Payload,
}

#[derive(Default)]
pub(super) struct Host {
    /// `None` while the machine is off.
    pub(super) overlay: Option<Box<Overlay>>,
    pub(super) wakes_at: Option<Moment>,
    pub(super) ends: SmallMap<u32, End>,
    pub(super) dials: SmallMap<u32, Dial>,
    pub(super) parked: Vec<Parked>,
    pub(super) book: AddressBook,
    /// Its processor works on signatures and handshakes until then.
    pub(super) busy_until: Moment,
}

impl Host {
    pub(super) fn active_overlay(&self) -> Option<&Overlay> {
        self.overlay.as_deref().filter(|overlay| overlay.is_active())
    }

    pub(super) fn end(&self, peer: u32, link: LinkId) -> Option<End> {
        self.ends.get(&peer).copied().filter(|end| end.link == link)
    }

    pub(super) fn has_direct_link(&self, peer: u32) -> bool {
        self.ends.get(&peer).is_some_and(|end| end.relay.is_none())
    }

    /// Draws a machine without a link whose address is known, and whose dial is due.
    pub(super) fn draw_unlinked(&self, now: Moment, generator: &mut Generator) -> Option<u32> {
        let known = &self.book.known;
        let is_free = |peer: &u32| {
            !self.ends.contains_key(peer) && !self.dials.contains_key(peer) && self.book.is_due(now, *peer)
        };
        let first = generator.index(known.len());
        known[first..].iter().chain(&known[..first]).copied().find(is_free)
    }
}

#[derive(Default)]
struct Backoff {
    failures: u32,
    due: Moment,
}

/// The machines whose addresses are known. No address ever changes.
#[derive(Default)]
pub(super) struct AddressBook {
    /// Sorted.
    known: Vec<u32>,
    backoffs: SmallMap<u32, Backoff>,
}

impl AddressBook {
    pub(super) fn knows(&self, peer: u32) -> bool {
        self.known.binary_search(&peer).is_ok()
    }

    pub(super) fn learn(&mut self, peer: u32) {
        let Err(place) = self.known.binary_search(&peer) else { return };
        if self.known.len() < ADDRESSES_MAX {
            self.known.insert(place, peer);
        } else {
            self.known[place.min(ADDRESSES_MAX - 1)] = peer;
        }
    }

    /// What a restart leaves: the linked peers first.
    pub(super) fn saved(mut self, linked: impl Iterator<Item = u32>, generator: &mut Generator) -> Self {
        generator.shuffle(&mut self.known);
        let mut saved = Self::default();
        for peer in linked.chain(self.known) {
            if saved.known.len() < SAVED_MAX {
                saved.learn(peer);
            }
        }
        saved
    }

    pub(super) fn note_failure(&mut self, now: Moment, peer: u32, is_isolated: bool) {
        let backoff = self.backoffs.get_or_insert_with(&peer, Backoff::default);
        let longest = if is_isolated { RETRY_ISOLATED_MAX_MILLISECONDS } else { RETRY_MAX_MILLISECONDS };
        let pause = RETRY_FIRST_MILLISECONDS << backoff.failures.min(LONG_ABSENCE_FAILURES);
        backoff.due = now.after_milliseconds(pause.min(longest));
        backoff.failures += 1;
    }

    pub(super) fn note_link(&mut self, peer: u32) {
        self.learn(peer);
        self.backoffs.remove(&peer);
    }

    pub(super) fn is_due(&self, now: Moment, peer: u32) -> bool {
        self.backoffs.get(&peer).is_none_or(|backoff| backoff.due <= now)
    }

    /// Whether even a frame must wait for the backoff.
    pub(super) fn is_long_absent(&self, now: Moment, peer: u32) -> bool {
        let has_failed_often = |backoff: &Backoff| backoff.failures >= LONG_ABSENCE_FAILURES;
        self.backoffs.get(&peer).is_some_and(has_failed_often) && !self.is_due(now, peer)
    }
}
