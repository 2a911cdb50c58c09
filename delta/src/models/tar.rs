//! Predicts tar headers (POSIX.1-2001, ustar and pax interchange formats).
//!
//! Between releases nearly all headers change alike, in owner, top directory and times, so each is expected to change
//! like the previous one. The time is derived from the preceding pax record, and the checksum from the other fields.

use std::io;
use std::ops::Range;

use super::changes::ChangeCache;
use super::{Field, Model, Piece};
use crate::access::ReadAt;

const BLOCK_BYTES: u64 = 512;
const MAGIC: Range<usize> = 257..262;
const USTAR: &[u8] = b"ustar";
/// A member's size in a header, in octal digits.
const SIZE: Range<usize> = 124..135;
/// A member's time, in octal digits with a terminator.
const TIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
const KIND: usize = 156;
/// The type flag of a pax header, which describes the next member.
const PAX: u8 = b'x';
/// The pax key for the time. Its seconds have ten digits until the year 2286.
const PAX_TIME: &[u8] = b"mtime=";
const PAX_TIME_DIGITS: usize = 10;

/// The fields of a header; those of more than eight bytes are predicted in parts.
const FIELDS: [Range<usize>; 16] = [
    0..100,
    100..108,
    108..116,
    116..124,
    124..136,
    TIME,
    CHECKSUM,
    KIND..KIND + 1,
    157..257,
    257..265,
    265..297,
    297..329,
    329..337,
    337..345,
    345..500,
    500..512,
];
/// A field's key is `header << PART_BITS | part`. The two highest parts are a pax record's seconds.
const PART_BITS: u32 = 8;
const PAX_PARTS: [(u64, Range<usize>); 2] = [(254, 0..8), (255, 8..PAX_TIME_DIGITS)];

/// How far into a window to search for the first header.
const SEARCHED_BYTES: u64 = 8 << 20;
/// Further headers are not predicted.
const HEADERS_MAX: usize = 1 << 20;

/// Offsets in the old window of a header and of the seconds in its pax record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TarHeader {
    at: u32,
    pax_time_at: Option<u32>,
}

/// Predicts headers from those before them.
pub(crate) struct TarModel<'a> {
    old: &'a dyn ReadAt,
    window_at: u64,
    headers: Vec<TarHeader>,
    parts: Vec<Range<usize>>,
    /// Maps a part's old value to its new one.
    learned: ChangeCache,
    /// The previous header, old and new.
    before: [[u8; 512]; 2],
    /// The current header, old and (so far) new.
    current: [[u8; 512]; 2],
    current_number: Option<u64>,
    /// The new seconds of the latest pax record.
    pax_time: [u8; PAX_TIME_DIGITS],
}

impl<'a> TarModel<'a> {
    /// Indexes the tar headers in a window of the old file. `None` unless one is near the window's start.
    pub(crate) fn find(old: &'a dyn ReadAt, window: Range<u64>) -> io::Result<Option<Self>> {
        let mut headers = Vec::new();
        if let Some(start) = first_header(old, &window)? {
            find_headers(old, start, &window, &mut headers)?;
        }
        Ok((!headers.is_empty()).then(|| Self {
            old,
            window_at: window.start,
            headers,
            parts: parts(),
            learned: ChangeCache::new(),
            before: [[0; 512]; 2],
            current: [[0; 512]; 2],
            current_number: None,
            pax_time: [b' '; PAX_TIME_DIGITS],
        }))
    }

    /// Loads the header unless it is already current.
    fn select_header(&mut self, number: u64) {
        if self.current_number == Some(number) {
            return;
        }
        self.before = self.current;
        self.current_number = Some(number);
        let header = usize::try_from(number).ok().and_then(|number| self.headers.get(number));
        let at = header.map_or(0, |header| self.window_at + u64::from(header.at));
        // This header was readable earlier. If it fails now, the digest check catches any wrong output.
        let [was, is] = &mut self.current;
        if self.old.read_exact_at(was, at).is_err() {
            was.fill(0);
        }
        *is = *was;
    }

    fn range(&self, part: u64) -> Range<usize> {
        usize::try_from(part).ok().and_then(|part| self.parts.get(part)).cloned().unwrap_or_default()
    }

    /// Uses the learned change for this value, or else repeats the previous header's byte changes.
    fn expected(&self, part: u64, was: u64) -> u64 {
        if let Some(is) = self.learned.get(part, was) {
            return is;
        }
        let mut bytes = was.to_le_bytes();
        let [before_was, before_is] = &self.before;
        for (at, byte) in self.range(part).zip(&mut bytes) {
            if *byte == before_was[at] {
                *byte = before_is[at];
            }
        }
        u64::from_le_bytes(bytes)
    }

    /// Part of the time, in octal, if a pax record gave it.
    fn time(&self, range: &Range<usize>) -> Option<u64> {
        let digits = std::str::from_utf8(&self.pax_time).ok()?;
        let octal = format!("{:011o}\0", digits.parse::<u64>().ok()?);
        octal.as_bytes().get(range.start - TIME.start..range.end - TIME.start).map(number)
    }

