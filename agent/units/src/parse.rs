//! Reads sizes, rates and durations as people write them.
//!
//! Each is a decimal number and a unit, in any case, with or without a space. What is finer than a byte or a
//! microsecond is dropped. `None` means that the text is no such quantity: the caller knows what to suggest.

use std::time::Duration;

use groundswell_protocol::measure::{ONE, Unit, read_scaled, unit_factor};

/// Reads `512`, `64 KiB` or `1.5GB` as bytes. `M` and `MiB` are powers of two, as for systemd and Docker; `MB` is a
/// power of ten.
pub fn size(text: &str) -> Option<u64> {
    read_scaled(text.trim(), bytes_in)?.try_into().ok()
}

/// Reads `2 MB/s` or `10 Mbit/s` as bytes per second. `Mb/s` is refused: people mean bits by it, or bytes.
pub fn rate(text: &str) -> Option<u64> {
    let amount = text.trim().strip_suffix(['s', 'S'])?.strip_suffix('/')?.trim_end();
    let bits = read_scaled(amount, |unit| match unit.strip_suffix("it") {
        Some(unit) if unit.ends_with('b') => bytes_in(unit),
        None if amount.ends_with('B') => Some(8 * bytes_in(unit)?),
        _ => None,
    });
    (bits? / 8).try_into().ok()
}

/// Reads `200ms`, `1.5 min` or `1h 30m`. Only `0` needs no unit.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut micros = 0_i128;
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    loop {
        // Each pass reads one number and its unit, up to the next digit.
        let after_number = rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let next = after_number.trim_start_matches(|letter: char| !letter.is_ascii_digit());
        let part = read_scaled(rest.strip_suffix(next)?, |unit| millionths_in(unit, Unit::Seconds))?;
        micros = micros.checked_add(part)?;
        if next.is_empty() {
            return micros.try_into().ok().map(Duration::from_micros);
        }
        rest = next;
    }
}

fn bytes_in(unit: &str) -> Option<i128> {
    match unit {
        "" => Some(1),
        // In a size it cannot mean minutes.
        "m" => Some(1 << 20),
        _ => Some(millionths_in(unit, Unit::Bytes)? / i128::from(ONE)),
    }
}

/// Returns the millionths of a second or byte in one `unit`, if it is a unit of that `kind`.
fn millionths_in(unit: &str, kind: Unit) -> Option<i128> {
    unit_factor(unit).filter(|(_, unit_kind)| *unit_kind == Some(kind)).map(|(factor, _)| factor)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::measure::{read_amount, read_seconds};

    use super::*;

    #[test]
    fn sizes_keep_their_meaning() {
        for (spellings, bytes) in [
            (&["7", "7B", "7 b", " 7 bytes ", "7.9 B"][..], 7),
            (&["1kB", "1 KB", "1kb"], 1_000),
            (&["1k", "1K", "1Ki", "1KiB", "1 kib"], 1 << 10),
            (&["1MB", "1 mb", "1. MB"], 1_000_000),
            (&["1M", "1m", "1Mi", "1MiB", "1024KiB"], 1 << 20),
            (&["1.5 GB", "1500MB"], 1_500_000_000),
            (&["0.5G", ".5 GiB"], 1 << 29),
            (&["2 TB"], 2_000_000_000_000),
            (&["16T", "16 TiB"], 16 << 40),
            (&["0", "0B"], 0),
        ] {
            for text in spellings {
                assert_eq!(size(text), Some(bytes), "{text}");
            }
        }
        for text in [
            "",
            "MB",
            "-1",
            "1,5 GB",
            "1.2.3",
            "5%",
            "5 s",
            "5 min",
            "5 PB",
            "1 Mbit",
            "1 MB/s",
            "99999999 TiB",
        ] {
            assert_eq!(size(text), None, "{text}");
        }
    }

    #[test]
    fn rates_keep_their_meaning() {
        for (spellings, bytes) in [
            (&["2000 B/s", "2kB/s", "2 KB/s", "16 kbit/s", " 2 kB /s "][..], 2_000),
            (&["16 KiB/s", "128 Kibit/s"], 16_384),
            (&["2 MB/s", "2MB/S", "0.002 GB/s", "16 Mbit/s", "16 mbit/s"], 2_000_000),
            (&["1.5 MiB/s"], 1_572_864),
            (&["1 GiB/s"], 1 << 30),
            (&["1 Gbit/s"], 125_000_000),
            (&["16.007 kbit/s"], 2_000),
        ] {
            for text in spellings {
                assert_eq!(rate(text), Some(bytes), "{text}");
            }
        }
        for text in
            ["", "2", "2/s", "2 MB", "MB/s", "-1 MB/s", "2 MBps", "2 Mb/s", "2 mb/s", "2 M/s", "2 Mit/s"]
        {
            assert_eq!(rate(text), None, "{text}");
        }
    }

    #[test]
    fn durations_keep_their_meaning() {
        for (spellings, micros) in [
            (&["0", "0s", "0us"][..], 0),
            (&["250us", "250 µs", "0.25ms"], 250),
            (&["200ms", "200 MS", ".2s"], 200_000),
            (&["90s", "90 sec", "90 secs", "90 seconds", "1.5 Min", "1m30s", "1 min 30 s"], 90_000_000),
            (&["5m", "5M", "5 mins", "5 minutes"], 300_000_000),
            (&["1h", "1 hr", "1 hrs", "1 hour", "60m"], 3_600_000_000),
            (&["1d", "1 day", "24 hours"], 86_400_000_000),
            (&["2w", "2 weeks", "14 days", "1 week 7d"], 1_209_600_000_000),
        ] {
            for text in spellings {
                assert_eq!(duration(text), Some(Duration::from_micros(micros)), "{text}");
                assert_eq!(read_seconds(text).map(u64::from), Some(micros.div_ceil(1_000_000)), "in a plan");
            }
        }
        for text in ["", "5", "s", "-5s", "1m30", "1h, 5m", "5%", "5 MiB", "1 month", "99999999999 weeks"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    /// A rule's limit has no field that says what it is, so its unit decides.
    #[test]
    fn only_in_a_rule_m_is_never_a_size() {
        assert_eq!(read_amount("1M"), Some((60 * ONE, Some(Unit::Seconds))));
        assert_eq!(read_amount("1Mi"), Some((ONE << 20, Some(Unit::Bytes))));
    }
}
