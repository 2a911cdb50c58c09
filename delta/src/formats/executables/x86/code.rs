//! Decodes the references in a code section on demand, without storing them.

use std::ops::Range;
use std::rc::Rc;

use super::decode::{INSTRUCTION_BYTES_MAX, decode};
use super::fields::{FieldEmitter, FileContext};
use super::lanes::{CandidateInstruction, LEAD_BYTES, Lanes, size_at};
use super::steps::{OperandClass, StepTable};
use crate::formats::executables::elf::Section;
use crate::formats::executables::find::ElfFile;
use crate::formats::executables::kind::{Reference, ReferenceKind};
use crate::models::Piece;

const _: () = assert!(LEAD_BYTES <= crate::models::BEFORE_BYTES_MAX);

#[derive(Debug)]
pub(in crate::formats::executables) struct CodeSection {
    /// Positions in the window.
    range: Range<u32>,
    /// The address of its first byte.
    address: u64,
    context: Rc<FileContext>,
    /// For `.plt`: the position of the relocation table whose indexes it pushes.
    relocations: Option<u32>,
}

impl CodeSection {
    /// Clips the section to the window. None if nothing remains.
    pub(in crate::formats::executables) fn new(
        file: &ElfFile<'_>,
        section: &Section,
        context: &Rc<FileContext>,
    ) -> Option<Self> {
        let visible = file.visible(section);
        let start = file.position(visible.start)?;
        let last = file.position(visible.end.checked_sub(1)?)?;
        (start <= last).then(|| Self {
            range: start..last + 1,
            address: section.address.wrapping_add(visible.start - section.at),
            context: Rc::clone(context),
            relocations: relocations_of(file, section),
        })
    }

    pub(in crate::formats::executables) fn range(&self) -> &Range<u32> {
        &self.range
    }

    /// Visits the references entirely within `piece`, in order. Skips displacements to targets in the same region,
    /// which do not change.
    pub(in crate::formats::executables) fn visit(
        &self,
        piece: &Piece<'_>,
        lanes: &mut Lanes,
        visit: &mut impl FnMut(Reference),
    ) {
        let start = piece.at.max(self.range.start);
        let end = piece.end().min(self.range.end);
        if start >= end {
            return;
        }
        let region = piece.region.start.max(self.range.start)..piece.region.end.min(self.range.end);
        let within = |position: u32| position.clamp(start, end) - start;
        let interest = self.context.scan_filter(within(region.start)..within(region.end));
        let mut fields = FieldEmitter::new(&self.context, self.relocations, region, end, visit);
        let first = self.synchronise(piece, &mut fields);
        let from = (start - piece.at) as usize;
        let code = piece.bytes.get(from..from + (end - start) as usize).unwrap_or_default();
        for candidate in lanes.scan(code, first, &interest) {
            self.visit_candidate(start, code, &candidate, &mut fields);
        }
    }

    /// Visits one instruction's references. `start` is the position of `code`.
    #[inline]
    fn visit_candidate(
        &self,
        start: u32,
        code: &[u8],
        candidate: &CandidateInstruction,
        fields: &mut FieldEmitter<'_, impl FnMut(Reference)>,
    ) {
        let after = candidate.at + candidate.bytes;
        let end = start.wrapping_add(after);
        let code = |from: u32| code.get(from as usize..).unwrap_or_default();
        let word = || {
            let word = code(after.saturating_sub(4)).first_chunk();
            word.map_or(0, |word| u32::from_le_bytes(*word))
        };
        match candidate.operand {
            OperandClass::Branch | OperandClass::Relative => fields.rel32(end, self.address_of(end), word()),
            OperandClass::ShortBranch => {
                let distance = code(after.saturating_sub(1)).first().copied();
                fields.rel8(end, distance.unwrap_or_default());
            }
            OperandClass::FrameSlot => fields.push(end.wrapping_sub(1), ReferenceKind::FrameSlot, 0),
            OperandClass::Slot => fields.push(end.wrapping_sub(1), ReferenceKind::Slot, 0),
            OperandClass::LongSlot => fields.push(end.wrapping_sub(4), ReferenceKind::LongSlot, 0),
            OperandClass::LongFrameSlot => fields.push(end.wrapping_sub(4), ReferenceKind::LongFrameSlot, 0),
            OperandClass::Displacement => fields.address_or_member(end.wrapping_sub(4), word()),
            OperandClass::Number => fields.address_or_line(end.wrapping_sub(4), word()),
            OperandClass::Address | OperandClass::Other | OperandClass::Nothing => {
                let position = start.wrapping_add(candidate.at);
                let code = code(candidate.at);
                fields.emit(position, self.address_of(position), code, &decode(code));
            }
        }
    }

    /// Decodes the code before a piece to find an instruction boundary. Returns the first boundary's offset in the
    /// piece.
    fn synchronise(&self, piece: &Piece<'_>, fields: &mut FieldEmitter<'_, impl FnMut(Reference)>) -> u32 {
        let inside = piece.at.saturating_sub(self.range.start);
        let lead = (inside as usize).min(LEAD_BYTES).min(piece.before.len());
        if lead == 0 {
            return 0;
        }
        let mut code = [0; LEAD_BYTES + INSTRUCTION_BYTES_MAX];
        let before = piece.before.get(piece.before.len() - lead..).unwrap_or_default();
        let inside = (self.range.end - piece.at) as usize;
        let after = piece.bytes.len().min(inside).min(INSTRUCTION_BYTES_MAX);
        let (to, rest) = code.split_at_mut(lead);
        to.copy_from_slice(before);
        rest.get_mut(..after)
            .unwrap_or_default()
            .copy_from_slice(piece.bytes.get(..after).unwrap_or_default());
        let code = code.get(..lead + after).unwrap_or_default();
        let steps = StepTable::new();
        let mut at = 0;
        while at < lead {
            let next = at + usize::from(size_at(code, at, steps));
            if next > lead {
                let position = piece.at - u32::try_from(lead - at).unwrap_or_default();
                let rest = code.get(at..).unwrap_or_default();
                fields.starting_at(piece.at).emit(position, self.address_of(position), rest, &decode(rest));
            }
            at = next;
        }
        u32::try_from(at - lead).unwrap_or_default()
    }

    fn address_of(&self, position: u32) -> u64 {
        self.address.wrapping_add(u64::from(position.wrapping_sub(self.range.start)))
    }
}

/// PLT stubs push the index of their relocation.
fn relocations_of(file: &ElfFile<'_>, section: &Section) -> Option<u32> {
    if section.name() == b".plt" { file.section_position(file.section(b".rela.plt")) } else { None }
}
