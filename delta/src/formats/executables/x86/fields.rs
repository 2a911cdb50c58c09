//! Classifies an instruction's displacement and immediate as references.

use std::ops::Range;

use super::decode::{
    BRANCH, DISPLACEMENT, ENTERS, GS_SEGMENT, IMMEDIATE, Instruction, LEAVES, MOVES, PUSHES, RELATIVE,
    SHORT_BRANCH, SLOT, STACK,
};
use super::lanes::ScanFilter;
use crate::formats::executables::find::ElfFile;
use crate::formats::executables::kind::{Reference, ReferenceKind, signed};

/// Plausible struct member offsets in a 32-bit displacement.
const MEMBER_OFFSETS: Range<u32> = 128..65_536;
/// Plausible source line numbers.
const LINE_NUMBERS: Range<u32> = 16..100_000;

/// Properties of the ELF file needed to classify fields.
#[derive(Debug)]
pub(in crate::formats::executables) struct FileContext {
    bounds: Range<u64>,
    /// The encoding of absolute addresses in code, if they can be recognised.
    absolute_kind: Option<ReferenceKind>,
    /// Size of the per-CPU data, whose addresses start at zero.
    per_cpu_bytes: u64,
}

impl FileContext {
    pub(in crate::formats::executables) fn new(file: &ElfFile<'_>) -> Self {
        let kind = if file.is_kernel() { ReferenceKind::SignedPointer } else { ReferenceKind::ShortPointer };
        Self {
            bounds: file.bounds.clone(),
            absolute_kind: file.has_high_addresses().then_some(kind),
            per_cpu_bytes: file.section(b".data..percpu").map_or(0, |section| section.bytes),
        }
    }

    /// `together` is the range of code that moves as a unit.
    pub(super) fn scan_filter(&self, together: Range<u32>) -> ScanFilter {
        ScanFilter::new(self.absolute_kind.is_some(), together)
    }

    /// None unless `value` is an absolute address in this file.
    #[inline]
    fn kind_of_address(&self, value: u32) -> Option<ReferenceKind> {
        let kind = self.absolute_kind?;
        let value = u64::from(value);
        let address = if kind == ReferenceKind::SignedPointer { signed(value) } else { value };
        self.bounds.contains(&address).then_some(kind)
    }

    fn is_per_cpu(&self, instruction: &Instruction, address: u64) -> bool {
        instruction.flags & GS_SEGMENT != 0 && address < self.per_cpu_bytes
    }
}

/// Passes references to a visitor, in order and without overlap.
pub(super) struct FieldEmitter<'a, Visit> {
    context: &'a FileContext,
    relocations: Option<u32>,
    /// The code that moves as a unit. Displacements within it do not change.
    region: Range<u32>,
    /// Only fields within `start..end` are emitted.
    start: u32,
    end: u32,
    visit: &'a mut Visit,
}

impl<'a, Visit: FnMut(Reference)> FieldEmitter<'a, Visit> {
    pub(super) fn new(
        context: &'a FileContext,
        relocations: Option<u32>,
        region: Range<u32>,
        end: u32,
        visit: &'a mut Visit,
    ) -> Self {
        Self { context, relocations, region, start: 0, end, visit }
    }

    /// Skips fields before `start`.
    pub(super) fn starting_at(&mut self, start: u32) -> &mut Self {
        self.start = start;
        self
    }

    /// Emits the fields of the instruction at `position`.
    #[inline]
    pub(super) fn emit(&mut self, position: u32, address: u64, code: &[u8], instruction: &Instruction) {
        let end = instruction.before_immediate;
        if instruction.flags & SLOT != 0 {
            self.slot(position, instruction);
        } else if instruction.flags & RELATIVE != 0 {
            self.relative(position, address, code, instruction, end - 4);
        } else if instruction.flags & DISPLACEMENT != 0 {
            self.displacement(position, code, instruction);
        }
        if instruction.flags & BRANCH != 0 {
            self.relative(position, address, code, instruction, end);
        } else if instruction.flags & SHORT_BRANCH != 0 {
            let distance = code.get(usize::from(end)).copied().unwrap_or_default();
            self.rel8(position.wrapping_add(instruction.bytes.into()), distance);
        } else if instruction.flags & (IMMEDIATE | ENTERS | LEAVES) != 0 {
            self.immediate(position, code, instruction);
        }
    }

    #[inline]
    pub(super) fn push(&mut self, at: u32, kind: ReferenceKind, base: u32) {
        if at >= self.start && at < self.end && self.end - at >= u32::from(kind.bytes()) {
            (self.visit)(Reference { at, kind, base });
            self.start = at + u32::from(kind.bytes());
        }
    }

    #[inline]
    fn moves_together(&self, position: u32) -> bool {
        self.region.contains(&position)
    }

