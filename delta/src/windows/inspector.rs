//! Collects a patch's stream sizes and the origin of each new byte.

use super::control::ControlStreams;
use super::header::WindowHeader;
use crate::access::ReadAt;
use crate::codec::StoredStream as PackedStream;
use crate::error::Reason;
use crate::inspection::{
    Containers, Inspection, Map, NEAR_BYTES, Origin, References, Stream, Subject, Window,
};
use crate::limits::APPLY_MEMORY_BYTES;
use crate::models::PredictionCounts;
use crate::numbers;

/// Accumulates statistics over one or more bodies.
pub(crate) struct Inspector {
    map: Map,
    streams: Vec<Stream>,
    windows: Vec<Window>,
    containers: Vec<Containers>,
    counts: PredictionCounts,
    /// The maximum over all bodies.
    container_memory_bytes: u64,
}

impl Inspector {
    /// Takes the size of the [`Map`]: the sum over all bodies.
    pub(crate) fn new(mapped_bytes: u64) -> Self {
        Self {
            map: Map::new(mapped_bytes),
            streams: Vec::new(),
            windows: Vec::new(),
            containers: Vec::new(),
            counts: PredictionCounts::default(),
            container_memory_bytes: 0,
        }
    }

    /// Records a file that is stored as one stream.
    pub(crate) fn add_whole(&mut self, stream: &PackedStream, new_bytes: u64) {
        self.add_stream("whole", stream);
        self.map.add(Origin::Literal, new_bytes);
    }

    pub(crate) fn add_predictions(&mut self, counts: PredictionCounts) {
        self.counts = self.counts.plus(counts);
    }

    /// Records files that are copies of old ones.
    pub(crate) fn add_unchanged(&mut self, bytes: u64) {
        self.map.add(Origin::Copied, bytes);
    }

    pub(crate) fn finish(
        self,
        delta_bytes: u64,
        subject: Subject,
        format: u16,
        old_bytes: u64,
        new_bytes: u64,
    ) -> Result<Inspection, Reason> {
        let packed_bytes = self.streams.iter().map(|stream| stream.packed_bytes).sum::<u64>();
        let PredictionCounts { right, wrong } = self.counts;
        let fields = References { kind: "fields".to_owned(), predicted: right, wrong };
        Inspection {
            engine: "regions, differences and literals".to_owned(),
            format,
            subject,
            delta_bytes,
            old_bytes: Some(old_bytes),
            new_bytes,
            framing_bytes: delta_bytes.saturating_sub(packed_bytes),
            apply_memory_bytes: APPLY_MEMORY_BYTES as u64 + self.container_memory_bytes,
            streams: self.streams,
            windows: self.windows,
            map: Some(self.map),
            references: if right + wrong > 0 { vec![fields] } else { Vec::new() },
            containers: self.containers,
        }
        .balanced()
    }

    /// `bytes` is the decompressed size.
    pub(crate) fn add_container(&mut self, kind: &str, bytes: u64) {
        match self.containers.iter_mut().find(|known| known.kind == kind) {
            Some(known) => {
                known.count += 1;
                known.bytes = known.bytes.saturating_add(bytes);
            }
            None => self.containers.push(Containers { kind: kind.to_owned(), count: 1, bytes }),
        }
    }

    /// Marks bytes as lying in an opened container; `at` counts from the start of what the current body makes.
    pub(crate) fn mark_opened(&mut self, at: u64, bytes: u64) {
        self.map.open(self.map.filled().saturating_add(at), bytes);
    }

    /// Records the memory that the current body's containers need.
    pub(crate) fn container_memory(&mut self, bytes: u64) {
        self.container_memory_bytes = self.container_memory_bytes.max(bytes);
    }

    pub(crate) fn add_stream(&mut self, name: &str, stream: &PackedStream) {
        self.add_part(name, stream.raw_bytes, stream.packed_bytes, stream.method.name());
    }

    /// Adds to the totals for `name`.
    pub(crate) fn add_part(&mut self, name: &str, raw_bytes: u64, packed_bytes: u64, method: &str) {
        match self.streams.iter_mut().find(|known| known.name == name) {
            Some(known) => {
                known.raw_bytes += raw_bytes;
                known.packed_bytes += packed_bytes;
                if !known.method.split(", ").any(|known| known == method) {
                    known.method = format!("{}, {method}", known.method);
                }
            }
            None => self.streams.push(Stream {
                name: name.to_owned(),
                raw_bytes,
                packed_bytes,
                method: method.to_owned(),
            }),
        }
    }

    pub(crate) fn add_window(&mut self, window: &WindowHeader, delta: &dyn ReadAt) -> Result<(), Reason> {
        let mut packed_bytes = 0;
        for (name, stream) in window.streams() {
            packed_bytes += stream.packed_bytes;
            self.add_stream(name, stream);
        }
        let span = window.span;
        self.windows.push(Window {
            new_bytes: u64::from(span.new_bytes),
            packed_bytes,
            regions: u64::from(span.regions),
        });
        let ([lengths, gaps, turns, shifts], rest) = window.open(delta)?;
        let control = ControlStreams { lengths, gaps, turns, shifts };
        let regions = control.decode(span.regions as usize, span.old_bytes, span.new_bytes)?;
        let [rights, runs] = rest.differences()?;
        let mut spans = CorrectionRuns { rights: &rights, runs: &runs, right: 0, wrong: 0 };
        let mut new_end = 0;
        let mut old_end = 0;
        for region in regions {
            self.map.add(Origin::Literal, u64::from(region.new - new_end));
            let is_far = u64::from(region.old.abs_diff(old_end)) > NEAR_BYTES;
            let unchanged = if is_far { Origin::Moved } else { Origin::Copied };
            spans.advance(u64::from(region.bytes), |is_right, bytes| {
                self.map.add(if is_right { unchanged } else { Origin::Corrected }, bytes);
            })?;
            new_end = region.new + region.bytes;
            old_end = region.old + region.bytes;
        }
        self.map.add(Origin::Literal, u64::from(span.new_bytes - new_end));
        Ok(())
    }
}

/// Alternating runs of correct and corrected bytes.
struct CorrectionRuns<'a> {
    rights: &'a [u8],
    runs: &'a [u8],
    right: u64,
    wrong: u64,
}

impl CorrectionRuns<'_> {
    /// Calls `visit(is_right, length)` for each run in the next `bytes` bytes.
    fn advance(&mut self, mut bytes: u64, mut visit: impl FnMut(bool, u64)) -> Result<(), Reason> {
        while bytes > 0 {
            if self.right == 0 && self.wrong == 0 {
                if self.rights.is_empty() {
                    self.right = u64::MAX;
                } else {
                    self.right = numbers::take(&mut self.rights)?;
                    self.wrong = numbers::take(&mut self.runs)?;
                }
            }
            let is_right = self.right > 0;
            let left = if is_right { &mut self.right } else { &mut self.wrong };
            let now = bytes.min(*left);
            *left -= now;
            bytes -= now;
            visit(is_right, now);
            if now == 0 {
                return Err(Reason::Malformed("a run of differences has no length"));
            }
        }
        Ok(())
    }
}
