//! The time that begins each line of an output file, as in `2027-01-15T08:00:00.000Z listening`.
//!
//! Keepers of agents before 0.3.0 wrote none, and may still be running.

use jiff::Timestamp;

/// The length of a time in bytes, with the space after it.
const LENGTH: usize = 25;

/// Puts the time before each line that begins in the output.
#[derive(Debug, Default)]
pub(super) struct Stamper {
    is_within_line: bool,
}

impl Stamper {
    pub(super) fn stamp(&mut self, output: &[u8], now: Timestamp) -> Vec<u8> {
        let time = format!("{now:.3} ");
        let mut stamped = Vec::new();
        for line in output.split_inclusive(|byte| *byte == b'\n') {
            if !self.is_within_line {
                stamped.extend(time.as_bytes());
            }
            stamped.extend(line);
            self.is_within_line = !line.ends_with(b"\n");
        }
        stamped
    }
}

/// The line's time in Unix milliseconds, if it has one, and the rest.
pub fn take_off(line: &[u8]) -> (Option<u64>, &[u8]) {
    let time = |stamp: &[u8]| {
        let text = str::from_utf8(stamp).ok().filter(|text| text.ends_with("Z "))?;
        u64::try_from(text.trim_end().parse::<Timestamp>().ok()?.as_millisecond()).ok()
    };
    match line.get(..LENGTH).and_then(time) {
        Some(time) => (Some(time), &line[LENGTH..]),
        None => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_gets_one_time_however_it_is_written() {
        let mut stamper = Stamper::default();
        let at = |ms| Timestamp::from_millisecond(ms).unwrap();
        let own = "2001-01-01T00:00:00.000Z its own\n";
        let parts = [("one\n\ntw", 1_000), ("o\n", 2_000), (own, 3_001)];
        let file = parts.map(|(text, ms)| stamper.stamp(text.as_bytes(), at(ms))).concat();
        let lines: Vec<_> = file.split_inclusive(|byte| *byte == b'\n').map(take_off).collect();
        let expected = [(1_000, "one\n"), (1_000, "\n"), (1_000, "two\n"), (3_001, own)];
        assert_eq!(lines, expected.map(|(ms, text)| (Some(ms), text.as_bytes())));
        let old = b"a line of an older keeper, which has no time";
        assert_eq!(take_off(old), (None, &old[..]));
    }
}
