//! Formats counts, sizes, durations and lists for display, and makes untrusted text safe to show.

use std::fmt::Display;

const DAY: u64 = 86_400;
const TWO_DAYS: u64 = 2 * DAY;

/// Writes a number with its noun: `1 node`, `2 nodes`.
pub fn count(number: impl Into<u64>, thing: &str) -> String {
    let number = number.into();
    if number == 1 {
        return format!("1 {thing}");
    }
    let ending = if thing.ends_with("ss") { "es" } else { "s" };
    format!("{number} {thing}{ending}")
}

/// Bytes in decimal units, three digits at least: `999 B`, `1.23 kB`, `45.6 MB`.
pub fn bytes(number: u64) -> String {
    let units = ["kB", "MB", "GB", "TB", "PB", "EB"];
    let mut whole = number;
    let mut rest = 0;
    let mut unit = "B";
    for larger in units {
        if whole < 1000 {
            break;
        }
        rest = whole % 1000;
        whole /= 1000;
        unit = larger;
    }
    match (unit, whole) {
        ("B", _) | (_, 100..) => format!("{whole} {unit}"),
        (_, 10..) => format!("{whole}.{} {unit}", rest / 100),
        _ => format!("{whole}.{:02} {unit}", rest / 10),
    }
}

/// Thousandths as a decimal fraction without needless zeros: `1.05`, `2`.
pub fn thousandths(number: impl Into<u64>) -> String {
    let number = number.into();
    let digits = format!("{}.{:03}", number / 1000, number % 1000);
    digits.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A length of time in its two largest units at most: `850 ms`, `2.5 s`, `3 min 20 s`, `5 days`.
pub fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..10 => format!("{seconds}.{} s", ms % 1000 / 100),
        10..120 => format!("{seconds} s"),
        120..7_200 if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        120..7_200 => format!("{} min {} s", seconds / 60, seconds % 60),
        7_200..TWO_DAYS => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} days", seconds / DAY),
    }
}

/// [`span`] for latencies, which may be below a millisecond: `250 µs`, `12.3 ms`.
pub fn micros(number: impl Into<u64>) -> String {
    match number.into() {
        micros @ 0..1_000 => format!("{micros} µs"),
        micros @ 1_000..1_000_000 => format!("{}.{} ms", micros / 1_000, micros % 1_000 / 100),
        micros => span(micros / 1_000),
    }
}

/// [`span`] rounded to one unit, for estimates and narrow columns: `90 s`, `3 min`, `47 h`, `5 days`.
pub fn roughly(seconds: u64) -> String {
    let (unit, name) = match seconds {
        0..120 => (1, "s"),
        120..7_200 => (60, "min"),
        7_200..TWO_DAYS => (3_600, "h"),
        _ => (DAY, "days"),
    };
    format!("{} {name}", seconds.saturating_add(unit / 2) / unit)
}

/// [`span`] for a duration in seconds.
pub fn seconds(number: u32) -> String {
    span(u64::from(number) * 1000)
}

/// Relative time: `in 30 days`, `5 days ago`.
pub fn when(unix_seconds: u64, now: u64) -> String {
    if unix_seconds > now {
        // Round, so that a new 365-day policy does not show 364 days.
        let left = match unix_seconds - now {
            left @ TWO_DAYS.. => left.saturating_add(DAY / 2) / DAY * DAY,
            left => left,
        };
        format!("in {}", span(left.saturating_mul(1000)))
    } else {
        format!("{} ago", span((now - unix_seconds).saturating_mul(1000)))
    }
}

/// An ASCII progress bar with `width` cells.
pub fn bar(done: u32, total: u32, width: u32) -> String {
    let filled =
        if total == 0 { 0 } else { u64::from(done.min(total)) * u64::from(width) / u64::from(total) };
    let filled = usize::try_from(filled).unwrap_or(0);
    let width = usize::try_from(width).unwrap_or(0);
    format!("[{}{}]", "#".repeat(filled), ".".repeat(width - filled))
}

/// At most `most` of `items`, and how many more there are: `a, b and 3 more`.
pub fn truncated_list(items: &[impl Display], most: usize) -> String {
    truncated_join(items, ", ", most)
}

/// [`truncated_list`] for items that have commas of their own.
pub fn truncated_join(items: &[impl Display], separator: &str, most: usize) -> String {
    let shown = items.iter().take(most).map(ToString::to_string).collect::<Vec<_>>().join(separator);
    match items.len().saturating_sub(most) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Quotes `text` as one word of a shell's command line.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./:@+,".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The only escape codes allowed in output.
const COLOURS: [&str; 6] = ["\u{1b}[0m", "\u{1b}[1m", "\u{1b}[2m", "\u{1b}[31m", "\u{1b}[32m", "\u{1b}[33m"];

/// Makes untrusted text safe for a terminal. Replaces control and bidirectional characters, except newlines and our own
/// colour codes.
pub fn sanitise(text: &str) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(letter) = rest.chars().next() {
        if let Some(colour) = COLOURS.iter().find(|code| rest.starts_with(**code)) {
            clean.push_str(colour);
            rest = &rest[colour.len()..];
        } else {
            clean.push(printable(letter));
            rest = &rest[letter.len_utf8()..];
        }
    }
    clean
}

/// Makes untrusted text safe for a terminal, so that it can neither change colours nor begin a new line. Tabs become four
/// spaces.
pub fn literal(text: &str) -> String {
    sanitise(&text.replace(['\u{1b}', '\n'], "\u{fffd}").replace('\t', "    "))
}

fn printable(letter: char) -> char {
    let changes_direction =
        matches!(letter, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    match letter {
        '\n' => '\n',
        '\t' => ' ',
        _ if changes_direction || letter.is_control() => char::REPLACEMENT_CHARACTER,
        _ => letter,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_keep_three_digits() {
        for (number, expected) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_000, "1.00 kB"),
            (12_345, "12.3 kB"),
            (999_999, "999 kB"),
            (20_123_456, "20.1 MB"),
            (u64::MAX, "18.4 EB"),
        ] {
            assert_eq!(bytes(number), expected);
        }
    }

    #[test]
    fn spans_use_the_units_that_fit() {
        for (ms, expected) in [
            (850, "850 ms"),
            (2_500, "2.5 s"),
            (90_000, "90 s"),
            (600_000, "10 min"),
            (200_000, "3 min 20 s"),
            (8_000_000, "2 h 13 min"),
            (864_000_000, "10 days"),
        ] {
            assert_eq!(span(ms), expected);
        }
        assert_eq!([12_u64, 12_340, 9_300_000].map(micros), ["12 µs", "12.3 ms", "9.3 s"]);
        assert_eq!([90, 200, DAY - 5, 7 * DAY - 5].map(roughly), ["90 s", "3 min", "24 h", "7 days"]);
        assert_eq!(when(100, 40), "in 60 s");
        assert_eq!(when(40, 100), "60 s ago");
        assert_eq!(when(365 * DAY, 3), "in 365 days");
    }

    #[test]
    fn a_list_counts_what_it_leaves_out() {
        assert_eq!([2, 3].map(|most| truncated_list(&["a", "b", "c"], most)), ["a, b and 1 more", "a, b, c"]);
    }

    #[test]
    fn bars_have_the_requested_width() {
        assert_eq!(bar(3, 12, 8), "[##......]");
        assert_eq!(bar(13, 12, 4), "[####]");
        assert_eq!(bar(0, 0, 4), "[....]");
    }
}
