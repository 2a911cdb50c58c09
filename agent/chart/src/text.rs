//! Measures text and breaks it into lines, which SVG does not do. The viewer chooses the font, so widths are those of a wide one.

/// Returns the width of a letter in ems, which are units of the font's size.
fn width(letter: char) -> f64 {
    match letter {
        'i' | 'j' | 'l' | 'I' | ' ' | '.' | ',' | ':' | ';' | '\'' => 0.33,
        'f' | 'r' | 't' | '(' | ')' | '-' | '/' => 0.42,
        'm' | 'w' | 'M' | 'W' | '%' | '@' => 1.0,
        'a'..='z' | '0'..='9' | '_' | '"' | '{' | '}' => 0.64,
        '!'..='\u{52f}' => 0.84,
        _ => 1.25,
    }
}

/// Breaks text into at most `lines_max` lines that are `ems` wide, at spaces if it can. What is left over becomes `…`.
pub fn wrap(text: &str, ems: f64, lines_max: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() && lines.len() < lines_max {
        let Some(overflow) = first_overflow(rest, ems - 1.0) else {
            lines.push(rest.to_owned());
            break;
        };
        if lines.len() + 1 == lines_max {
            lines.push(format!("{}…", &rest[..overflow]));
            break;
        }

        // A space in the first half would leave too short a line.
        let end = match rest[..overflow].rfind(' ') {
            Some(space) if space > overflow / 2 => space,
            _ => overflow,
        };
        lines.push(rest[..end].to_owned());
        rest = rest[end..].trim_start();
    }
    lines
}

/// Replaces what XML forbids, and what would hide or reorder text. It leaves markup as it is.
pub fn visible(text: &str) -> String {
    let is_hidden = |letter: char| match letter {
        '\n' | '\t' => false,
        '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => true,
        '\u{feff}' | '\u{fffe}' | '\u{ffff}' => true,
        _ => letter.is_control(),
    };
    text.replace(is_hidden, "\u{fffd}")
}

/// Returns the offset of the first letter that does not fit into `ems`. One letter always fits.
fn first_overflow(text: &str, ems: f64) -> Option<usize> {
    let mut used = 0.0;
    for (offset, letter) in text.char_indices() {
        used += width(letter);
        if offset > 0 && used > ems {
            return Some(offset);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_replaced() {
        assert_eq!(visible("a\u{202e}\u{0}\u{ffff}\n<b>"), "a\u{fffd}\u{fffd}\u{fffd}\n<b>");
    }

    #[test]
    fn lines_fit_and_the_rest_is_marked() {
        assert_eq!(wrap("one and one and one", 7.0, 3), ["one and", "one and", "one"]);
        assert_eq!(wrap("WWWWWWWWWW", 5.0, 2), ["WWWW", "WWWW…"]);
        assert_eq!(wrap("東京東京", 4.0, 2), ["東京", "東京"]);
        assert!(wrap(" ", 5.0, 2).is_empty());
    }
}