    /// A trailing 8-bit displacement. `end` is the position after the instruction.
    #[inline]
    pub(super) fn rel8(&mut self, end: u32, distance: u8) {
        if !self.moves_together(end.wrapping_add_signed(distance.cast_signed().into())) {
            self.push(end.wrapping_sub(1), ReferenceKind::Rel8, 0);
        }
    }

    /// A trailing 32-bit displacement. `end` and `address` both refer to the end of the instruction.
    #[inline]
    pub(super) fn rel32(&mut self, end: u32, address: u64, distance: u32) {
        if !self.moves_together(end.wrapping_add(distance))
            && self.context.bounds.contains(&address.wrapping_add(signed(distance.into())))
        {
            self.push(end.wrapping_sub(4), ReferenceKind::Rel32, 0);
        }
    }

    /// A PC-relative displacement at offset `at` of the instruction, if its target is in this file.
    #[inline]
    fn relative(&mut self, position: u32, address: u64, code: &[u8], instruction: &Instruction, at: u8) {
        let distance = field(code, at);
        let next = position.wrapping_add(u32::from(instruction.bytes));
        if self.moves_together(next.wrapping_add(distance)) {
            return;
        }
        let target =
            address.wrapping_add(u64::from(instruction.bytes)).wrapping_add(signed(u64::from(distance)));
        let kind = match instruction.bytes - at {
            4 => ReferenceKind::Rel32,
            5 => ReferenceKind::Rel32Imm8,
            6 => ReferenceKind::Rel32Imm16,
            8 => ReferenceKind::Rel32Imm32,
            _ => return,
        };
        if self.context.bounds.contains(&target) || self.context.is_per_cpu(instruction, target) {
            self.push(position + u32::from(at), kind, 0);
        }
    }

    /// A displacement that is not PC-relative. Small values may be per-CPU addresses.
    fn displacement(&mut self, position: u32, code: &[u8], instruction: &Instruction) {
        let at = instruction.before_immediate - 4;
        let value = field(code, at);
        let position = position + u32::from(at);
        if self.context.is_per_cpu(instruction, value.into()) {
            self.push(position, ReferenceKind::ShortPointer, 0);
        } else {
            self.address_or_member(position, value);
        }
    }

    /// Classifies a displacement that is not a per-CPU address.
    #[inline]
    pub(super) fn address_or_member(&mut self, position: u32, value: u32) {
        if let Some(kind) = self.context.kind_of_address(value) {
            self.push(position, kind, 0);
        } else if MEMBER_OFFSETS.contains(&value) {
            self.push(position, ReferenceKind::Member, 0);
        }
    }

    /// Classifies an immediate that is moved to a register.
    #[inline]
    pub(super) fn address_or_line(&mut self, position: u32, number: u32) {
        if let Some(kind) = self.context.kind_of_address(number) {
            self.push(position, kind, 0);
        } else if LINE_NUMBERS.contains(&number) {
            self.push(position, ReferenceKind::LineNumber, 0);
        }
    }

    /// Classifies an immediate as a frame size, address, relocation index or line number.
    #[inline]
    fn immediate(&mut self, position: u32, code: &[u8], instruction: &Instruction) {
        let at = position + u32::from(instruction.before_immediate);
        if instruction.flags & (ENTERS | LEAVES) != 0 {
            self.push(at, frame_size(instruction.flags), 0);
            return;
        }
        let number = field(code, instruction.before_immediate);
        if let Some(kind) = self.context.kind_of_address(number) {
            self.push(at, kind, 0);
        } else if let Some(relocations) = self.relocations.filter(|_| instruction.flags & PUSHES != 0) {
            self.push(at, ReferenceKind::SymbolIndex, relocations);
        } else if instruction.flags & MOVES != 0 && LINE_NUMBERS.contains(&number) {
            self.push(at, ReferenceKind::LineNumber, 0);
        }
    }

    #[inline]
    fn slot(&mut self, position: u32, instruction: &Instruction) {
        let long = instruction.flags & DISPLACEMENT != 0;
        let (kind, bytes) = match (instruction.flags & STACK != 0, long) {
            (true, false) => (ReferenceKind::Slot, 1),
            (true, true) => (ReferenceKind::LongSlot, 4),
            (false, false) => (ReferenceKind::FrameSlot, 1),
            (false, true) => (ReferenceKind::LongFrameSlot, 4),
        };
        self.push(position + u32::from(instruction.before_immediate) - bytes, kind, 0);
    }
}

/// The kind of a stack adjustment in a prologue or epilogue.
fn frame_size(flags: u16) -> ReferenceKind {
    match (flags & ENTERS != 0, flags & IMMEDIATE != 0) {
        (true, false) => ReferenceKind::Enter,
        (true, true) => ReferenceKind::LongEnter,
        (false, false) => ReferenceKind::Leave,
        (false, true) => ReferenceKind::LongLeave,
    }
}

fn field(code: &[u8], at: u8) -> u32 {
    code.get(usize::from(at)..).and_then(<[u8]>::first_chunk).map_or(0, |field| u32::from_le_bytes(*field))
}
