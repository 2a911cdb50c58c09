//! HTML escaping, pixel lengths and number formatting.

use std::fmt::{self, Display, Formatter};

/// Escapes untrusted text for use in an element or a quoted attribute.
pub(super) struct Escaped<'a>(pub(super) &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for letter in self.0.chars() {
            match letter {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                '\n' | '\t' => write!(f, "{letter}")?,
                // Make bidirectional controls and invisible characters visible.
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200b}'..='\u{200f}' | '\u{feff}' => {
                    f.write_str("\u{fffd}")?;
                }
                letter if letter.is_control() => f.write_str("\u{fffd}")?,
                letter => write!(f, "{letter}")?,
            }
        }
        Ok(())
    }
}

/// A length on the page, in tenths of a pixel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tenths(pub(super) u64);

impl Display for Tenths {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match (self.0 / 10, self.0 % 10) {
            (whole, 0) => write!(f, "{whole}"),
            (whole, tenth) => write!(f, "{whole}.{tenth}"),
        }
    }
}

/// Whole pixels.
pub(super) const fn px(pixels: u64) -> Tenths {
    Tenths(pixels * 10)
}

impl Tenths {
    pub(super) const fn plus(self, other: Tenths) -> Tenths {
        Tenths(self.0.saturating_add(other.0))
    }

    /// Saturates at zero.
    pub(super) const fn minus(self, other: Tenths) -> Tenths {
        Tenths(self.0.saturating_sub(other.0))
    }
}

/// Formats a number with thousands separators.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push('\u{202f}');
        }
        grouped.push(digit);
    }
    grouped
}

/// Formats `thousandths` of a unit to three significant digits.
fn three_digits(thousandths: u64) -> String {
    match thousandths {
        0..10_000 => format!("{}.{:02}", thousandths / 1000, thousandths % 1000 / 10),
        10_000..100_000 => format!("{}.{}", thousandths / 1000, thousandths % 1000 / 100),
        _ => count(thousandths / 1000),
    }
}

pub(super) fn bytes(number: u64) -> String {
    let mut unit = 1_u64;
    for name in ["B", "kB", "MB", "GB", "TB"] {
        if number < unit.saturating_mul(1000) || name == "TB" {
            return if unit == 1 {
                format!("{number} B")
            } else {
                format!("{} {name}", three_digits(number / (unit / 1000)))
            };
        }
        unit = unit.saturating_mul(1000);
    }
    format!("{number} B")
}

pub(super) fn duration(micros: u64) -> String {
    let seconds = micros / 1_000_000;
    match micros {
        0..1_000 => format!("{micros} µs"),
        1_000..1_000_000 => format!("{} ms", three_digits(micros)),
        1_000_000..120_000_000 => format!("{}.{} s", seconds, micros % 1_000_000 / 100_000),
        120_000_000..7_200_000_000 => format!("{} min {:02} s", seconds / 60, seconds % 60),
        _ => format!("{} h {:02} min", seconds / 3600, seconds % 3600 / 60),
    }
}

/// A count followed by the singular or plural noun.
pub(super) fn pluralise(number: u64, one: &str, more: &str) -> String {
    format!("{} {}", count(number), if number == 1 { one } else { more })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_text_is_escaped() {
        let hostile = "</title><script>alert('1')</script>\"&\u{202e}\u{0}\u{7}";
        let shown = Escaped(hostile).to_string();
        assert!(!shown.contains(['<', '>', '"', '\'', '\u{0}', '\u{202e}']), "{shown}");
        assert!(shown.starts_with("&lt;/title&gt;&lt;script&gt;"));
    }

    #[test]
    fn figures_have_units_and_three_digits() {
        assert_eq!(count(1_234_567), "1\u{202f}234\u{202f}567");
        assert_eq!((bytes(999).as_str(), bytes(6_715_916).as_str()), ("999 B", "6.71 MB"));
        assert_eq!((bytes(45_000).as_str(), bytes(792_000).as_str()), ("45.0 kB", "792 kB"));
        let long: Vec<String> =
            [12, 12_340, 312_000, 9_300_000, 190_000_000, 9_000_000_000].map(duration).into();
        assert_eq!(long, ["12 µs", "12.3 ms", "312 ms", "9.3 s", "3 min 10 s", "2 h 30 min"]);
    }
}
