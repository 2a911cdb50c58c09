//! What an inspection of a delta holds.

use crate::error::Reason;

/// Equal parts that a [`Map`] divides the new file into.
pub const MAP_PARTS: usize = 512;

/// A region counts as copied rather than moved if it starts within this distance of the previous region's end in the
/// old file.
pub const NEAR_BYTES: u64 = 64 << 10;

/// Whether a delta is between files or trees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    File,
    /// Counts of the new tree's files, by encoding.
    Tree {
        /// Files with the bytes of an old file.
        same: u64,
        /// Files made from old ones.
        patched: u64,
        /// Files encoded without a source.
        whole: u64,
    },
}

/// The result of inspecting a delta.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// Display name of the engine.
    pub engine: String,
    /// Format version.
    pub format: u16,
    pub subject: Subject,
    /// Size of the delta: the compressed bytes of all streams and [`framing_bytes`](Self::framing_bytes).
    pub delta_bytes: u64,
    /// Size of the old file or files, if known.
    pub old_bytes: Option<u64>,
    /// Size of the new file or files, including unchanged ones.
    pub new_bytes: u64,
    /// Bytes outside any stream: header, digests, tables.
    pub framing_bytes: u64,
    /// Declared memory needed to apply the delta.
    pub apply_memory_bytes: u64,
    /// In format order.
    pub streams: Vec<Stream>,
    /// In new-file order.
    pub windows: Vec<Window>,
    /// `None` if it cannot be computed without the old file.
    pub map: Option<Map>,
    /// References that were found in the new file, by kind.
    pub references: Vec<References>,
    /// Containers that were opened, by kind.
    pub containers: Vec<Containers>,
}

/// Totals for one kind of stream across all windows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stream {
    /// For example `literals` or `gaps`.
    pub name: String,
    /// Uncompressed size.
    pub raw_bytes: u64,
    /// Size in the delta.
    pub packed_bytes: u64,
    /// Compression methods used, comma-separated: `zstd, stored`.
    pub method: String,
}

/// A range of the new file that is applied independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Its size in the new file.
    pub new_bytes: u64,
    /// Its size in the delta.
    pub packed_bytes: u64,
    /// Number of matched ranges of the old file.
    pub regions: u64,
}

/// Prediction counts for fields such as call targets and table addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct References {
    /// For example `x86-64 calls` or `relocations`.
    pub kind: String,
    /// Predicted correctly.
    pub predicted: u64,
    /// Mispredicted, and corrected by the delta.
    pub wrong: u64,
}

/// Containers that are decompressed for comparison and recompressed to the same bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Containers {
    /// For example `deflate` or `xz`.
    pub kind: String,
    pub count: u64,
    /// Total decompressed size.
    pub bytes: u64,
}

/// Where a byte of the new file comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Unchanged, in a region that starts near the previous one's end in the old file.
    Copied,
    /// Unchanged, in a region more than [`NEAR_BYTES`] away.
    Moved,
    /// A byte of a reference that was predicted: it differs from the old byte and costs nothing.
    Predicted,
    /// An old or predicted byte that the delta corrects.
    Corrected,
    /// Stored in the delta.
    Literal,
}

impl Origin {
    /// Cheapest first.
    pub const ALL: [Self; 5] = [Self::Copied, Self::Moved, Self::Predicted, Self::Corrected, Self::Literal];
}

/// One of the equal parts of the new file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MapPart {
    by_origin: [u64; Origin::ALL.len()],
    /// Bytes of it that lie in an opened container, whatever their origin.
    pub opened: u64,
}

impl MapPart {
    #[must_use]
    pub fn of(&self, origin: Origin) -> u64 {
        self.by_origin.get(origin as usize).copied().unwrap_or(0)
    }

    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.by_origin.iter().sum()
    }
}

/// Byte origins of the new file, in at most [`MAP_PARTS`] equal parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Map {
    new_bytes: u64,
    filled: u64,
    parts: Vec<MapPart>,
}

impl Map {
    /// An empty map for a file of this size.
    #[must_use]
    pub fn new(new_bytes: u64) -> Self {
        let parts = usize::try_from(new_bytes).map_or(MAP_PARTS, |bytes| bytes.min(MAP_PARTS));
        Self { new_bytes, filled: 0, parts: vec![MapPart::default(); parts] }
    }

