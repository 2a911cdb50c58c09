//! Models predict the new values of fields such as addresses and checksums.
//!
//! A model finds the fields of one file type in the old file, predicts each from the output so far, then learns its
//! actual value. Making and applying a patch run the same models over the same regions, so a correct prediction costs
//! no bytes.

mod changes;
mod combined;
mod null;
mod tar;

use std::ops::Range;

pub(crate) use combined::CombinedModel;
pub(crate) use null::NullModel;
pub(crate) use tar::TarModel;

/// A field of the old file that refers to something that may have moved, such as an address or an index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field<Name> {
    /// Offset in the old window.
    pub(crate) at: u32,
    /// Its size: at most eight bytes.
    pub(crate) bytes: u8,
    /// The model's key for the field.
    pub(crate) name: Name,
}

impl<Name> Field<Name> {
    /// The field's bytes within a piece that starts at `piece_at`.
    #[inline]
    pub(crate) fn bytes_in<'a>(&self, piece: &'a mut [u8], piece_at: u32) -> &'a mut [u8] {
        let at = self.at.wrapping_sub(piece_at) as usize;
        piece.get_mut(at..).and_then(|rest| rest.get_mut(..usize::from(self.bytes))).unwrap_or_default()
    }
}

/// A part of an old region to search for fields.
#[derive(Clone, Debug)]
pub(crate) struct Piece<'a> {
    /// The enclosing region, which moves as a unit.
    pub(crate) region: Range<u32>,
    /// Offset in the old window.
    pub(crate) at: u32,
    pub(crate) bytes: &'a [u8],
    /// The preceding bytes, possibly from outside the region.
    pub(crate) before: &'a [u8],
}

/// Maximum length of [`Piece::before`].
pub(crate) const BEFORE_BYTES_MAX: usize = 64;

impl Piece<'_> {
    pub(crate) fn end(&self) -> u32 {
        self.at.saturating_add(u32::try_from(self.bytes.len()).unwrap_or(u32::MAX))
    }

    pub(crate) fn range(&self) -> Range<u32> {
        self.at..self.end()
    }
}

/// Predicts fields in new-file order. It gets the same fields and values when a patch is made and when it is applied.
pub(crate) trait Model {
    /// The model's key for a field.
    type Name: Copy;
    /// Whether the model reads [`Piece::before`].
    const NEEDS_LOOKBEHIND: bool;
    /// Appends the fields that lie wholly within a piece, in order and without overlap. Fields that stay as they are when their
    /// region moves may be left out.
    fn fields(&mut self, piece: &Piece<'_>, out: &mut Vec<Field<Self::Name>>);
    /// Predicts a field from its old value and its offset in the new window. `None` means unchanged.
    fn predict(&mut self, field: &Field<Self::Name>, was: u64, new_at: u32) -> Option<u64>;
    /// Records the field's actual new value, `is`.
    fn learn(&mut self, field: &Field<Self::Name>, was: u64, new_at: u32, is: u64);
    /// Predicts and learns a field whose prediction is known to be correct. `None` means unchanged.
    #[inline]
    fn confirm(&mut self, field: &Field<Self::Name>, was: u64, new_at: u32) -> Option<u64> {
        let predicted = self.predict(field, was, new_at);
        let is = predicted.map_or(was, |predicted| truncate_to_width(predicted, field.bytes));
        self.learn(field, was, new_at, is);
        predicted
    }
    /// Confirms each field and writes its value into `piece`, which starts at the given window offsets. Returns the
    /// number predicted.
    #[inline]
    fn confirm_all(
        &mut self,
        fields: &[Field<Self::Name>],
        (old_at, new_at): (u32, u32),
        piece: &mut [u8],
    ) -> u64 {
        let mut predicted = 0;
        for field in fields {
            let within = field.at.wrapping_sub(old_at);
            let bytes = field.bytes_in(piece, old_at);
            if let Some(value) = self.confirm(field, read(bytes), new_at.wrapping_add(within)) {
                write(bytes, value);
                predicted += 1;
            }
        }
        predicted
    }
}

/// Reads a little-endian field.
#[inline]
pub(crate) fn read(field: &[u8]) -> u64 {
    match *field {
        [a] => u64::from(a),
        [a, b, c, d] => u64::from(u32::from_le_bytes([a, b, c, d])),
        _ => {
            let mut bytes = [0; 8];
            for (to, from) in bytes.iter_mut().zip(field) {
                *to = *from;
            }
            u64::from_le_bytes(bytes)
        }
    }
}

/// Writes a little-endian field.
#[inline]
pub(crate) fn write(field: &mut [u8], value: u64) {
    let bytes = value.to_le_bytes();
    match (field, bytes) {
        ([byte], [a, ..]) => *byte = a,
        ([first, second, third, fourth], [a, b, c, d, ..]) => {
            *first = a;
            *second = b;
            *third = c;
            *fourth = d;
        }
        (field, bytes) => {
            for (to, from) in field.iter_mut().zip(bytes) {
                *to = from;
            }
        }
    }
}

/// Keeps the low `bytes` bytes.
#[inline]
pub(crate) fn truncate_to_width(value: u64, bytes: u8) -> u64 {
    let unused = u64::BITS - 8 * u32::from(bytes.clamp(1, 8));
    value << unused >> unused
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PredictionCounts {
    pub(crate) right: u64,
    pub(crate) wrong: u64,
}

impl PredictionCounts {
    /// Compares only the low `bytes` bytes.
    #[inline]
    pub(crate) fn count(&mut self, bytes: u8, predicted: u64, is: u64) {
        let unused = u64::BITS - 8 * u32::from(bytes.clamp(1, 8));
        let is_right = predicted << unused == is << unused;
        self.right += u64::from(is_right);
        self.wrong += u64::from(!is_right);
    }

    pub(crate) fn plus(self, more: Self) -> Self {
        Self { right: self.right + more.right, wrong: self.wrong + more.wrong }
    }
}
