//! Decodes hand-written text files, accepting the encodings and line endings that editors commonly save.

use std::fmt;

/// The message says how to fix the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodingError {
    why: String,
}

impl fmt::Display for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.why)
    }
}

/// Decodes UTF-8 or UTF-16, with or without a byte-order mark. TOML and JSON cannot contain zero bytes, so one in the
/// first character identifies UTF-16.
pub fn decode(bytes: Vec<u8>) -> Result<String, EncodingError> {
    let text = match bytes.as_slice() {
        [0xEF, 0xBB, 0xBF, rest @ ..] => utf8(rest.to_vec())?,
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [first, 0, ..] if *first != 0 => utf16(&bytes, u16::from_le_bytes)?,
        [0, second, ..] if *second != 0 => utf16(&bytes, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    // Classic Mac OS line endings.
    Ok(if text.contains('\r') && !text.contains('\n') { text.replace('\r', "\n") } else { text })
}

fn utf8(bytes: Vec<u8>) -> Result<String, EncodingError> {
    String::from_utf8(bytes).map_err(|error| {
        let at = error.utf8_error().valid_up_to();
        let before = &error.as_bytes()[..at];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let why = format!(
            "line {line} holds the byte 0x{:02X}, which is not UTF-8: it was probably saved as Latin-1 or \
             Windows-1252; save it as UTF-8",
            error.as_bytes()[at]
        );
        EncodingError { why }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let damaged = || EncodingError { why: "it begins as UTF-16 and is damaged: save it as UTF-8".to_owned() };
    let (pairs, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(damaged());
    }
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    String::from_utf16(&units).map_err(|_| damaged())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Zürich\"\nnodes = 3\n";

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let little: Vec<u8> = TEXT.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = TEXT.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (mark, bytes) in [
            (&[][..], TEXT.as_bytes()),
            (&[0xEF, 0xBB, 0xBF], TEXT.as_bytes()),
            (&[0xFF, 0xFE], &little),
            (&[0xFE, 0xFF], &big),
            (&[], &little),
            (&[], &big),
        ] {
            assert_eq!(decode([mark, bytes].concat()).as_deref(), Ok(TEXT));
        }
        assert_eq!(decode(TEXT.replace('\n', "\r").into_bytes()).as_deref(), Ok(TEXT));
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
    }

    #[test]
    fn encoding_error_names_the_line_and_byte() {
        let latin: Vec<u8> = TEXT.chars().map(|letter| u8::try_from(u32::from(letter)).unwrap()).collect();
        let why = decode([b"# one\n", &latin[..]].concat()).unwrap_err().to_string();
        assert!(why.contains("line 2") && why.contains("0xFC") && why.contains("save it as UTF-8"), "{why}");
        assert!(decode(vec![0xFF, 0xFE, b'a']).is_err() && decode(vec![0xFF, 0xFE, 0, 0xDC]).is_err());
    }
}
