//! Shows the time of day, and fits text to a width.

use ratatui::text::Span;

/// Returns the time of day in UTC.
pub(super) fn clock(unix_ms: u64) -> String {
    let seconds = unix_ms / 1_000 % 86_400;
    format!("{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60)
}

/// Returns how many columns the text takes.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Truncates to `columns`, with an ellipsis.
pub(super) fn cut(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    let mut kept = String::new();
    for character in text.chars() {
        if width(&kept) + width(character.encode_utf8(&mut [0; 4])) + 1 > columns {
            break;
        }
        kept.push(character);
    }
    kept.push('…');
    kept
}

/// Truncates or pads to exactly `columns`.
pub(super) fn fit(text: &str, columns: usize) -> String {
    let cut = cut(text, columns);
    let missing = columns.saturating_sub(width(&cut));
    cut + &" ".repeat(missing)
}

/// Fits `component version` to exactly `columns`. Shortens the component first, since rows differ by version.
pub(super) fn fit_name(name: &str, columns: usize) -> String {
    if width(name) <= columns {
        return fit(name, columns);
    }
    let Some((component, version)) = name.split_once(' ') else {
        return fit(name, columns);
    };
    let version = cut(version, columns.saturating_sub(4));
    let available = columns.saturating_sub(width(&version) + 1);
    fit(&format!("{} {version}", cut(component, available)), columns)
}

/// Breaks `text` at spaces into at most `lines` lines of `columns`, and cuts the last.
pub(super) fn wrap(text: &str, columns: usize, lines: usize) -> Vec<String> {
    let mut wrapped: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let last_line = wrapped.len() == lines;
        match wrapped.last_mut() {
            Some(line) if last_line || width(line) + 1 + width(word) <= columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => wrapped.push(word.to_owned()),
        }
    }
    wrapped.iter().map(|line| cut(line, columns)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_formatted_and_text_fits_its_columns() {
        assert_eq!(clock(86_400_000 + 3_723_999), "01:02:03");
        assert_eq!([fit("abc", 5), fit("abcdef", 4)], ["abc  ", "abc…"]);
        assert_eq!(fit_name("recommender 2024.11.3", 14), "rec… 2024.11.3");
        assert_eq!(wrap("one two three four five", 9, 2), ["one two", "three fo…"]);
        assert!(wrap("", 9, 2).is_empty());
    }
}