    /// Records the origin of the next bytes. Ignores any past the end of the file.
    pub fn add(&mut self, origin: Origin, bytes: u64) {
        let from = self.filled;
        self.filled = from.saturating_add(bytes).min(self.new_bytes);
        self.spread(from, self.filled, |part, bytes| {
            if let Some(of_origin) = part.by_origin.get_mut(origin as usize) {
                *of_origin += bytes;
            }
        });
    }

    /// Marks a range as inside an opened container. Ignores bytes past the end of the file.
    pub fn open(&mut self, offset: u64, bytes: u64) {
        let to = offset.saturating_add(bytes).min(self.new_bytes);
        self.spread(offset, to, |part, bytes| part.opened += bytes);
    }

    /// Bytes recorded so far.
    pub(crate) fn filled(&self) -> u64 {
        self.filled
    }

    /// The parts, by offset.
    #[must_use]
    pub fn parts(&self) -> &[MapPart] {
        &self.parts
    }

    /// Start offset of a part; the file size for `parts().len()`.
    #[must_use]
    pub fn offset(&self, part: usize) -> u64 {
        let offset = u128::from(self.new_bytes) * part as u128 / self.parts.len().max(1) as u128;
        u64::try_from(offset).unwrap_or(u64::MAX)
    }

    /// Bytes of this origin in the whole file.
    #[must_use]
    pub fn of(&self, origin: Origin) -> u64 {
        self.parts.iter().map(|part| part.of(origin)).sum()
    }

    /// Bytes in opened containers in the whole file.
    #[must_use]
    pub fn opened(&self) -> u64 {
        self.parts.iter().map(|part| part.opened).sum()
    }

    /// Calls `visit` for each part with its share of `from..to`.
    fn spread(&mut self, from: u64, to: u64, mut visit: impl FnMut(&mut MapPart, u64)) {
        let mut at = from;
        let mut number = self.part_at(from);
        while at < to {
            let end = self.offset(number + 1).min(to);
            let Some(part) = self.parts.get_mut(number) else { return };
            visit(part, end.saturating_sub(at));
            at = end;
            number += 1;
        }
    }

    /// The part that holds a byte.
    fn part_at(&self, offset: u64) -> usize {
        let parts = self.parts.len();
        let guess = u128::from(offset) * parts as u128 / u128::from(self.new_bytes.max(1));
        let mut part = usize::try_from(guess).unwrap_or(parts);
        // The guess is rounded down, and so is where a part begins.
        while part < parts && self.offset(part + 1) <= offset {
            part += 1;
        }
        part
    }
}

impl Inspection {
    /// Bytes that the streams take in the delta.
    #[must_use]
    pub fn packed_bytes(&self) -> u64 {
        self.streams.iter().map(|stream| stream.packed_bytes).sum()
    }

    /// Checks that streams and framing add up to the delta's size.
    pub(crate) fn balanced(self) -> Result<Self, Reason> {
        if self.packed_bytes().checked_add(self.framing_bytes) == Some(self.delta_bytes) {
            Ok(self)
        } else {
            Err(Reason::Malformed("its parts do not add up to its size"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn origin() -> impl Strategy<Value = Origin> {
        proptest::sample::select(Origin::ALL.to_vec())
    }

    proptest! {
        #[test]
        fn a_map_holds_every_byte_once(
            runs in proptest::collection::vec((origin(), 0_u64..5_000), 0..60),
        ) {
            let total = runs.iter().map(|(_, bytes)| bytes).sum();
            let mut map = Map::new(total);
            for (origin, bytes) in &runs {
                map.add(*origin, *bytes);
            }
            for (number, part) in map.parts().iter().enumerate() {
                prop_assert_eq!(part.bytes(), map.offset(number + 1) - map.offset(number));
            }
            for origin in Origin::ALL {
                let expected: u64 = runs.iter().filter(|(of, _)| *of == origin).map(|(_, bytes)| bytes).sum();
                prop_assert_eq!(map.of(origin), expected);
            }
        }

        #[test]
        fn a_map_accepts_any_size_and_offset(size: u64, offset: u64, bytes: u64) {
            let mut map = Map::new(size);
            map.open(offset, bytes);
            map.add(Origin::Literal, bytes);
            map.add(Origin::Copied, u64::MAX);
            prop_assert!(map.opened() <= bytes.min(size));
            prop_assert_eq!(map.of(Origin::Literal), bytes.min(size));
            prop_assert_eq!(map.parts().iter().map(MapPart::bytes).sum::<u64>(), size);
        }
    }
}
