//! Breaks text into lines, which SVG does not do. The viewer chooses the font, so widths are those of a wide one.

/// In units of the font's size.
fn width(text: &str) -> f64 {
    let of = |letter| match letter {
        'i' | 'j' | 'l' | 'I' | ' ' | '.' | ',' | ':' | ';' | '\'' => 0.33,
        'f' | 'r' | 't' | '(' | ')' | '-' | '/' => 0.42,
        'm' | 'w' | 'M' | 'W' | '%' | '@' => 1.0,
        'a'..='z' | '0'..='9' | '_' | '"' | '{' | '}' => 0.64,
        '!'..='\u{52f}' => 0.84,
        _ => 1.25,
    };
    text.chars().map(of).sum()
}

/// At most `most` lines of `ems` times the font's size. Breaks at spaces if it can; what is left over becomes `…`.
pub(crate) fn wrap(text: &str, ems: f64, most: usize) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    let mut rest = text.trim();
    while !rest.is_empty() && lines.len() < most {
        let mut used = 0.0;
        let beyond = rest.char_indices().find(|(at, letter)| {
            used += width(letter.encode_utf8(&mut [0; 4]));
            *at > 0 && used > ems - 1.0
        });
        let is_last = lines.len() + 1 == most;
        let end = beyond.map_or(rest.len(), |(at, _)| {
            rest[..at].rfind(' ').filter(|space| !is_last && *space > at / 2).unwrap_or(at)
        });
        lines.push(format!("{}{}", &rest[..end], if is_last && end < rest.len() { "…" } else { "" }));
        rest = rest[end..].trim_start();
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_and_the_rest_is_marked() {
        assert_eq!(wrap("one and one and one", 7.0, 3), ["one and", "one and", "one"]);
        assert_eq!(wrap("WWWWWWWWWW", 5.0, 2), ["WWWW", "WWWW…"]);
        assert_eq!(wrap("東京東京", 4.0, 2), ["東京", "東京"]);
        assert!(wrap(" ", 5.0, 2).is_empty());
    }
}
