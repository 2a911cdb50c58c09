//! Finds the placeholders `${secret:NAME}`, `${value:KEY}` and `${machine:LABEL}` in text.
//!
//! `$${secret:NAME}` stands for the text `${secret:NAME}`. Any other `${…}` is left to the program that reads the text.

/// A piece of literal text, or a placeholder with the name in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Text(&'a str),
    Secret(&'a str),
    Value(&'a str),
    Machine(&'a str),
}

/// How far a placeholder's closing brace is looked for. It is longer than any name, and lets a text full of
/// `${secret:` be read in linear time.
const PLACEHOLDER_BYTES_MAX: usize = 300;

/// Splits a text into literal pieces and placeholders. No literal piece is empty.
pub fn parts(text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut consumed = 0;
    for (start, _) in text.match_indices("${") {
        if start < consumed {
            continue;
        }
        let Some((placeholder, length)) = parse_placeholder(&text[start..]) else { continue };

        let before = &text[consumed..start];
        if let Some(before_escape) = before.strip_suffix('$') {
            // The escaped placeholder begins the next literal piece.
            parts.push(Part::Text(before_escape));
            consumed = start;
        } else {
            parts.extend([Part::Text(before), placeholder]);
            consumed = start + length;
        }
    }
    parts.push(Part::Text(&text[consumed..]));
    parts.retain(|part| *part != Part::Text(""));
    parts
}

/// Returns the placeholder that `text` begins with, and its length in bytes.
fn parse_placeholder(text: &str) -> Option<(Part<'_>, usize)> {
    let text = &text[..text.floor_char_boundary(PLACEHOLDER_BYTES_MAX)];
    let closing_brace = text.find('}')?;
    let (kind, name) = text[..closing_brace].strip_prefix("${")?.split_once(':')?;
    let name = name.trim();
    // A shell's default, as in `${value:-3}`, is no placeholder.
    if name.starts_with(['-', '=', '?', '+']) || name.contains('\n') {
        return None;
    }

    let placeholder = match kind.trim() {
        "secret" => Part::Secret(name),
        "value" => Part::Value(name),
        "machine" => Part::Machine(name),
        _ => return None,
    };
    Some((placeholder, closing_brace + 1))
}

pub fn secret_names(text: &str) -> impl Iterator<Item = &str> {
    parts(text).into_iter().filter_map(|part| if let Part::Secret(name) = part { Some(name) } else { None })
}

#[cfg(test)]
mod tests {
    use super::Part::*;
    use super::*;

    #[test]
    fn only_the_three_kinds_are_placeholders() {
        assert_eq!(
            parts("a${secret:b}${HOME}${value: c.d }$${machine:id}${value:-3}${secret:"),
            [
                Text("a"),
                Secret("b"),
                Text("${HOME}"),
                Value("c.d"),
                Text("${machine:id}${value:-3}${secret:")
            ]
        );
    }

    proptest::proptest! {
        #[test]
        fn text_without_placeholders_stays(text in "[$é{}:a-c\n]{0,400}") {
            proptest::prop_assert!(text.is_empty() || parts(&text) == [Text(&text)]);
        }
    }
}
