//! Undoes the escapes with which programs print text, and remembers where each byte came from.

use std::ops::Range;

/// How many layers of escapes are undone. JSON in JSON in a URL has three, and colour codes are one more.
pub(crate) const LAYERS_MAX: usize = 4;
const ESCAPE: u8 = 0x1b;
const BELL: u8 = 0x07;
const HEX: u32 = 16;
const DECIMAL: u32 = 10;
const OCTAL: u32 = 8;
/// The length of `\uXXXX`.
const UTF16_ESCAPE_BYTES: usize = 6;
/// How far the end of an escape such as `&#NNN;` is searched for.
const TERMINATOR_REACH: usize = 8;
const ENTITIES: [(&str, char); 5] =
    [("amp;", '&'), ("lt;", '<'), ("gt;", '>'), ("quot;", '"'), ("apos;", '\'')];

/// Text without line ends, since encoders wrap lines, and with spaces for `+`, as in a URL's query.
pub(crate) struct Plain {
    pub bytes: Vec<u8>,
    /// For each byte, its place in the first text.
    origins: Vec<Range<usize>>,
}

impl Plain {
    /// The text as it stands, then with one more layer of escapes undone for as long as there is one.
    pub(crate) fn layers(text: &[u8]) -> impl Iterator<Item = Self> {
        let mut first = Self { bytes: Vec::new(), origins: Vec::new() };
        for (at, byte) in text.iter().enumerate() {
            first.push(*byte, at..at + 1);
        }
        let next = |plain: &Self| plain.without_terminal_codes().or_else(|| plain.unescaped());
        std::iter::successors(Some(first), next).take(1 + LAYERS_MAX)
    }

    /// Returns where `part`, which must not be empty, stood in the first text.
    pub(crate) fn origin(&self, part: &Range<usize>) -> Range<usize> {
        self.origins[part.start].start..self.origins[part.end - 1].end
    }

    fn push(&mut self, byte: u8, origin: Range<usize>) {
        if !matches!(byte, b'\r' | b'\n') {
            self.bytes.push(if byte == b'+' { b' ' } else { byte });
            self.origins.push(origin);
        }
    }

    /// Removes what a terminal does not show, and so may stand in the middle of a secret. Returns `None` if there is none.
    fn without_terminal_codes(&self) -> Option<Self> {
        let mut at = (0..self.bytes.len()).find(|at| terminal_code(&self.bytes[*at..]).is_some())?;
        let mut next = Self { bytes: self.bytes[..at].to_vec(), origins: self.origins[..at].to_vec() };
        while at < self.bytes.len() {
            if let Some(length) = terminal_code(&self.bytes[at..]) {
                at += length;
                continue;
            }
            next.push(self.bytes[at], self.origins[at].clone());
            at += 1;
        }
        Some(next)
    }

    /// Undoes one layer of escapes. Returns `None` if there was none.
    fn unescaped(&self) -> Option<Self> {
        let mut next = Self { bytes: Vec::new(), origins: Vec::new() };
        let mut at = 0;
        while at < self.bytes.len() {
            let (meaning, length) = escape(&self.bytes[at..]).unwrap_or((Meaning::Byte(self.bytes[at]), 1));
            let origin = self.origin(&(at..at + length));
            match meaning {
                Meaning::Byte(byte) => next.push(byte, origin),
                Meaning::Letter(letter) => {
                    for byte in letter.encode_utf8(&mut [0; 4]).bytes() {
                        next.push(byte, origin.clone());
                    }
                }
            }
            at += length;
        }
        (next.bytes.len() < self.bytes.len()).then_some(next)
    }
}

