//! The module grammar as a resumable parser. Each step is short, and the caller can pause after any of them.

use super::instructions::{LIST_MAX, ParsedInstruction, instruction, value_type};
use super::transcoder::{BodyEncoding, FieldKind, Transcoder};

/// A module with a larger function body is not widened.
pub(crate) const BODY_BYTES_MAX: usize = 8 << 20;
/// The limit that browsers accept.
const NAME_BYTES_MAX: u32 = 100_000;
/// Maximum instructions in an expression outside a body.
const EXPRESSION_MAX: u32 = 1 << 10;
/// Maximum local declarations per body.
const DECLARATIONS_MAX: u32 = LIST_MAX;
/// Bytes copied per step.
const STEP_BYTES: u32 = 1 << 10;
/// Instructions parsed per step, not counting the verbatim run before each.
const STEP_INSTRUCTIONS: u32 = 32;
const PREAMBLE: [u8; 8] = *b"\0asm\x01\0\0\0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ModuleParser {
    state: ParserState,
    /// Items left in the section's list.
    left: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParserState {
    Preamble,
    /// Before a section, or at the end.
    Section,
    End,
    /// In a section without fields.
    Raw {
        bytes: u32,
    },
    /// In a section's list of items.
    List(SectionList),
    /// In the functions or expressions of an element segment.
    Elements {
        elements: u32,
        expressions: bool,
    },
    /// In the bytes of a data segment.
    Data {
        bytes: u32,
        address: u32,
    },
    /// Between a body's instructions.
    Instructions {
        depth: u32,
    },
    /// In a body that is copied verbatim.
    RawBody {
        bytes: u32,
    },
    /// In the custom name section, with `bytes` left.
    Names {
        bytes: u32,
    },
    /// In a name map: the names left, the previous index, and the section's bytes after the map.
    Name {
        names: u32,
        previous: u32,
        bytes: u32,
    },
    /// In an indirect name map. `lists` and `previous` track the outer map, `names` and `inner` the inner one.
    InnerName(InnerName),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InnerName {
    lists: u32,
    previous: u32,
    names: u32,
    inner: u32,
    bytes: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SectionList {
    Imports,
    Functions,
    Globals,
    Exports,
    Elements,
    Bodies,
    Data,
}

impl ModuleParser {
    pub(super) fn new() -> Self {
        Self { state: ParserState::Preamble, left: 0 }
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.state == ParserState::End
    }

    /// Identifies the current body within the module. Valid only inside a body.
    pub(super) fn body_id(&self) -> u32 {
        self.left
    }

    /// Switches to copying the current body, of size `bytes`, verbatim.
    pub(super) fn fall_back_to_raw_body(&mut self, bytes: u32) {
        self.state = ParserState::RawBody { bytes };
    }

    /// `None` if the input is malformed.
    pub(super) fn step<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        transcoder.refill();
        match self.state {
            ParserState::Preamble => self.preamble(transcoder),
            ParserState::Section => self.section(transcoder),
            ParserState::End => None,
            ParserState::Raw { bytes } => self.raw(transcoder, bytes),
            ParserState::List(_) if self.left == 0 => self.end_section(transcoder),
            ParserState::List(list) => self.list_item(transcoder, list),
            ParserState::Elements { elements, expressions } => {
                self.elements(transcoder, elements, expressions)
            }
            ParserState::Data { bytes, address } => self.data(transcoder, bytes, address),
            ParserState::Instructions { depth } => self.instructions(transcoder, depth),
            ParserState::RawBody { bytes } => self.raw_body(transcoder, bytes),
            ParserState::Names { bytes } => self.names(transcoder, bytes),
            ParserState::Name { names, previous, bytes } => self.name(transcoder, names, previous, bytes),
            ParserState::InnerName(at) => self.inner_name(transcoder, at),
        }
    }

    fn preamble<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        for expected in PREAMBLE {
            (transcoder.byte()? == expected).then_some(())?;
        }
        self.state = ParserState::Section;
        Some(())
    }

    fn section<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        if transcoder.is_at_end() {
            self.state = ParserState::End;
            return Some(());
        }
        let id = transcoder.byte()?;
        let bytes = transcoder.section_size()?;
        let list = match id {
            0 => return self.custom(transcoder, bytes),
            2 => SectionList::Imports,
            3 => SectionList::Functions,
            6 => SectionList::Globals,
            7 => SectionList::Exports,
            8 => {
                transcoder.field(FieldKind::Function, 0)?;
                return self.end_section(transcoder);
            }
            9 => SectionList::Elements,
            10 => SectionList::Bodies,
            11 => SectionList::Data,
            _ => {
                self.state = ParserState::Raw { bytes };
                return Some(());
            }
        };
        self.left = transcoder.field(FieldKind::Plain, 0)?;
        self.state = ParserState::List(list);
        Some(())
    }

    fn end_section<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        self.state = ParserState::Section;
        transcoder.end_section()
    }

    fn raw<T: Transcoder>(&mut self, transcoder: &mut T, bytes: u32) -> Option<()> {
        let count = bytes.min(STEP_BYTES);
        transcoder.bytes(count)?;
        self.state = ParserState::Raw { bytes: bytes - count };
        if bytes == count { self.end_section(transcoder) } else { Some(()) }
    }

    fn list_item<T: Transcoder>(&mut self, transcoder: &mut T, list: SectionList) -> Option<()> {
        self.left -= 1;
        match list {
            SectionList::Imports => import(transcoder),
            SectionList::Functions => transcoder.field(FieldKind::Type, 0).map(drop),
            SectionList::Globals => global(transcoder),
            SectionList::Exports => export(transcoder),
            SectionList::Elements => self.element_segment(transcoder),
            SectionList::Bodies => self.begin_body(transcoder),
            SectionList::Data => self.data_segment(transcoder),
        }
    }

    fn element_segment<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        let (flags, _) = transcoder.number().filter(|(flags, _)| *flags < 8)?;
        let active = flags & 1 == 0;
        let explicit = flags & 2 != 0;
        let expressions = flags & 4 != 0;
        if active {
            if explicit {
                transcoder.number()?;
            }
            expression(transcoder)?;
        }
        if !active || explicit {
            value_type(transcoder)?;
        }
        let elements = transcoder.field(FieldKind::Plain, 0)?;
        self.state = ParserState::Elements { elements, expressions };
        Some(())
    }

    fn elements<T: Transcoder>(
        &mut self,
        transcoder: &mut T,
        elements: u32,
        expressions: bool,
    ) -> Option<()> {
        let Some(elements) = elements.checked_sub(1) else {
            self.state = ParserState::List(SectionList::Elements);
            return Some(());
        };
        if expressions {
            expression(transcoder)?;
        } else {
            transcoder.field(FieldKind::Function, 0)?;
        }
        self.state = ParserState::Elements { elements, expressions };
        Some(())
    }

    fn data_segment<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        let (flags, _) = transcoder.number().filter(|(flags, _)| *flags < 3)?;
        if flags == 2 {
            transcoder.number()?;
        }
        let address = if flags == 1 { 0 } else { expression(transcoder)? };
        let bytes = transcoder.field(FieldKind::Plain, 0)?;
        self.state = ParserState::Data { bytes, address };
        Some(())
    }

    fn data<T: Transcoder>(&mut self, transcoder: &mut T, bytes: u32, address: u32) -> Option<()> {
        // End each step on a word boundary.
        let count = bytes.min(STEP_BYTES - address % 4);
        transcoder.data(count, address)?;
        self.state = match bytes - count {
            0 => ParserState::List(SectionList::Data),
            bytes => ParserState::Data { bytes, address: address.wrapping_add(count) },
        };
        Some(())
    }

    fn begin_body<T: Transcoder>(&mut self, transcoder: &mut T) -> Option<()> {
        self.state = match transcoder.begin_body()? {
            BodyEncoding::Raw(bytes) => ParserState::RawBody { bytes },
            BodyEncoding::Parsed => ParserState::Instructions { depth: u32::MAX },
        };
        Some(())
    }

    fn raw_body<T: Transcoder>(&mut self, transcoder: &mut T, bytes: u32) -> Option<()> {
        let count = bytes.min(STEP_BYTES);
        transcoder.bytes(count)?;
        self.state = match bytes - count {
            0 => ParserState::List(SectionList::Bodies),
            bytes => ParserState::RawBody { bytes },
        };
        Some(())
    }

    fn instructions<T: Transcoder>(&mut self, transcoder: &mut T, depth: u32) -> Option<()> {
        let mut depth = if depth == u32::MAX {
            declarations(transcoder)?;
            0
        } else {
            depth
        };
        for _ in 0..STEP_INSTRUCTIONS {
            transcoder.refill();
            transcoder.copy_verbatim_instructions();
            match instruction(transcoder, &mut depth)? {
                ParsedInstruction::End => {
                    self.state = ParserState::List(SectionList::Bodies);
                    return transcoder.end_body();
                }
                ParsedInstruction::List => break,
                ParsedInstruction::Constant(_) | ParsedInstruction::Other => {}
            }
        }
        self.state = ParserState::Instructions { depth };
        Some(())
    }

    fn custom<T: Transcoder>(&mut self, transcoder: &mut T, bytes: u32) -> Option<()> {
        let (length, encoding) = transcoder.number()?;
        let bytes = bytes.checked_sub(encoding)?.checked_sub(length)?;
        const NAME: [u8; 4] = *b"name";
        let mut is_name = length == 4;
        if is_name {
            for expected in NAME {
                is_name &= transcoder.byte()? == expected;
            }
        } else {
            transcoder.bytes((length <= NAME_BYTES_MAX).then_some(length)?)?;
        }
        self.state = if is_name { ParserState::Names { bytes } } else { ParserState::Raw { bytes } };
        Some(())
    }

    fn names<T: Transcoder>(&mut self, transcoder: &mut T, bytes: u32) -> Option<()> {
        if bytes == 0 {
            return self.end_section(transcoder);
        }
        let id = transcoder.byte()?;
        let (size, encoding) = transcoder.number()?;
        let bytes = bytes.checked_sub(1)?.checked_sub(encoding)?.checked_sub(size)?;
        self.state = match id {
            1 | 4..=9 | 11 => {
                ParserState::Name { names: transcoder.field(FieldKind::Plain, 0)?, previous: u32::MAX, bytes }
            }
            2 | 3 | 10 => {
                let lists = transcoder.field(FieldKind::Plain, 0)?;
                ParserState::InnerName(InnerName { lists, previous: u32::MAX, names: 0, inner: 0, bytes })
            }
            _ => {
                transcoder.bytes((size <= NAME_BYTES_MAX).then_some(size)?)?;
                ParserState::Names { bytes }
            }
        };
        Some(())
    }

    fn name<T: Transcoder>(
        &mut self,
        transcoder: &mut T,
        names: u32,
        previous: u32,
        bytes: u32,
    ) -> Option<()> {
        self.state = match names.checked_sub(1) {
            None => ParserState::Names { bytes },
            Some(names) => {
                let previous = transcoder.field(FieldKind::Plain, previous.wrapping_add(1))?;
                name(transcoder)?;
                ParserState::Name { names, previous, bytes }
            }
        };
        Some(())
    }

    fn inner_name<T: Transcoder>(&mut self, transcoder: &mut T, at: InnerName) -> Option<()> {
        let InnerName { lists, previous, names, inner, bytes } = at;
        self.state = if let Some(names) = names.checked_sub(1) {
            let inner = transcoder.field(FieldKind::Plain, inner.wrapping_add(1))?;
            name(transcoder)?;
            ParserState::InnerName(InnerName { lists, previous, names, inner, bytes })
        } else if let Some(lists) = lists.checked_sub(1) {
            let previous = transcoder.field(FieldKind::Plain, previous.wrapping_add(1))?;
            let names = transcoder.field(FieldKind::Plain, 0)?;
            ParserState::InnerName(InnerName { lists, previous, names, inner: u32::MAX, bytes })
        } else {
            ParserState::Names { bytes }
        };
        Some(())
    }
}

