//! Turns the bytes of a text file into a string.
//!
//! Text is UTF-8, unless a byte-order mark says that it is UTF-16. The mark is removed, and nothing is guessed.

use std::borrow::Cow;

/// Bytes that are not text. The caller names the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid text, and may be in another encoding: save the file as UTF-8")]
pub struct EncodingError {
    line: usize,
}

/// Decodes text, and refuses anything else.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, is_malformed) = decode_and_check(bytes);
    // No text has a zero, but UTF-16 that lacks its mark would pass for UTF-8 with many.
    let mistake = if is_malformed { char::REPLACEMENT_CHARACTER } else { '\0' };
    if let Some((before, _)) = text.split_once(mistake) {
        return Err(EncodingError { line: before.matches('\n').count() + 1 });
    }
    Ok(text.into_owned())
}

/// Decodes text that is only searched or shown, and replaces what is malformed.
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode_and_check(bytes).0
}

fn decode_and_check(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    (text, is_malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "nodes = 3\r\nname = \"Zürich \u{fffd}\"\n";

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding_and_is_removed() {
        let marked = format!("\u{feff}{TEXT}");
        let little = utf16(&marked, u16::to_le_bytes);
        let big = utf16(&marked, u16::to_be_bytes);
        for bytes in [TEXT.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).as_deref(), Ok(TEXT));
            assert_eq!(decode_lossy(bytes), TEXT);
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        let latin = b"nodes = 3\nname = \"Z\xFCrich\"\n";
        assert_eq!(decode(latin), Err(EncodingError { line: 2 }));
        assert_eq!(decode_lossy(latin), "nodes = 3\nname = \"Z\u{fffd}rich\"\n");

        let unmarked = utf16("nodes = 3\n", u16::to_le_bytes);
        assert_eq!(decode(&unmarked), Err(EncodingError { line: 1 }));
        let cut_short = b"\xFF\xFEa";
        assert_eq!(decode(cut_short), Err(EncodingError { line: 1 }));
    }
}
