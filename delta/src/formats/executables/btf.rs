//! Finds references in BTF, the type information of Linux kernels and modules. Types refer to each other by id and to
//! names by offset. A module's ids and offsets continue from the kernel's; the starting values are not stored and must
//! be inferred.

use std::io;
use std::ops::Range;

use super::elf::Section;
use super::find::ElfFile;
use super::kind::ReferenceKind;
use super::store::Writer;

const MAGIC: [u8; 4] = [0x9f, 0xeb, 1, 0];
const HEADER_BYTES: u8 = 24;
/// Limit per section.
const TYPES_MAX: usize = 512 << 10;
/// Every type starts with three words: name, kind and entry count, and size or referenced type.
const TYPE_HEADER_BYTES: u64 = 12;

const ARRAY: u8 = 3;
const ENUM: u8 = 6;
const FUNCTION: u8 = 12;
const FUNCTION_TYPE: u8 = 13;
const SECTION: u8 = 15;

/// The entries after a type's header, with the offsets of the name and type ids in each.
struct TypeShape {
    /// Whether the header's third word is a type id.
    refers_to_type: bool,
    count: u64,
    entry_bytes: u64,
    name: Option<u64>,
    types: &'static [u64],
}

impl TypeShape {
    /// Parses the header's second word. None for an unknown kind.
    fn from_info(word: u32) -> Option<Self> {
        let [low, high, _, kind] = word.to_le_bytes();
        let count = u64::from(u16::from_le_bytes([low, high]));
        let kind = kind & 0x1f;
        let refers_to_type = matches!(kind, 2 | 8..=11 | FUNCTION | FUNCTION_TYPE | 14 | 17 | 18);
        let (count, entry_bytes, name, types): (_, _, _, &[u64]) = match kind {
            2 | 7..=12 | 16 | 18 => (0, 0, None, &[]),
            1 | 14 | 17 => (1, 4, None, &[]),
            ARRAY => (1, 12, None, &[0, 4]),
            4 | 5 => (count, 12, Some(0), &[4]),
            ENUM => (count, 8, Some(0), &[]),
            FUNCTION_TYPE => (count, 8, Some(0), &[4]),
            SECTION => (count, 12, None, &[0]),
            19 => (count, 12, Some(0), &[]),
            _ => return None,
        };
        Some(Self { refers_to_type, count, entry_bytes, name, types })
    }

    fn bytes(&self) -> u64 {
        TYPE_HEADER_BYTES + self.count * self.entry_bytes
    }
}

struct BtfSection {
    names: Range<u64>,
    /// File offset of each type.
    offsets: Vec<u64>,
    /// Number of types, and bytes of names, in the kernel BTF that this one extends.
    types_before: u32,
    names_before: u32,
}

pub(super) fn find(file: &ElfFile<'_>, section: &Section, out: &mut Writer) -> io::Result<()> {
    let Some(types) = BtfSection::read(file, section)? else { return Ok(()) };
    let names = file.position(types.names.start).map(|position| position.wrapping_sub(types.names_before));
    for at in &types.offsets {
        let (Some(name), Some(word)) = (file.source.u32(*at)?, file.source.u32(at + 4)?) else { break };
        let Some(shape) = TypeShape::from_info(word) else { break };
        types.push_name(file, *at, name, names, out);
        if shape.refers_to_type {
            types.push_type(file, at + 8, out)?;
        }
        for number in 0..shape.count {
            let entry = at + TYPE_HEADER_BYTES + number * shape.entry_bytes;
            if let Some(name_at) = shape.name {
                let name = file.source.u32(entry + name_at)?.unwrap_or(0);
                types.push_name(file, entry + name_at, name, names, out);
            }
            for type_at in shape.types {
                types.push_type(file, entry + type_at, out)?;
            }
        }
    }
    Ok(())
}

