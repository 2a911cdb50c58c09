//! Truncates and sanitises untrusted program output for notes and logs.

use groundswell_protocol::facts::health::NOTE_MAX;
use groundswell_secrets::mask::{mask, mask_cut};

/// The text without secrets and control characters, cut to [`NOTE_MAX`] bytes at a character's boundary.
pub fn note(text: &str) -> String {
    let clean: String = mask(text)
        .chars()
        .map(|character| if character.is_control() { '\u{b7}' } else { character })
        .collect();
    shorten(&clean, NOTE_MAX)
}

/// The text, cut to `bytes` at a character's boundary, with an ellipsis where something was cut off.
pub(super) fn shorten(text: &str, bytes: usize) -> String {
    if text.len() <= bytes {
        return text.to_owned();
    }
    let ellipsis = "\u{2026}";
    let mut end = bytes.saturating_sub(ellipsis.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{ellipsis}", &text[..end])
}

/// Returns the lines that are not blank, trimmed and with secrets masked. `is_cut` says that `bytes` are an excerpt,
/// which may begin or end within a secret.
pub(super) fn non_blank_lines(bytes: &[u8], is_cut: bool) -> Vec<String> {
    let text = String::from_utf8_lossy(bytes);
    let text = mask_cut(&text, is_cut);
    text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn terminal_escapes_are_replaced() {
        assert_eq!(note("\u{1b}[2Jbad\n"), "\u{b7}[2Jbad\u{b7}");
        assert_eq!(non_blank_lines(b"one\n  two \n\n", false), ["one", "two"]);
        assert!(non_blank_lines(b" \n", false).is_empty());
    }

    #[test]
    fn a_note_has_no_secret_even_where_it_is_shortened() {
        groundswell_secrets::mask::learn(b"Zq7-note");
        assert!(!note(&format!("{}Zq7-note.", "x".repeat(NOTE_MAX - 8))).contains("Zq7"));
        assert_eq!(non_blank_lines(b"7-note\nZq7-n", true), ["[secret]"; 2]);
    }

    proptest! {
        #[test]
        fn a_note_never_exceeds_its_bound(text in "\\PC{0,300}|[\u{0}-\u{1f}]{0,300}") {
            let cut = note(&text);
            prop_assert!(cut.len() <= NOTE_MAX);
            prop_assert!(!cut.chars().any(char::is_control));
        }
    }
}
