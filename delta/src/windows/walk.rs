//! Rebuilds a region: copies old bytes, predicts fields, then applies corrections. Shared by making and applying a
//! patch.

use super::differences::Corrector;
use super::old::OldWindow;
use super::output::OutputBuffer;
use crate::error::Reason;
use crate::matching::Region;
use crate::models::{BEFORE_BYTES_MAX, Field, Model, Piece, PredictionCounts, read, write};

/// Bytes rebuilt per step. A field that crosses the end extends the piece.
const PIECE_BYTES: u32 = 32 << 10;

/// Rebuilds regions piece by piece, with one model.
pub(super) struct Walk<M: Model> {
    model: M,
    fields: Vec<Field<M::Name>>,
    /// The old bytes before the piece, if the model needs them.
    before: Vec<u8>,
    /// End offset of `before`.
    before_at: u32,
    pub(super) counts: PredictionCounts,
}

impl<M: Model> Walk<M> {
    pub(super) fn new(model: M) -> Self {
        Self {
            model,
            fields: Vec::new(),
            before: Vec::new(),
            before_at: 0,
            counts: PredictionCounts::default(),
        }
    }

    /// Appends the piece that starts `done` bytes into the region. Returns its length.
    pub(super) fn piece(
        &mut self,
        region: &Region,
        done: u32,
        old: &mut OldWindow<'_>,
        corrections: &mut impl Corrector,
        out: &mut OutputBuffer,
    ) -> Result<u32, Reason> {
        let start = region.old + done;
        let mut bytes = (region.bytes - done).min(PIECE_BYTES);
        let reach = bytes.saturating_add(8).min(region.bytes - done);
        let buffer = out.spare(reach as usize);
        old.read(u64::from(start), buffer)?;
        self.find_fields(region, start, old, buffer)?;
        while self.fields.last().is_some_and(|field| field.at >= start + bytes) {
            self.fields.pop();
        }
        if let Some(last) = self.fields.last() {
            bytes = bytes.max(last.at + u32::from(last.bytes) - start);
        }
        let piece = buffer.get_mut(..bytes as usize).unwrap_or_default();
        self.keep_before(start + bytes, piece);
        self.rebuild(start, region.new + done, piece, corrections)?;
        out.commit(bytes as usize);
        Ok(bytes)
    }

    fn find_fields(
        &mut self,
        region: &Region,
        at: u32,
        old: &mut OldWindow<'_>,
        bytes: &[u8],
    ) -> Result<(), Reason> {
        let before = (at as usize).min(BEFORE_BYTES_MAX);
        if M::NEEDS_LOOKBEHIND && (self.before_at != at || self.before.len() != before) {
            self.before.resize(before, 0);
            old.read(u64::from(at) - before as u64, &mut self.before)?;
            self.before_at = at;
        }
        self.fields.clear();
        let region = region.old..region.old + region.bytes;
        let piece = Piece { region, at, bytes, before: &self.before };
        self.model.fields(&piece, &mut self.fields);
        Ok(())
    }

    /// Saves the tail of this piece, so that the next need not read it again.
    fn keep_before(&mut self, end: u32, piece: &[u8]) {
        if M::NEEDS_LOOKBEHIND
            && let Some(last) = piece.last_chunk::<BEFORE_BYTES_MAX>()
        {
            self.before.clear();
            self.before.extend_from_slice(last);
            self.before_at = end;
        }
    }

    /// Turns a piece of the old window into one of the new window.
    fn rebuild(
        &mut self,
        old_at: u32,
        new_at: u32,
        piece: &mut [u8],
        corrections: &mut impl Corrector,
    ) -> Result<(), Reason> {
        let ends = |field: &Field<M::Name>| (field.at - old_at) as usize + usize::from(field.bytes);
        let mut fields = self.fields.as_slice();
        let mut corrected = 0_usize;
        loop {
            // Fast path: most fields need no correction.
            let sure = corrected.saturating_add(corrections.known_correct());
            let unsure = fields.iter().position(|field| ends(field) > sure);
            let (right, rest) = fields.split_at(unsure.unwrap_or(fields.len()));
            self.counts.right += self.model.confirm_all(right, (old_at, new_at), piece);
            let Some((field, rest)) = rest.split_first() else { break };
            fields = rest;
            let at = (field.at - old_at) as usize;
            corrections.correct(piece.get_mut(corrected..at).unwrap_or_default())?;
            corrected = ends(field);
            let bytes = piece.get_mut(at..corrected).unwrap_or_default();
            let new_at = new_at + (field.at - old_at);
            let was = read(bytes);
            let predicted = self.model.predict(field, was, new_at);
            if let Some(predicted) = predicted {
                write(bytes, predicted);
            }
            corrections.correct(bytes)?;
            let is = read(bytes);
            if let Some(predicted) = predicted {
                self.counts.count(field.bytes, predicted, is);
            }
            self.model.learn(field, was, new_at, is);
        }
        corrections.correct(piece.get_mut(corrected..).unwrap_or_default())
    }
}