fn name<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    transcoder.refill();
    let (length, _) = transcoder.number()?;
    transcoder.bytes((length <= NAME_BYTES_MAX).then_some(length)?)
}

fn import<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    name(transcoder)?;
    name(transcoder)?;
    transcoder.refill();
    match transcoder.byte()? {
        0 => _ = transcoder.field(FieldKind::Type, 0)?,
        1 => {
            value_type(transcoder)?;
            limits(transcoder)?;
        }
        2 => limits(transcoder)?,
        3 => {
            value_type(transcoder)?;
            transcoder.byte()?;
        }
        4 => {
            transcoder.byte()?;
            transcoder.field(FieldKind::Type, 0)?;
        }
        _ => return None,
    }
    Some(())
}

fn limits<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    let flags = transcoder.byte().filter(|flags| *flags < 16)?;
    transcoder.any_number()?;
    if flags & 1 != 0 {
        transcoder.any_number()?;
    }
    if flags & 8 != 0 {
        transcoder.any_number()?;
    }
    Some(())
}

fn global<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    value_type(transcoder)?;
    transcoder.byte()?;
    expression(transcoder).map(drop)
}

fn export<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    name(transcoder)?;
    transcoder.refill();
    let kind = match transcoder.byte()? {
        0 => FieldKind::Function,
        3 => FieldKind::Global,
        _ => FieldKind::Plain,
    };
    transcoder.field(kind, 0).map(drop)
}

/// Parses an expression outside a body. Returns its first `i32.const`, or 0.
fn expression<T: Transcoder>(transcoder: &mut T) -> Option<u32> {
    let mut depth = 0;
    let mut first = None;
    for _ in 0..EXPRESSION_MAX {
        match instruction(transcoder, &mut depth)? {
            ParsedInstruction::Constant(value) => first = first.or(Some(value)),
            ParsedInstruction::End => {
                transcoder.refill();
                return Some(first.unwrap_or(0));
            }
            ParsedInstruction::List => return None,
            ParsedInstruction::Other => {}
        }
    }
    None
}

/// The local declarations at the start of a body.
fn declarations<T: Transcoder>(transcoder: &mut T) -> Option<()> {
    let (count, _) = transcoder.number()?;
    for _ in 0..(count <= DECLARATIONS_MAX).then_some(count)? {
        transcoder.refill();
        transcoder.number()?;
        value_type(transcoder)?;
    }
    Some(())
}
