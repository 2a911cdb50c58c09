//! S7 for the network: a machine's links, dials and bytes are bounded.

use groundswell_protocol::bounds::LINKS_KEPT_MAX;

use super::{Checkers, Property};
use crate::costs::Spending;
use crate::time::Moment;

/// Dials and bytes are counted over this time, and a surplus of links may last for it.
const WINDOW_MILLISECONDS: u64 = 60_000;
const DIALS_MAX: u64 = 300;
/// For each release.
const MEMBER_BYTES_MAX: u64 = 10_000_000;
const JUROR_BYTES_MAX: u64 = 30_000_000;
/// A juror answers each member and passes its votes on.
const JUROR_BYTES_PER_MEMBER: u64 = 8_000;
/// A juror's neighbour relays a share of that.
const RELAYED_BYTES_PER_MEMBER: u64 = 1_000;

pub struct Usage<'a> {
    pub spent: &'a Spending,
    /// `None` unless the overlay chooses the machine's links.
    pub kept_links: Option<usize>,
    pub links_max: usize,
    /// Members behind NAT may all depend on a few others.
    pub has_nat: bool,
}

impl Usage<'_> {
    fn has_surplus(&self) -> bool {
        let Some(kept) = self.kept_links else { return false };
        !self.has_nat && (kept > LINKS_KEPT_MAX || self.spent.links >= self.links_max as u64)
    }
}

/// A machine's totals when its window began.
#[derive(Clone, Copy, Default)]
pub(super) struct Window {
    began: Moment,
    dials: u64,
    bytes: u64,
    had_room: bool,
    was_direct: bool,
}

impl Checkers {
    /// Call once a second.
    pub fn check_spending(&mut self, now: Moment, machine: u32, usage: &Usage<'_>) {
        let window = &mut self.spending[machine as usize];
        window.had_room |= !usage.has_surplus();
        window.was_direct |= usage.kept_links.is_none();
        if now.milliseconds_since(window.began) < WINDOW_MILLISECONDS {
            return;
        }
        let next =
            Window { began: now, dials: usage.spent.dials, bytes: usage.spent.bytes, ..Window::default() };
        let window = std::mem::replace(window, next);
        if let Some(what) = self.excess(machine, window, usage.spent) {
            self.record_violation_once(now, Property::S7, Some(machine), what);
        }
    }

    fn excess(&self, machine: u32, window: Window, spent: &Spending) -> Option<String> {
        if self.liars.contains(&machine) || window.was_direct {
            return None;
        }
        if !window.had_room {
            return Some(format!("has had too many links for a minute, now {}", spent.links));
        }
        let dials = spent.dials - window.dials;
        if dials > DIALS_MAX {
            return Some(format!("dials {dials} times in a minute, bound {DIALS_MAX}"));
        }
        // Honest machines relay and answer whatever a liar sends.
        if !self.liars.is_empty() {
            return None;
        }
        let bytes = spent.bytes - window.bytes;
        let bound = self.bytes_max(machine);
        (bytes > bound).then(|| format!("sends {bytes} bytes in a minute, bound {bound}"))
    }

    fn bytes_max(&self, machine: u32) -> u64 {
        let members = self.nodes.len() as u64;
        let mut bound = 0;
        for model in self.releases.values() {
            if model.seat(&self.nodes[machine as usize]).is_some() {
                bound += JUROR_BYTES_MAX + members * JUROR_BYTES_PER_MEMBER;
            } else {
                bound += MEMBER_BYTES_MAX + members * RELAYED_BYTES_PER_MEMBER;
            }
        }
        bound
    }
}