    /// Sums the header, with spaces for the checksum field and predictions for the fields after it.
    fn checksum(&self) -> u64 {
        let [was, is] = &self.current;
        let known = is.iter().take(CHECKSUM.start).map(|byte| u32::from(*byte)).sum::<u32>();
        let mut sum = known + 8 * u32::from(b' ');
        for (part, range) in (0..).zip(&self.parts).filter(|(_, range)| range.start >= CHECKSUM.end) {
            let expected = self.expected(part, number(&was[range.clone()])).to_le_bytes();
            sum += expected.iter().take(range.len()).map(|byte| u32::from(*byte)).sum::<u32>();
        }
        number(format!("{sum:06o}\0 ").as_bytes())
    }
}

impl Model for TarModel<'_> {
    type Name = u64;
    const NEEDS_LOOKBEHIND: bool = false;

    fn fields(&mut self, piece: &Piece<'_>, out: &mut Vec<Field<u64>>) {
        let old = piece.range();
        let reach = u32::try_from(2 * BLOCK_BYTES).unwrap_or_default();
        let first = self.headers.partition_point(|header| header.at.saturating_add(reach) < old.start);
        for (number, header) in self.headers.iter().enumerate().skip(first) {
            let number = number as u64;
            if header.at.saturating_sub(reach) >= old.end {
                break;
            }
            let mut push = |at: u32, part: u64, bytes: usize| {
                let bytes = u8::try_from(bytes).unwrap_or_default();
                if at >= old.start && at + u32::from(bytes) <= old.end {
                    out.push(Field { at, bytes, name: number << PART_BITS | part });
                }
            };
            if let Some(at) = header.pax_time_at {
                for (part, range) in PAX_PARTS {
                    push(at + to_u32(range.start), part, range.len());
                }
            }
            for (part, range) in (0..).zip(&self.parts) {
                push(header.at + to_u32(range.start), part, range.len());
            }
        }
    }

    fn predict(&mut self, field: &Field<u64>, was: u64, _: u32) -> Option<u64> {
        let part = field.name & ((1 << PART_BITS) - 1);
        if PAX_PARTS.iter().any(|(pax, _)| *pax == part) {
            return self.learned.get(part, was);
        }
        self.select_header(field.name >> PART_BITS);
        let range = self.range(part);
        let derived = if range == CHECKSUM {
            Some(self.checksum())
        } else if TIME.contains(&range.start) {
            self.time(&range)
        } else {
            None
        };
        Some(derived.unwrap_or_else(|| self.expected(part, was)))
    }

    fn learn(&mut self, field: &Field<u64>, was: u64, _: u32, is: u64) {
        let part = field.name & ((1 << PART_BITS) - 1);
        self.learned.set(part, was, is);
        if let Some((_, range)) = PAX_PARTS.into_iter().find(|(pax, _)| *pax == part) {
            for (at, byte) in range.zip(is.to_le_bytes()) {
                self.pax_time[at] = byte;
            }
            return;
        }
        self.select_header(field.name >> PART_BITS);
        let range = self.range(part);
        for (at, byte) in range.clone().zip(is.to_le_bytes()) {
            self.current[1][at] = byte;
        }
        if range.end == self.current[1].len() && self.current[1][KIND] != PAX {
            // A pax record is for one member only.
            self.pax_time = [b' '; PAX_TIME_DIGITS];
        }
    }
}

/// A window may start inside a member, so its first header may come later.
fn first_header(old: &dyn ReadAt, window: &Range<u64>) -> io::Result<Option<u64>> {
    let mut at = window.start.next_multiple_of(BLOCK_BYTES);
    let end = if window.start == 0 { BLOCK_BYTES } else { window.start.saturating_add(SEARCHED_BYTES) };
    let mut block = [0; 512];
    while at < end && at.saturating_add(BLOCK_BYTES) <= window.end {
        old.read_exact_at(&mut block, at)?;
        if member_size(&block).is_some() {
            return Ok(Some(at));
        }
        at += BLOCK_BYTES;
    }
    Ok(None)
}

/// Appends consecutive headers until a block is not one.
fn find_headers(
    old: &dyn ReadAt,
    start: u64,
    window: &Range<u64>,
    headers: &mut Vec<TarHeader>,
) -> io::Result<()> {
    let mut at = start;
    let mut pax_time_at = None;
    let mut block = [0; 512];
    while at.saturating_add(BLOCK_BYTES) <= window.end && headers.len() < HEADERS_MAX {
        old.read_exact_at(&mut block, at)?;
        let Some(size) = member_size(&block) else { break };
        let within = |at: u64| u32::try_from(at - window.start).ok();
        let Some(header_at) = within(at) else { break };
        headers.push(TarHeader { at: header_at, pax_time_at: pax_time_at.take() });
        let content = at + BLOCK_BYTES;
        if block[KIND] == PAX && content + BLOCK_BYTES <= window.end {
            old.read_exact_at(&mut block, content)?;
            pax_time_at = find_pax_time(&block).and_then(|position| within(content + position));
        }
        at = content.saturating_add(size.div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES));
    }
    Ok(())
}

