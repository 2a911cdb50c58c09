//! Parses the blocks, abbreviations and records of a module, passing each number through a transcoder.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::index::{self, Renumbering, SummaryIndex};
use super::operands::{OperandKind, block};
use super::state::ModuleState;
use super::symbols;
use super::transcode::{BitCoding, ByteCoding, Transcoder};

/// Maximum block nesting.
const DEPTH_MAX: usize = 16;
/// Maximum fields per abbreviation. Bounds the work that a record of a few bits can cause.
const FIELDS_MAX: u64 = 64;
/// Maximum abbreviations per block. Bounds the cost of entering a block.
const ABBREVIATIONS_MAX: usize = 64;
/// Maximum operands of a record that are kept for interpretation.
const VALUES_MAX: usize = 1 << 12;
/// Maximum bits in an abbreviation id.
const ID_WIDTH_MAX: u64 = 16;

/// Built-in abbreviation ids.
const END_BLOCK: u64 = 0;
const ENTER_BLOCK: u64 = 1;
const DEFINE_ABBREV: u64 = 2;
const UNABBREV_RECORD: u64 = 3;
const FIRST_DEFINED_ABBREV: u64 = 4;

/// BLOCKINFO predefines abbreviations for other blocks; its SETBID record selects the block.
const BLOCK_INFO: u64 = 0;
const SET_BLOCK_ID: u64 = 1;

/// Abbreviation id width at the top level.
const OUTER_WIDTH: u32 = 2;

/// The bit layout of a record.
#[derive(Debug)]
struct Abbreviation {
    fields: Vec<AbbreviationField>,
    tail: Tail,
}

#[derive(Clone, Copy, Debug)]
enum AbbreviationField {
    /// A constant, which is not stored in the record.
    Literal(u64),
    Number(BitCoding),
}

/// The variable-length operand after the scalar fields.
#[derive(Clone, Copy, Debug)]
enum Tail {
    Nothing,
    Array(BitCoding),
    Blob,
}

const CHAR6: BitCoding = BitCoding::Fixed(6);
/// Used for lengths in abbreviated records and for everything in unabbreviated ones.
const VBR6: BitCoding = BitCoding::Vbr(6);

/// An open block.
struct OpenBlock {
    id: u64,
    /// Bits per abbreviation id.
    width: u32,
    abbreviations: Vec<Rc<Abbreviation>>,
}

/// Transcodes the entire input, renumbering the value ids of a summary index.
pub(super) fn walk(transcoder: &mut impl Transcoder, numbers: &Renumbering) -> Option<SummaryIndex> {
    let mut walker = Walker {
        transcoder,
        block_info: BTreeMap::new(),
        block: 0,
        values: Vec::new(),
        operand_count: 0,
        state: ModuleState::new(),
        index: SummaryIndex::default(),
        numbers,
    };
    while !walker.transcoder.is_at_end() {
        // BLOCKINFO does not carry over between top-level blocks.
        walker.block_info.clear();
        if walker.transcoder.number(BitCoding::Fixed(OUTER_WIDTH), ByteCoding::Small)? != ENTER_BLOCK {
            return None;
        }
        walker.block()?;
    }
    Some(walker.index)
}

struct Walker<'a, W> {
    transcoder: &'a mut W,
    /// Predefined abbreviations by block id.
    block_info: BTreeMap<u64, Vec<Rc<Abbreviation>>>,
    /// Id of the current block.
    block: u64,
    /// Code and leading operands of the current record.
    values: Vec<u64>,
    operand_count: usize,
    state: ModuleState,
    index: SummaryIndex,
    numbers: &'a Renumbering,
}