/// Returns the length of the code of ECMA-48 that begins `text`, such as a colour or a link.
fn terminal_code(text: &[u8]) -> Option<usize> {
    match text {
        [ESCAPE, b'[', rest @ ..] | [0xc2, 0x9b, rest @ ..] => {
            let end = rest.iter().position(|byte| !(b' '..=b'?').contains(byte))?;
            Some(2 + end + 1)
        }
        [ESCAPE, b']' | b'P', rest @ ..] => {
            // What ends it is a code of its own.
            let end = rest.iter().position(|byte| [BELL, ESCAPE].contains(byte));
            Some(2 + end.unwrap_or(0))
        }
        [ESCAPE, rest @ ..] => {
            let end = rest.iter().position(|byte| !(b' '..=b'/').contains(byte))?;
            Some(1 + end + 1)
        }
        // For some terminals, the code that resets colours ends with a shift of the character set.
        [BELL | 0x0e | 0x0f, ..] => Some(1),
        _ => None,
    }
}

/// What an escape stands for.
enum Meaning {
    Byte(u8),
    Letter(char),
}

fn number(digits: &[u8], base: u32) -> Option<u32> {
    u32::from_str_radix(str::from_utf8(digits).ok()?, base).ok()
}

/// The escape that begins `text`, and its length: those of URLs, JSON, HTML, shells and most languages' literals.
fn escape(text: &[u8]) -> Option<(Meaning, usize)> {
    match text {
        [b'%', ..] => byte_escape(text, 1..3, HEX),
        [b'\\', b'x', ..] => byte_escape(text, 2..4, HEX),
        [b'\\', b'0'..=b'3', ..] => byte_escape(text, 1..4, OCTAL),
        [b'\\', b'u', b'{', ..] => terminated_escape(text, 3, b'}', HEX),
        [b'\\', b'u', ..] => utf16_escape(text),
        [b'\\', b'n' | b'r', ..] => Some((Meaning::Byte(b'\n'), 2)),
        [b'\\', b'e', b'[', ..] => Some((Meaning::Byte(ESCAPE), 2)),
        [b'\\', b't', ..] => Some((Meaning::Byte(b'\t'), 2)),
        [b'\\', sign, ..] if sign.is_ascii_punctuation() || *sign == b' ' => Some((Meaning::Byte(*sign), 2)),
        [b'\'', b'\\', b'\'', b'\'', ..] => Some((Meaning::Byte(b'\''), 4)),
        [b'&', b'#', b'x' | b'X', ..] => terminated_escape(text, 3, b';', HEX),
        [b'&', b'#', ..] => terminated_escape(text, 2, b';', DECIMAL),
        [b'&', rest @ ..] => {
            let (name, letter) = ENTITIES.iter().find(|(name, _)| rest.starts_with(name.as_bytes()))?;
            Some((Meaning::Letter(*letter), 1 + name.len()))
        }
        _ => None,
    }
}

/// Reads an escape that gives one byte by the digits at a fixed place, such as `%2F`.
fn byte_escape(text: &[u8], digits: Range<usize>, base: u32) -> Option<(Meaning, usize)> {
    let length = digits.end;
    let byte = number(text.get(digits)?, base)?.try_into().ok()?;
    Some((Meaning::Byte(byte), length))
}

/// Reads an escape whose digits go from `start` to a `terminator`, such as `&#47;`.
fn terminated_escape(text: &[u8], start: usize, terminator: u8, base: u32) -> Option<(Meaning, usize)> {
    let end = start + text[start..].iter().take(TERMINATOR_REACH).position(|byte| *byte == terminator)?;
    let letter = char::from_u32(number(&text[start..end], base)?)?;
    Some((Meaning::Letter(letter), end + 1))
}

/// Reads `\uXXXX`, or two of them that form a surrogate pair.
fn utf16_escape(text: &[u8]) -> Option<(Meaning, usize)> {
    let unit_at = |at: usize| {
        let digits = text.get(at..at + UTF16_ESCAPE_BYTES)?.strip_prefix(b"\\u")?;
        u16::try_from(number(digits, HEX)?).ok()
    };
    let units = [unit_at(0)?].into_iter().chain(unit_at(UTF16_ESCAPE_BYTES));
    let letter = char::decode_utf16(units).next()?.ok()?;
    Some((Meaning::Letter(letter), UTF16_ESCAPE_BYTES * letter.len_utf16()))
}