/// `None` if the block is not a header. Links and directories have size 0, whatever it states.
fn member_size(block: &[u8; 512]) -> Option<u64> {
    if block[MAGIC] != *USTAR {
        return None;
    }
    let digits =
        block[SIZE].iter().skip_while(|byte| **byte == b' ').take_while(|byte| byte.is_ascii_digit());
    let size = digits.fold(0_u64, |size, digit| size << 3 | u64::from(digit & 7));
    let has_content = !matches!(block[KIND], b'1'..=b'6');
    Some(if has_content { size } else { 0 })
}

/// Offset of the `mtime` seconds in a pax block, if all digits are present.
fn find_pax_time(block: &[u8; 512]) -> Option<u64> {
    let at = block.windows(PAX_TIME.len()).position(|window| window == PAX_TIME)? + PAX_TIME.len();
    let digits = block.get(at..at + PAX_TIME_DIGITS)?;
    digits.iter().all(u8::is_ascii_digit).then_some(at as u64)
}

fn parts() -> Vec<Range<usize>> {
    let split = |field: Range<usize>| {
        let end = field.end;
        field.step_by(8).map(move |start| start..(start + 8).min(end))
    };
    FIELDS.into_iter().flat_map(split).collect()
}

fn number(bytes: &[u8]) -> u64 {
    let mut number = [0; 8];
    for (to, from) in number.iter_mut().zip(bytes) {
        *to = *from;
    }
    u64::from_le_bytes(number)
}

fn to_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Limits, Options, ScratchMemory, apply, diff};
    use proptest::prelude::*;

    /// A header as tar writes it.
    fn header(name: &str, kind: u8, size: usize, time: u64, owner: &str) -> Vec<u8> {
        let mut header = vec![0; 512];
        let mut put = |at: usize, bytes: &[u8]| header[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, name.as_bytes());
        put(100, b"0000644\0");
        put(124, format!("{size:011o}\0").as_bytes());
        put(136, format!("{time:011o}\0").as_bytes());
        put(148, b"        ");
        put(156, &[kind]);
        put(257, b"ustar\x0000");
        put(265, owner.as_bytes());
        let sum = header.iter().map(|byte| u32::from(*byte)).sum::<u32>();
        header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
        header
    }

    fn block(content: &[u8]) -> Vec<u8> {
        let mut block = content.to_vec();
        block.resize(content.len().div_ceil(512) * 512, 0);
        block
    }

    /// An archive in which every member has a different time.
    fn archive(members: u64, version: &str, time: u64, owner: &str) -> Vec<u8> {
        let mut archive = Vec::new();
        for number in 0..members {
            let time = time + number * number;
            let record = format!("28 mtime={time}.1234567\n");
            archive.extend(header("pax", PAX, record.len(), 0, ""));
            archive.extend(block(record.as_bytes()));
            let content = format!("member {number} of an archive");
            archive.extend(header(&format!("tool-{version}/{number}"), b'0', content.len(), time, owner));
            archive.extend(block(content.as_bytes()));
        }
        archive.extend([0; 1024]);
        archive
    }

    fn round_trip(old: &[u8], new: &[u8]) -> usize {
        let mut patch = Vec::new();
        diff(&old, &new, &Options::default(), &mut |_| {}, &mut patch).unwrap();
        let mut archive = Vec::new();
        apply(&old, &patch, &mut archive, &ScratchMemory, &Limits::default()).unwrap();
        assert_eq!(archive, new);
        patch.len()
    }

    #[test]
    fn header_prediction_shrinks_the_patch() {
        let old = archive(60, "1.2.3", 1_791_287_822, "ann");
        let new = archive(60, "1.2.4", 1_793_713_781, "bob");
        let with_headers = round_trip(&old, &new);
        // The same bytes, but no archive.
        let mut old = old;
        let mut new = new;
        old.splice(0..0, *b"x");
        new.splice(0..0, *b"x");
        let without = round_trip(&old, &new);
        assert!(with_headers * 4 < without * 3, "{with_headers} {without}");
    }

    #[test]
    fn the_checksum_is_predicted_from_the_header() {
        let archive = archive(60, "1", 1_791_287_822, "ann");
        let mut model = TarModel::find(&archive, 0..archive.len() as u64).unwrap().unwrap();
        let mut fields = Vec::new();
        let piece = Piece { region: 0..u32::MAX, at: 0, bytes: &archive, before: &[] };
        model.fields(&piece, &mut fields);
        for field in fields {
            let at = field.at as usize;
            let is = number(&archive[at..at + usize::from(field.bytes)]);
            let expected = model.predict(&field, is, 0);
            if at % 512 == CHECKSUM.start {
                assert_eq!(expected, Some(is));
            }
            model.learn(&field, is, 0, is);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn corrupt_archives_round_trip(
            edits in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..40),
            to_old: bool,
        ) {
            let mut old = archive(12, "1.2.3", 1_791_287_822, "ann");
            let mut new = archive(12, "1.2.4", 9, "bob");
            let edited = if to_old { &mut old } else { &mut new };
            for (at, byte) in edits {
                let at = at.index(edited.len());
                edited[at] = byte;
            }
            round_trip(&old, &new);
        }
    }
}