impl<W: Transcoder> Walker<'_, W> {
    /// Transcodes a block and those nested in it.
    fn block(&mut self) -> Option<()> {
        let mut open = vec![self.enter()?];
        // The block id selected by the last SETBID.
        let mut selected = None;
        while let Some(block) = open.last_mut() {
            self.block = block.id;
            let at = self.transcoder.wide_offset();
            match self.transcoder.number(BitCoding::Fixed(block.width), ByteCoding::Small)? {
                END_BLOCK => {
                    self.transcoder.align()?;
                    self.transcoder.end_block()?;
                    self.state.exit_block(block.id);
                    open.pop();
                }
                ENTER_BLOCK => {
                    let inner = self.enter().filter(|_| open.len() < DEPTH_MAX)?;
                    open.push(inner);
                }
                DEFINE_ABBREV => {
                    let defined = Rc::new(self.define_abbreviation()?);
                    let abbreviations = match block.id {
                        BLOCK_INFO => self.block_info.entry(selected?).or_default(),
                        _ => &mut block.abbreviations,
                    };
                    abbreviations.push(defined);
                    if abbreviations.len() > ABBREVIATIONS_MAX {
                        return None;
                    }
                }
                UNABBREV_RECORD => {
                    self.unabbreviated_record()?;
                    self.end_record(at)?;
                    if let (BLOCK_INFO, [SET_BLOCK_ID, id, ..]) = (block.id, &self.values[..]) {
                        selected = Some(*id);
                    }
                }
                id => {
                    let index = usize::try_from(id - FIRST_DEFINED_ABBREV).ok()?;
                    let abbreviation = Rc::clone(block.abbreviations.get(index)?);
                    self.abbreviated_record(&abbreviation)?;
                    self.end_record(at)?;
                }
            }
        }
        Some(())
    }

    fn enter(&mut self) -> Option<OpenBlock> {
        let id = self.transcoder.number(BitCoding::Vbr(8), ByteCoding::Small)?;
        let width = self.transcoder.number(BitCoding::Vbr(4), ByteCoding::Small)?;
        let width = u32::try_from(width).ok().filter(|_| (2..=ID_WIDTH_MAX).contains(&width))?;
        self.transcoder.align()?;
        self.transcoder.begin_block()?;
        self.state.enter_block(id, self.transcoder.word_offset())?;
        Some(OpenBlock { id, width, abbreviations: self.block_info.get(&id).cloned().unwrap_or_default() })
    }

    fn define_abbreviation(&mut self) -> Option<Abbreviation> {
        let count = self
            .transcoder
            .number(BitCoding::Vbr(5), ByteCoding::Small)
            .filter(|count| *count <= FIELDS_MAX)?;
        let mut fields = Vec::new();
        for position in 1..=count {
            match self.field()? {
                AbbrevOperand::Field(field) => fields.push(field),
                AbbrevOperand::Array if position + 1 == count => {
                    let AbbrevOperand::Field(AbbreviationField::Number(coding)) = self.field()? else {
                        return None;
                    };
                    return Some(Abbreviation { fields, tail: Tail::Array(coding) });
                }
                AbbrevOperand::Blob if position == count => {
                    return Some(Abbreviation { fields, tail: Tail::Blob });
                }
                _ => return None,
            }
        }
        Some(Abbreviation { fields, tail: Tail::Nothing })
    }

    /// Transcodes one operand of an abbreviation definition.
    fn field(&mut self) -> Option<AbbrevOperand> {
        if self.transcoder.number(BitCoding::Fixed(1), ByteCoding::Small)? == 1 {
            return Some(AbbrevOperand::Field(AbbreviationField::Literal(
                self.transcoder.number(BitCoding::Vbr(8), ByteCoding::Small)?,
            )));
        }
        let kind = self.transcoder.number(BitCoding::Fixed(3), ByteCoding::Small)?;
        let mut width = || u32::try_from(self.transcoder.number(BitCoding::Vbr(5), ByteCoding::Small)?).ok();
        let coding = match kind {
            1 => BitCoding::Fixed(width()?),
            2 => BitCoding::Vbr(width()?),
            3 => return Some(AbbrevOperand::Array),
            4 => CHAR6,
            5 => return Some(AbbrevOperand::Blob),
            _ => return None,
        };
        if matches!(coding, BitCoding::Fixed(0) | BitCoding::Vbr(0)) {
            return Some(AbbrevOperand::Field(AbbreviationField::Literal(0)));
        }
        coding.checked().map(|coding| AbbrevOperand::Field(AbbreviationField::Number(coding)))
    }

    fn unabbreviated_record(&mut self) -> Option<()> {
        self.begin_record();
        self.operand(VBR6)?;
        let count = self.transcoder.number(VBR6, ByteCoding::Small)?;
        for _ in 0..count {
            self.operand(VBR6)?;
        }
        Some(())
    }

    fn abbreviated_record(&mut self, abbreviation: &Abbreviation) -> Option<()> {
        self.begin_record();
        for field in &abbreviation.fields {
            match field {
                AbbreviationField::Literal(value) => self.literal(*value)?,
                AbbreviationField::Number(coding) => self.operand(*coding)?,
            }
        }
        match abbreviation.tail {
            Tail::Nothing => {}
            Tail::Array(coding) => {
                let count = self.transcoder.number(VBR6, ByteCoding::Small)?;
                for _ in 0..count {
                    self.operand(coding)?;
                }
            }
            Tail::Blob => {
                let count = self.transcoder.number(VBR6, ByteCoding::Small)?;
                self.transcoder.align()?;
                let count = usize::try_from(count).ok()?;
                let names_end = self.state.names_end();
                if self.block == block::SYMBOL_TABLE {
                    let encode = |table: &mut [u8]| symbols::encode(table, names_end);
                    self.transcoder.blob(count, encode, |table| symbols::decode(table, names_end))?;
                } else {
                    self.transcoder.blob(count, |_| {}, |_| {})?;
                }
            }
        }
        Some(())
    }

    /// Tracks a literal operand, which is stored in neither form.
    fn literal(&mut self, value: u64) -> Option<()> {
        let kind = self.state.next_operand_kind();
        let wide = self.state.encode(kind, value)?;
        self.push_operand(kind, value, wide);
        Some(())
    }

    fn begin_record(&mut self) {
        self.state.begin_record(self.block);
        self.values.clear();
        self.operand_count = 0;
    }

    /// Transcodes the next operand of the current record.
    fn operand(&mut self, coding: BitCoding) -> Option<()> {
        let kind = self.state.next_operand_kind();
        let (value, wide) = match self.values.first() {
            Some(code)
                if self.block == index::SUMMARY && index::is_value_id(*code, self.operand_count - 1) =>
            {
                let number = |number| Some(self.numbers.apply(number));
                self.transcoder.mapped(coding, ByteCoding::Code, number, number)?
            }
            _ if kind == OperandKind::Plain => {
                self.transcoder.number(coding, ByteCoding::Small).map(|value| (value, value))?
            }
            _ => {
                let state = &self.state;
                self.transcoder.mapped(
                    coding,
                    ByteCoding::Code,
                    |value| state.encode(kind, value),
                    |wide| state.decode(kind, wide),
                )?
            }
        };
        self.push_operand(kind, value, wide);
        Some(())
    }

    fn push_operand(&mut self, kind: OperandKind, value: u64, wide: u64) {
        self.state.push_operand(kind, value, wide);
        self.operand_count += 1;
        if self.values.len() < VALUES_MAX {
            self.values.push(value);
        }
    }

    /// `at` is the record's start in the wide form.
    fn end_record(&mut self, at: usize) -> Option<()> {
        self.state.end_record(&self.values)?;
        match self.block {
            index::SUMMARY => self.index.add_summary_record(&self.values, at..self.transcoder.wide_offset()),
            index::MODULES => self.index.add_module_record(&self.values),
            _ => Some(()),
        }
    }
}

/// An operand of an abbreviation definition.
enum AbbrevOperand {
    Field(AbbreviationField),
    Array,
    Blob,
}