impl BtfSection {
    fn read(file: &ElfFile<'_>, section: &Section) -> io::Result<Option<Self>> {
        let range = file.visible(section);
        if range.start != section.at {
            return Ok(None);
        }
        let Some(header) = file.source.get::<{ HEADER_BYTES as usize }>(range.start)? else {
            return Ok(None);
        };
        let word = |at: usize| header[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word));
        if !header.starts_with(&MAGIC) || word(4) != u32::from(HEADER_BYTES) {
            return Ok(None);
        }
        let part = |at: u32, bytes: u32| {
            let start = range.start + u64::from(HEADER_BYTES) + u64::from(at);
            start.min(range.end)..(start + u64::from(bytes)).min(range.end)
        };
        let names = part(word(16), word(20));
        let mut types = Self { names, offsets: Vec::new(), types_before: 0, names_before: 0 };
        types.walk(file, part(word(8), word(12)))?;
        Ok(Some(types))
    }

    /// Locates the types and infers `types_before` and `names_before`.
    fn walk(&mut self, file: &ElfFile<'_>, range: Range<u64>) -> io::Result<()> {
        let mut last_name = 0;
        let mut votes = MajorityVote::default();
        let mut at = range.start;
        while at + TYPE_HEADER_BYTES <= range.end && self.offsets.len() < TYPES_MAX {
            let (Some(name), Some(word)) = (file.source.u32(at)?, file.source.u32(at + 4)?) else { break };
            let Some(shape) = TypeShape::from_info(word).filter(|shape| at + shape.bytes() <= range.end)
            else {
                break;
            };
            last_name = last_name.max(name);
            if let Some(name_at) = shape.name {
                for number in 0..shape.count {
                    let entry = at + TYPE_HEADER_BYTES + number * shape.entry_bytes;
                    last_name = last_name.max(file.source.u32(entry + name_at)?.unwrap_or(0));
                }
            }
            if word >> 24 & 0x1f == u32::from(FUNCTION) {
                // A function usually comes right after its prototype.
                let index = u32::try_from(self.offsets.len()).unwrap_or(0);
                votes.add(file.source.u32(at + 8)?.unwrap_or(0).wrapping_sub(index));
            }
            self.offsets.push(at);
            at += shape.bytes();
        }
        self.types_before = votes.winner();
        // The highest name offset in use must refer to the last string.
        let last_own = last_string(file, &self.names)?;
        self.names_before = last_name.saturating_sub(last_own);
        Ok(())
    }

    fn push_name(&self, file: &ElfFile<'_>, at: u64, name: u32, names: Option<u32>, out: &mut Writer) {
        let (Some(position), Some(names), true) = (file.position(at), names, name > 0) else { return };
        if name >= self.names_before {
            out.push(position, ReferenceKind::Name, names);
        } else {
            out.push(position, ReferenceKind::ForeignName, 0);
        }
    }

    fn push_type(&self, file: &ElfFile<'_>, at: u64, out: &mut Writer) -> io::Result<()> {
        let (Some(position), Some(number @ 1..)) = (file.position(at), file.source.u32(at)?) else {
            return Ok(());
        };
        let own = number
            .checked_sub(self.types_before)
            .and_then(|own| self.offsets.get(own.checked_sub(1)? as usize));
        match own.and_then(|own| file.position(*own)) {
            Some(own) => out.push(position, ReferenceKind::Type, own),
            None => out.push(position, ReferenceKind::ForeignType, 0),
        }
        Ok(())
    }
}

/// Offset of the last string within a string table.
fn last_string(file: &ElfFile<'_>, strings: &Range<u64>) -> io::Result<u32> {
    const STRING_BYTES_MAX: u64 = 4096;
    let mut at = strings.end.saturating_sub(1).max(strings.start);
    while at > strings.start && strings.end - at < STRING_BYTES_MAX {
        if file.source.u8(at - 1)? == Some(0) {
            break;
        }
        at -= 1;
    }
    Ok(u32::try_from(at - strings.start).unwrap_or(0))
}

/// Boyer-Moore majority vote.
#[derive(Default)]
struct MajorityVote {
    number: u32,
    lead: u32,
}

impl MajorityVote {
    fn add(&mut self, number: u32) {
        if self.lead == 0 {
            self.number = number;
        }
        if self.number == number {
            self.lead += 1;
        } else {
            self.lead -= 1;
        }
    }

    fn winner(&self) -> u32 {
        self.number
    }
}
