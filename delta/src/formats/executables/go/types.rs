//! Walks Go type descriptors, which refer to other types, names and methods by 32-bit offsets.

use std::collections::HashSet;
use std::io;

use super::module::ModuleData;
use crate::formats::executables::find::ElfFile;
use crate::formats::executables::kind::ReferenceKind;
use crate::formats::executables::prepared::PreparedReferences;

/// Maximum descriptors visited.
const TYPES_MAX: usize = 1 << 18;
/// Maximum methods, fields and parameters across all types.
const ALL_MEMBERS_MAX: u64 = 4 << 20;
/// Maximum methods or fields per type.
const MEMBERS_MAX: u64 = 4096;

/// Size of the header common to all descriptors.
const HEADER_BYTES: usize = 48;
const HAS_METHODS: u8 = 1;

const KIND_ARRAY: u8 = 17;
const KIND_CHANNEL: u8 = 18;
const KIND_FUNCTION: u8 = 19;
const KIND_INTERFACE: u8 = 20;
const KIND_MAP: u8 = 21;
const KIND_POINTER: u8 = 22;
const KIND_SLICE: u8 = 23;
const KIND_STRUCT: u8 = 25;

pub(super) fn prepare(
    file: &ElfFile<'_>,
    module: &ModuleData,
    out: &mut PreparedReferences,
) -> io::Result<()> {
    let base = |address| file.file_at(address).and_then(|at| file.position(at));
    let (Some(types), Some(text)) = (base(module.types), base(module.text)) else { return Ok(()) };
    let mut walk = TypeWalker {
        file,
        module,
        types,
        text,
        seen: HashSet::new(),
        pending: Vec::new(),
        budget: ALL_MEMBERS_MAX,
        out,
    };
    walk.scan_typelinks()?;
    while let Some(address) = walk.pending.pop() {
        walk.scan_descriptor(address)?;
    }
    Ok(())
}

struct TypeWalker<'a, 'b> {
    file: &'a ElfFile<'a>,
    module: &'a ModuleData,
    types: u32,
    text: u32,
    seen: HashSet<u64>,
    pending: Vec<u64>,
    /// Members that may still be visited.
    budget: u64,
    out: &'b mut PreparedReferences,
}

impl TypeWalker<'_, '_> {
    /// Seeds the walk from `.typelink`.
    fn scan_typelinks(&mut self) -> io::Result<()> {
        let Some(section) = self.file.section(b".typelink") else { return Ok(()) };
        let range = self.file.visible(section);
        for at in range.clone().step_by(4).take_while(|at| at + 4 <= range.end) {
            self.type_offset(at)?;
        }
        Ok(())
    }

    /// Records the type offset stored at `at` and queues that type.
    fn type_offset(&mut self, at: u64) -> io::Result<()> {
        if let Some(distance) = self.name_offset(at)? {
            self.enqueue(self.module.types.saturating_add(u64::from(distance)));
        }
        Ok(())
    }

    /// Records and returns the name offset stored at `at`.
    fn name_offset(&mut self, at: u64) -> io::Result<Option<u32>> {
        let distance = self.file.source.u32(at)?;
        let distance = distance.filter(|distance| {
            *distance > 0 && u64::from(*distance) < self.module.types_end - self.module.types
        });
        if let (Some(_), Some(position)) = (distance, self.file.position(at)) {
            self.out.add(position, ReferenceKind::Based, self.types);
        }
        Ok(distance)
    }

    /// Records the code offset stored at `at`.
    fn text_offset(&mut self, at: u64) -> io::Result<()> {
        let distance = self.file.source.u32(at)?.filter(|distance| !matches!(*distance, 0 | u32::MAX));
        if let (Some(_), Some(position)) = (distance, self.file.position(at)) {
            self.out.add(position, ReferenceKind::Based, self.text);
        }
        Ok(())
    }

    /// Queues the type whose address is stored at `at`.
    fn type_pointer(&mut self, at: u64) -> io::Result<()> {
        if let Some(address) = self.file.source.u64(at)? {
            self.enqueue(address);
        }
        Ok(())
    }

