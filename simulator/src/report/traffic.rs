//! What became of frames, and who sent releases to whom.

use serde::Serialize;

/// Frame counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LinkStats {
    /// Cut off, or out of reach.
    pub cut: u64,
    /// Lost at random or dropped by a full uplink.
    pub lost: u64,
    /// Arrived twice.
    pub doubled: u64,
    /// Delayed for reordering.
    pub late: u64,
    /// Held by a clog.
    pub clogged: u64,
    pub damaged: u64,
}

/// Release bytes by sender and receiver.
#[derive(Clone, Debug, Default, Serialize)]
pub struct PayloadTraffic {
    /// Indexed by machine.
    pub sent: Vec<u64>,
    /// Indexed by machine.
    pub received: Vec<u64>,
    /// Bytes from one zone (row) to another (column).
    pub zones: Vec<Vec<u64>>,
}

impl PayloadTraffic {
    pub(crate) fn count(&mut self, (from, from_zone): (u32, u16), (to, to_zone): (u32, u16), bytes: u64) {
        self.sent[from as usize] += bytes;
        self.received[to as usize] += bytes;
        let most = usize::from(from_zone.max(to_zone)) + 1;
        if self.zones.len() < most {
            self.zones.iter_mut().for_each(|row| row.resize(most, 0));
            self.zones.resize(most, vec![0; most]);
        }
        self.zones[usize::from(from_zone)][usize::from(to_zone)] += bytes;
    }

    pub fn cross_zone_bytes(&self) -> u64 {
        let rows = self.zones.iter().enumerate();
        rows.flat_map(|(zone, row)| row.iter().enumerate().filter(move |(to, _)| *to != zone))
            .map(|(_, b)| b)
            .sum()
    }
}
