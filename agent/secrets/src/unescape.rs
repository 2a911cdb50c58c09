//! Undoes the escapes with which programs print text, and remembers where each byte came from.

use std::ops::Range;

/// JSON in JSON in a URL has three.
pub(crate) const LAYERS_MAX: usize = 3;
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
        text.iter().enumerate().for_each(|(at, byte)| first.push(*byte, at..at + 1));
        std::iter::successors(Some(first), Self::unescaped).take(1 + LAYERS_MAX)
    }

    /// `part` is not empty.
    pub(crate) fn origin(&self, part: &Range<usize>) -> Range<usize> {
        self.origins[part.start].start..self.origins[part.end - 1].end
    }

    fn push(&mut self, byte: u8, origin: Range<usize>) {
        if !matches!(byte, b'\r' | b'\n') {
            self.bytes.push(if byte == b'+' { b' ' } else { byte });
            self.origins.push(origin);
        }
    }

    fn unescaped(&self) -> Option<Self> {
        let mut next = Self { bytes: Vec::new(), origins: Vec::new() };
        let mut at = 0;
        while at < self.bytes.len() {
            let (meaning, length) = escape(&self.bytes[at..]).unwrap_or((Meaning::Byte(self.bytes[at]), 1));
            let origin = self.origin(&(at..at + length));
            match meaning {
                Meaning::Byte(byte) => next.push(byte, origin),
                Meaning::Letter(letter) => {
                    letter.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| next.push(byte, origin.clone()));
                }
            }
            at += length;
        }
        (next.bytes.len() < self.bytes.len()).then_some(next)
    }
}

enum Meaning {
    Byte(u8),
    Letter(char),
}

fn number(digits: &[u8], base: u32) -> Option<u32> {
    u32::from_str_radix(str::from_utf8(digits).ok()?, base).ok()
}

/// The escape that begins `text`, and its length: those of URLs, JSON, HTML, shells and most languages' literals.
fn escape(text: &[u8]) -> Option<(Meaning, usize)> {
    let byte = |digits: Range<usize>, base| {
        Some((Meaning::Byte(number(text.get(digits.clone())?, base)?.try_into().ok()?), digits.end))
    };
    let closed = |from: usize, end: u8, base| {
        let to = from + text[from..].iter().take(8).position(|byte| *byte == end)?;
        Some((Meaning::Letter(char::from_u32(number(&text[from..to], base)?)?), to + 1))
    };
    match text {
        [b'%', ..] => byte(1..3, 16),
        [b'\\', b'x', ..] => byte(2..4, 16),
        [b'\\', b'0'..=b'3', ..] => byte(1..4, 8),
        [b'\\', b'u', b'{', ..] => closed(3, b'}', 16),
        [b'\\', b'u', ..] => {
            let unit =
                |at: usize| number(text.get(at..)?.strip_prefix(b"\\u")?.get(..4)?, 16)?.try_into().ok();
            let letter = char::decode_utf16([unit(0)?].into_iter().chain(unit(6))).next()?.ok()?;
            Some((Meaning::Letter(letter), 6 * letter.len_utf16()))
        }
        [b'\\', b'n' | b'r', ..] => Some((Meaning::Byte(b'\n'), 2)),
        [b'\\', b't', ..] => Some((Meaning::Byte(b'\t'), 2)),
        [b'\\', sign, ..] if sign.is_ascii_punctuation() || *sign == b' ' => Some((Meaning::Byte(*sign), 2)),
        [b'\'', b'\\', b'\'', b'\'', ..] => Some((Meaning::Byte(b'\''), 4)),
        [b'&', b'#', b'x' | b'X', ..] => closed(3, b';', 16),
        [b'&', b'#', ..] => closed(2, b';', 10),
        [b'&', rest @ ..] => {
            let (name, letter) = ENTITIES.iter().find(|(name, _)| rest.starts_with(name.as_bytes()))?;
            Some((Meaning::Letter(*letter), 1 + name.len()))
        }
        _ => None,
    }
}