    /// Returns how many of `members` the budget allows.
    fn take_budget(&mut self, members: u64) -> u64 {
        let afforded = members.min(self.budget);
        self.budget -= afforded;
        afforded
    }

    fn enqueue(&mut self, address: u64) {
        let within = (self.module.types..self.module.types_end).contains(&address);
        if within && address.is_multiple_of(8) && self.seen.len() < TYPES_MAX && self.seen.insert(address) {
            self.pending.push(address);
        }
    }

    fn scan_descriptor(&mut self, address: u64) -> io::Result<()> {
        let Some(at) = self.file.file_at(address) else { return Ok(()) };
        let Some(head) = self.file.source.get::<HEADER_BYTES>(at)? else { return Ok(()) };
        let flags = head[20];
        let kind = head[23] & 31;
        self.name_offset(at + 40)?;
        self.type_offset(at + 44)?;
        let more = at + HEADER_BYTES as u64;
        let own_bytes = match kind {
            KIND_ARRAY => {
                self.type_pointer(more)?;
                self.type_pointer(more + 8)?;
                24
            }
            KIND_CHANNEL => {
                self.type_pointer(more)?;
                16
            }
            KIND_POINTER | KIND_SLICE => {
                self.type_pointer(more)?;
                8
            }
            KIND_FUNCTION => {
                self.function(more, flags & HAS_METHODS != 0)?;
                8
            }
            KIND_INTERFACE => {
                self.members(more + 8, 8, |walk, at| {
                    walk.name_offset(at)?;
                    walk.type_offset(at + 4)
                })?;
                32
            }
            KIND_STRUCT => {
                self.members(more + 8, 24, |walk, at| walk.type_pointer(at + 8))?;
                32
            }
            KIND_MAP => {
                for word in 0..3 {
                    self.type_pointer(more + 8 * word)?;
                }
                self.map_bytes()
            }
            _ => 0,
        };
        if flags & HAS_METHODS != 0 {
            self.methods(more + own_bytes)?;
        }
        Ok(())
    }

    /// Parameter and result types follow a function's descriptor.
    fn function(&mut self, at: u64, has_methods: bool) -> io::Result<()> {
        const METHODS_BYTES: u64 = 16;
        let parameters = self.file.source.u8(at)?;
        let results = self.file.source.get::<2>(at + 2)?;
        let results = results.map_or(0, |given| u64::from(u16::from_le_bytes(given) & 0x7fff));
        let count = u64::from(parameters.unwrap_or(0)) + results;
        let first = at + 8 + if has_methods { METHODS_BYTES } else { 0 };
        for number in 0..self.take_budget(count.min(MEMBERS_MAX)) {
            self.type_pointer(first + 8 * number)?;
        }
        Ok(())
    }

    /// Visits the `size`-byte entries of the slice whose header is at `at`.
    fn members(
        &mut self,
        at: u64,
        size: u64,
        mut visit: impl FnMut(&mut Self, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let address = self.file.source.u64(at)?;
        let count = self.file.source.u64(at + 8)?;
        let first = address.and_then(|address| self.file.file_at(address));
        if let (Some(first), Some(count @ 1..=MEMBERS_MAX)) = (first, count) {
            for number in 0..self.take_budget(count) {
                visit(self, first + size * number)?;
            }
        }
        Ok(())
    }

    /// The map descriptor grew in Go 1.24.
    fn map_bytes(&self) -> u64 {
        if self.file.section(b".go.fipsinfo").is_some() { 56 } else { 40 }
    }

    /// Scans the `uncommonType` trailer: package path and methods.
    fn methods(&mut self, at: u64) -> io::Result<()> {
        const METHOD_BYTES: u64 = 16;
        self.name_offset(at)?;
        let count = self.file.source.get::<2>(at + 4)?.map_or(0, u16::from_le_bytes);
        let offset = self.file.source.u32(at + 8)?.unwrap_or(0);
        for number in 0..self.take_budget(u64::from(count).min(MEMBERS_MAX)) {
            let method = at.saturating_add(u64::from(offset)) + METHOD_BYTES * number;
            self.name_offset(method)?;
            self.type_offset(method + 4)?;
            self.text_offset(method + 8)?;
            self.text_offset(method + 12)?;
        }
        Ok(())
    }
}
