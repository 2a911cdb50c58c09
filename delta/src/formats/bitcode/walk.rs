//! Parses the blocks, abbreviations and records of a module, passing each number through a transcoder.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::index::{self, Index, Numbers};
use super::known::Known;
use super::meaning::{Meaning, block};
use super::symbols;
use super::way::{Coding, Room, Way};

/// Maximum block nesting.
const DEPTH_MAX: usize = 16;
/// Maximum fields per abbreviation. Bounds the work that a record of a few bits can cause.
const FIELDS_MAX: u64 = 64;
/// Maximum abbreviations per block. Bounds the cost of entering a block.
const ABBREVIATIONS_MAX: usize = 64;
/// Maximum operands of a record that are kept for interpretation.
const VALUES_MAX: usize = 1 << 12;
/// Maximum bits in an abbreviation id.
const NUMBER_WIDTH_MAX: u64 = 16;

/// Built-in abbreviation ids.
const END_BLOCK: u64 = 0;
const ENTER_BLOCK: u64 = 1;
const DEFINE: u64 = 2;
const PLAIN_RECORD: u64 = 3;
const FIRST_OWN: u64 = 4;

/// BLOCKINFO predefines abbreviations for other blocks; its SETBID record selects the block.
const ABOUT_BLOCKS: u64 = 0;
const ABOUT_BLOCK: u64 = 1;

/// Abbreviation id width at the top level.
const OUTER_WIDTH: u32 = 2;

/// The bit layout of a record.
#[derive(Debug)]
struct Abbreviation {
    fields: Vec<Field>,
    rest: Rest,
}

#[derive(Clone, Copy, Debug)]
enum Field {
    /// A constant, which is not stored in the record.
    Always(u64),
    Number(Coding),
}

/// The variable-length operand after the scalar fields.
#[derive(Clone, Copy, Debug)]
enum Rest {
    Nothing,
    Array(Coding),
    Bytes,
}

const LETTER: Coding = Coding::Fixed(6);
/// Used for lengths in abbreviated records and for everything in unabbreviated ones.
const SIX: Coding = Coding::Pieces(6);

/// An open block.
struct Block {
    id: u64,
    /// Bits per abbreviation id.
    width: u32,
    abbreviations: Vec<Rc<Abbreviation>>,
}

/// Transcodes the entire input, renumbering the value ids of a summary index.
pub(super) fn walk(way: &mut impl Way, numbers: &Numbers) -> Option<Index> {
    let mut walker = Walker {
        way,
        about: BTreeMap::new(),
        block: 0,
        values: Vec::new(),
        place: 0,
        known: Known::new(),
        index: Index::default(),
        numbers,
    };
    while !walker.way.is_at_end() {
        // BLOCKINFO does not carry over between top-level blocks.
        walker.about.clear();
        if walker.way.number(Coding::Fixed(OUTER_WIDTH), Room::Small)? != ENTER_BLOCK {
            return None;
        }
        walker.block()?;
    }
    Some(walker.index)
}

struct Walker<'a, W> {
    way: &'a mut W,
    /// Predefined abbreviations by block id.
    about: BTreeMap<u64, Vec<Rc<Abbreviation>>>,
    /// Id of the current block.
    block: u64,
    /// Code and leading operands of the current record.
    values: Vec<u64>,
    place: usize,
    known: Known,
    index: Index,
    numbers: &'a Numbers,
}

impl<W: Way> Walker<'_, W> {
    /// Transcodes a block and those nested in it.
    fn block(&mut self) -> Option<()> {
        let mut open = vec![self.enter()?];
        // The block id selected by the last SETBID.
        let mut told = None;
        while let Some(block) = open.last_mut() {
            self.block = block.id;
            let at = self.way.at();
            match self.way.number(Coding::Fixed(block.width), Room::Small)? {
                END_BLOCK => {
                    self.way.align()?;
                    self.way.end()?;
                    self.known.leave(block.id);
                    open.pop();
                }
                ENTER_BLOCK => {
                    let inner = self.enter().filter(|_| open.len() < DEPTH_MAX)?;
                    open.push(inner);
                }
                DEFINE => {
                    let defined = Rc::new(self.define()?);
                    let abbreviations = match block.id {
                        ABOUT_BLOCKS => self.about.entry(told?).or_default(),
                        _ => &mut block.abbreviations,
                    };
                    abbreviations.push(defined);
                    if abbreviations.len() > ABBREVIATIONS_MAX {
                        return None;
                    }
                }
                PLAIN_RECORD => {
                    self.plain_record()?;
                    self.note(at)?;
                    if let (ABOUT_BLOCKS, [ABOUT_BLOCK, id, ..]) = (block.id, &self.values[..]) {
                        told = Some(*id);
                    }
                }
                own => {
                    let place = usize::try_from(own - FIRST_OWN).ok()?;
                    let abbreviation = Rc::clone(block.abbreviations.get(place)?);
                    self.record(&abbreviation)?;
                    self.note(at)?;
                }
            }
        }
        Some(())
    }

    fn enter(&mut self) -> Option<Block> {
        let id = self.way.number(Coding::Pieces(8), Room::Small)?;
        let width = self.way.number(Coding::Pieces(4), Room::Small)?;
        let width = u32::try_from(width).ok().filter(|_| (2..=NUMBER_WIDTH_MAX).contains(&width))?;
        self.way.align()?;
        self.way.begin()?;
        self.known.enter(id, self.way.word())?;
        Some(Block { id, width, abbreviations: self.about.get(&id).cloned().unwrap_or_default() })
    }

    fn define(&mut self) -> Option<Abbreviation> {
        let count = self.way.number(Coding::Pieces(5), Room::Small).filter(|count| *count <= FIELDS_MAX)?;
        let mut fields = Vec::new();
        for place in 1..=count {
            match self.field()? {
                Told::Field(field) => fields.push(field),
                Told::Array if place + 1 == count => {
                    let Told::Field(Field::Number(coding)) = self.field()? else { return None };
                    return Some(Abbreviation { fields, rest: Rest::Array(coding) });
                }
                Told::Bytes if place == count => return Some(Abbreviation { fields, rest: Rest::Bytes }),
                _ => return None,
            }
        }
        Some(Abbreviation { fields, rest: Rest::Nothing })
    }

    /// Transcodes one operand of an abbreviation definition.
    fn field(&mut self) -> Option<Told> {
        if self.way.number(Coding::Fixed(1), Room::Small)? == 1 {
            return Some(Told::Field(Field::Always(self.way.number(Coding::Pieces(8), Room::Small)?)));
        }
        let kind = self.way.number(Coding::Fixed(3), Room::Small)?;
        let mut width = || u32::try_from(self.way.number(Coding::Pieces(5), Room::Small)?).ok();
        let coding = match kind {
            1 => Coding::Fixed(width()?),
            2 => Coding::Pieces(width()?),
            3 => return Some(Told::Array),
            4 => LETTER,
            5 => return Some(Told::Bytes),
            _ => return None,
        };
        if matches!(coding, Coding::Fixed(0) | Coding::Pieces(0)) {
            return Some(Told::Field(Field::Always(0)));
        }
        coding.checked().map(|coding| Told::Field(Field::Number(coding)))
    }

    fn plain_record(&mut self) -> Option<()> {
        self.begin();
        self.value(SIX)?;
        let count = self.way.number(SIX, Room::Small)?;
        for _ in 0..count {
            self.value(SIX)?;
        }
        Some(())
    }

    fn record(&mut self, abbreviation: &Abbreviation) -> Option<()> {
        self.begin();
        for field in &abbreviation.fields {
            match field {
                Field::Always(value) => self.always(*value)?,
                Field::Number(coding) => self.value(*coding)?,
            }
        }
        match abbreviation.rest {
            Rest::Nothing => {}
            Rest::Array(coding) => {
                let count = self.way.number(SIX, Room::Small)?;
                for _ in 0..count {
                    self.value(coding)?;
                }
            }
            Rest::Bytes => {
                let count = self.way.number(SIX, Room::Small)?;
                self.way.align()?;
                let count = usize::try_from(count).ok()?;
                let names_end = self.known.names_end();
                if self.block == block::SYMBOL_TABLE {
                    let hide = |table: &mut [u8]| symbols::hide(table, names_end);
                    self.way.bytes(count, hide, |table| symbols::show(table, names_end))?;
                } else {
                    self.way.bytes(count, |_| {}, |_| {})?;
                }
            }
        }
        Some(())
    }

    /// Tracks a literal operand, which is stored in neither form.
    fn always(&mut self, value: u64) -> Option<()> {
        let is = self.known.meaning();
        let wide = self.known.hide(is, value)?;
        self.keep(is, value, wide);
        Some(())
    }

    fn begin(&mut self) {
        self.known.begin(self.block);
        self.values.clear();
        self.place = 0;
    }

    /// Transcodes the next operand of the current record.
    fn value(&mut self, coding: Coding) -> Option<()> {
        let is = self.known.meaning();
        let (value, wide) = match self.values.first() {
            Some(code) if self.block == index::SUMMARY && index::names_value(*code, self.place - 1) => {
                let number = |number| Some(self.numbers.of(number));
                self.way.changed(coding, Room::Code, number, number)?
            }
            _ if is == Meaning::Plain => self.way.number(coding, Room::Small).map(|value| (value, value))?,
            _ => {
                let known = &self.known;
                self.way.changed(
                    coding,
                    Room::Code,
                    |value| known.hide(is, value),
                    |wide| known.show(is, wide),
                )?
            }
        };
        self.keep(is, value, wide);
        Some(())
    }

    fn keep(&mut self, is: Meaning, value: u64, wide: u64) {
        self.known.took(is, value, wide);
        self.place += 1;
        if self.values.len() < VALUES_MAX {
            self.values.push(value);
        }
    }

    /// `at` is the record's start in the wide form.
    fn note(&mut self, at: usize) -> Option<()> {
        self.known.end(&self.values)?;
        match self.block {
            index::SUMMARY => self.index.note(&self.values, at..self.way.at()),
            index::MODULES => self.index.note_module(&self.values),
            _ => Some(()),
        }
    }
}

/// An operand of an abbreviation definition.
enum Told {
    Field(Field),
    Array,
    Bytes,
}
