//! Windows, dates and times as people write them, and in the same words again.

use std::fmt;
use std::str::FromStr;

use super::{DAY, Days, Local, TimeZone, Window};
use crate::time::UnixSeconds;

/// Longest text of one window, in bytes.
const WINDOW_TEXT_MAX: usize = 256;
const WEEK: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const MONDAY_TO_FRIDAY: u8 = 0x1f;
const FIRST_YEAR: u32 = 1970;
const LAST_YEAR: u32 = 9999;
/// Smaller numbers are dates without dashes, not seconds since 1970.
const UNIX_SECONDS_MIN: u64 = 1_000_000_000;
const DASHES: [char; 5] = ['-', '‐', '–', '—', '−'];

/// Why a text is no window, day or moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTime {
    #[error("a window has at most {WINDOW_TEXT_MAX} bytes: write a list of windows")]
    WindowTooLong,
    #[error("{text:?} is no window: {why}")]
    Window { text: String, why: BadWindow },
    #[error("{0:?} has several ranges of hours: write one")]
    SeveralRanges(String),
    #[error("{0:?} ends before it begins: write the earlier day first")]
    DaysReversed(String),
    #[error(
        "{0:?} is no day or range of days: write year, month and day, like \"2027-05-01\" or \"2027-12-20..2028-01-03\""
    )]
    Days(String),
    #[error("{0:?} is no date and time: write it like \"2027-01-04 09:00 Europe/Paris\"")]
    Moment(String),
    #[error("the clocks of {0} skip that time: write a later one")]
    Skipped(String),
}

/// Why the days and hours of a window cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadWindow {
    #[error("its hours must be a range from 00:00 to 24:00, like 09:00-16:00")]
    NoRange,
    #[error("its hours can be read in two ways: write them from 00:00 to 24:00, like 09:00-17:00")]
    AmbiguousHours,
    #[error("it cannot begin at 24:00: write 00:00 of the next day")]
    BeginsAtEndOfDay,
    #[error("it ends when it begins, so it never opens: for whole days write 00:00-24:00")]
    NeverOpens,
    #[error("{0:?} is no day: write days like Mon-Fri, Sat,Sun or daily, and a time zone only at the end")]
    UnknownDay(String),
    #[error("{0:?} is neither days nor hours")]
    Unreadable(String),
    #[error("it has days, hours, and days again: write a list of windows")]
    DaysTwice,
    #[error("it has neither days nor hours")]
    Empty,
}

/// Splits off the longest beginning whose letters all pass.
fn split_while(text: &str, passes: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter| !passes(letter)).unwrap_or(text.len()))
}

fn split_digits(text: &str) -> (&str, &str) {
    split_while(text, |letter| letter.is_ascii_digit())
}

/// What follows `-`, `..` or `to`.
fn after_range_sign(text: &str) -> Option<&str> {
    let text = text.trim_start();
    let (word, after_word) = split_while(text, char::is_alphabetic);
    let is_word = ["to", "until", "through"].iter().any(|sign| word.eq_ignore_ascii_case(sign));
    let rest =
        text.strip_prefix(DASHES).or_else(|| text.strip_prefix("..")).or(is_word.then_some(after_word));
    rest.map(str::trim_start)
}

/// A time of day.
#[derive(Clone, Copy)]
struct Clock {
    /// Up to [`DAY`].
    second: u32,
    has_am_or_pm: bool,
    /// Such as `5` or `5:30`, which people also write for the afternoon.
    is_short: bool,
}

/// Splits off `9`, `09:00`, `0900`, `9.30`, `09:00:30` or `9:30 pm`.
fn split_clock(text: &str) -> Option<(Clock, &str)> {
    let (digits, mut rest) = split_digits(text);
    let mut parts = match digits.len() {
        1 | 2 => vec![digits],
        4 => vec![&digits[..2], &digits[2..]],
        _ => return None,
    };
    while let Some((part, after)) = rest.strip_prefix([':', '.']).map(split_digits)
        && !part.is_empty()
        && parts.len() < 3
    {
        parts.push(Some(part).filter(|part| part.len() == 2)?);
        rest = after;
    }
    let number = |index: usize| parts.get(index).and_then(|part| part.parse::<u32>().ok()).unwrap_or(0);
    let (word, after_word) = split_while(rest.trim_start(), char::is_alphabetic);
    let half = [("am", 0), ("pm", 12)].into_iter().find(|(name, _)| word.eq_ignore_ascii_case(name));
    let hour = match half {
        Some((_, first)) => (1..=12).contains(&number(0)).then(|| number(0) % 12 + first)?,
        None => number(0),
    };
    let second = hour * 3600 + number(1) * 60 + number(2);
    let clock = Clock { second, has_am_or_pm: half.is_some(), is_short: digits.len() == 1 && half.is_none() };
    (number(1) < 60 && number(2) < 60 && second <= DAY)
        .then_some((clock, if half.is_some() { after_word } else { rest }))
}

/// Splits off `09:00-16:00`, as seconds after midnight.
fn split_hours(text: &str) -> Result<((u32, u32), &str), BadWindow> {
    let (from, rest) = split_clock(text).ok_or(BadWindow::NoRange)?;
    let (to, rest) = after_range_sign(rest).and_then(split_clock).ok_or(BadWindow::NoRange)?;
    let may_end_in_afternoon =
        to.is_short && (3600..from.second).contains(&to.second) && from.second < 13 * 3600;
    if from.has_am_or_pm != to.has_am_or_pm || may_end_in_afternoon {
        return Err(BadWindow::AmbiguousHours);
    }
    if from.second == DAY {
        return Err(BadWindow::BeginsAtEndOfDay);
    }
    if from.second == to.second {
        return Err(BadWindow::NeverOpens);
    }
    Ok(((from.second, to.second), rest))
}

/// From `Mo` to `Mondays`; Monday is 0.
fn read_weekday(word: &str) -> Result<usize, BadWindow> {
    let lower = word.to_lowercase();
    let is_it = |day: &&str| lower.len() >= 2 && format!("{}s", day.to_lowercase()).starts_with(&lower);
    WEEK.iter().position(is_it).ok_or_else(|| BadWindow::UnknownDay(word.to_owned()))
}

/// Splits off `Mon`, `Fri-Mon` or `daily`, as bits. Words that only fill a sentence stand for no day.
fn split_weekdays(text: &str) -> Result<(u8, &str), BadWindow> {
    let (word, rest) = split_while(text, char::is_alphabetic);
    let days = match word.to_lowercase().as_str() {
        "" => return Err(BadWindow::Unreadable(text.to_owned())),
        "and" | "every" | "from" | "on" => 0,
        "daily" | "day" | "everyday" => Window::EVERY_DAY,
        "weekday" | "weekdays" => MONDAY_TO_FRIDAY,
        "weekend" | "weekends" => Window::EVERY_DAY & !MONDAY_TO_FRIDAY,
        _ => {
            let first = read_weekday(word)?;
            let Some(rest) = after_range_sign(rest) else { return Ok((1 << first, rest)) };
            let (word, rest) = split_while(rest, char::is_alphabetic);
            let length = (read_weekday(word)? + 7 - first) % 7;
            return Ok(((first..=first + length).fold(0, |days, day| days | 1 << (day % 7)), rest));
        }
    };
    Ok((days, rest))
}

fn read_days_and_hours(mut text: &str) -> Result<Vec<Window>, BadWindow> {
    let mut days = 0;
    let mut hours = Vec::new();
    let mut has_days_first = false;
    loop {
        text = text.trim_start_matches(|letter: char| letter.is_whitespace() || ",&/:".contains(letter));
        if text.is_empty() {
            break;
        }
        if text.starts_with(|letter: char| letter.is_ascii_digit()) {
            let (range, rest) = split_hours(text)?;
            has_days_first |= days != 0;
            hours.push(range);
            text = rest;
        } else {
            let (more, rest) = split_weekdays(text)?;
            if has_days_first && more != 0 {
                return Err(BadWindow::DaysTwice);
            }
            days |= more;
            text = rest;
        }
    }
    if days == 0 && hours.is_empty() {
        return Err(BadWindow::Empty);
    }
    if hours.is_empty() {
        hours.push((0, DAY));
    }
    let days = if days == 0 { Window::EVERY_DAY } else { days };
    Ok(hours.into_iter().map(|(from_s, to_s)| Window { days, from_s, to_s, time_zone: None }).collect())
}

/// The text without brackets, if it has the shape of a time zone.
fn time_zone_name(text: &str) -> Option<&str> {
    let name = text.trim().trim_start_matches(['(', '[']).trim_end_matches([')', ']']);
    let is_plain = |letter: char| letter.is_alphanumeric() || "/_-+".contains(letter);
    let (first, more) = name.split_once(' ').unwrap_or((name, ""));
    let is_name = first.starts_with(char::is_alphabetic)
        && first.chars().all(is_plain)
        && more.chars().all(|letter| letter.is_alphabetic() || letter == ' ')
        && read_weekday(split_while(first, char::is_alphabetic).0).is_err();
    (is_name || read_fixed_zone(name).is_some()).then_some(name)
}

/// Reads `Mon-Fri 09:00-12:00, 14:00-16:00 Europe/Paris`: a window for each range of hours. Days, hours and the time
/// zone may each be left out. The time zone's name is not looked up.
pub fn read_windows(text: &str) -> Result<Vec<Window>, BadTime> {
    if text.len() > WINDOW_TEXT_MAX {
        return Err(BadTime::WindowTooLong);
    }
    let with_time_zone = |(space, _): (usize, &str)| {
        let time_zone = Some(time_zone_name(&text[space..])?.to_owned());
        let windows = read_days_and_hours(&text[..space]).ok()?;
        Some(windows.into_iter().map(|window| Window { time_zone: time_zone.clone(), ..window }).collect())
    };
    read_days_and_hours(text).or_else(|why| {
        let windows = text.rmatch_indices(char::is_whitespace).find_map(with_time_zone);
        windows.ok_or_else(|| BadTime::Window { text: text.to_owned(), why })
    })
}

impl FromStr for Window {
    type Err = BadTime;

    /// Like [`read_windows`], for one range of hours.
    fn from_str(text: &str) -> Result<Self, BadTime> {
        let one = <[Self; 1]>::try_from(read_windows(text.trim())?).map(|[window]| window);
        one.map_err(|_| BadTime::SeveralRanges(text.to_owned()))
    }
}

/// `UTC`, `Z`, `UTC+2`, `GMT-03:30` or `+0100`. East of Greenwich is plus.
pub fn read_fixed_zone(text: &str) -> Option<TimeZone> {
    let text = text.replace(char::is_whitespace, "").to_lowercase();
    let offset = match ["utc", "gmt", "z"].iter().find_map(|name| text.strip_prefix(name)) {
        Some("") => "+0",
        offset => offset.unwrap_or(&text),
    };
    let (sign, size) = match offset.strip_prefix('+') {
        Some(size) => ('+', size),
        None => ('-', offset.strip_prefix(DASHES)?),
    };
    let (clock, rest) = split_clock(size).filter(|_| !size.contains('.'))?;
    let seconds = i32::try_from(clock.second).ok().filter(|seconds| *seconds <= 14 * 3600)?;
    let name =
        if seconds == 0 { "UTC".to_owned() } else { format!("UTC{sign}{}", write_clock(clock.second)) };
    (rest.is_empty() && !clock.has_am_or_pm)
        .then(|| TimeZone { name, offsets: vec![(0, if sign == '+' { seconds } else { -seconds })] })
}

fn month_lengths(year: u32) -> [u32; 12] {
    let is_leap = year.is_multiple_of(4) && !year.is_multiple_of(100) || year.is_multiple_of(400);
    [31, 28 + u32::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31]
}

/// The months from 1970 on, each with its year, number and length.
fn months() -> impl Iterator<Item = (u32, u32, u32)> {
    let of_year = |year| (1..).zip(month_lengths(year)).map(move |(month, length)| (year, month, length));
    (FIRST_YEAR..=LAST_YEAR).flat_map(of_year)
}

/// Splits off `2027-01-04`, as days since 1970. The year must come first: 01/04/2027 is two different days.
fn split_date(text: &str) -> Option<(u32, &str)> {
    let (year, rest) = split_digits(text);
    let (month, rest) = split_digits(rest.strip_prefix(['-', '/', '.'])?);
    let (day, rest) = split_digits(rest.strip_prefix(['-', '/', '.'])?);
    let year: u32 = year.parse().ok()?;
    let month: u32 = month.parse().ok()?;
    let day: u32 = day.parse().ok()?;
    let length = *month_lengths(year).get(usize::try_from(month.checked_sub(1)?).ok()?)?;
    if !(FIRST_YEAR..=LAST_YEAR).contains(&year) || !(1..=length).contains(&day) {
        return None;
    }
    let before = months().take_while(|(in_year, number, _)| (*in_year, *number) < (year, month));
    Some((before.map(|(.., length)| length).sum::<u32>() + day - 1, rest))
}

/// Reads `2027-05-01`, or `2027-12-20..2028-01-03` with both ends included.
pub fn read_days(text: &str) -> Result<Days, BadTime> {
    let range = split_date(text.trim()).and_then(|(first, rest)| match rest {
        "" => Some((first, (first, ""))),
        rest => Some((first, split_date(after_range_sign(rest).or_else(|| rest.strip_prefix('/'))?)?)),
    });
    match range {
        Some((first, (last, ""))) if first <= last => Ok(Days { first, last }),
        Some((_, (_, ""))) => Err(BadTime::DaysReversed(text.to_owned())),
        _ => Err(BadTime::Days(text.to_owned())),
    }
}

/// A date and time on a wall clock.
#[derive(Debug)]
pub struct Start {
    /// As if the clock showed UTC.
    local: u64,
    /// As written.
    pub time_zone: Option<String>,
}

impl Start {
    /// Reads `2027-01-04`, `2027-01-04 09:00 Europe/Paris`, `2027-01-04T09:00:00Z`, or seconds since 1970.
    pub fn read(text: &str) -> Result<Self, BadTime> {
        if let Ok(local @ UNIX_SECONDS_MIN..=0xffff_ffff) = text.parse() {
            return Ok(Self { local, time_zone: Some("UTC".to_owned()) });
        }
        Self::read_date_and_time(text).ok_or_else(|| BadTime::Moment(text.to_owned()))
    }

    fn read_date_and_time(text: &str) -> Option<Self> {
        let (day, rest) = split_date(text)?;
        let time = rest.trim_prefix(['T', 't']).trim_start();
        let (second, rest) = split_clock(time).map_or((0, rest), |(clock, rest)| (clock.second, rest));
        // Fractions of a second do not matter.
        let rest = rest.strip_prefix('.').map_or(rest, |fraction| split_digits(fraction).1).trim();
        let time_zone = if rest.is_empty() { None } else { Some(time_zone_name(rest)?.to_owned()) };
        Some(Self { local: u64::from(day) * u64::from(DAY) + u64::from(second), time_zone })
    }

    /// The first moment at which the clocks of `zone` show it.
    pub fn in_zone(&self, zone: &TimeZone) -> Result<UnixSeconds, BadTime> {
        let moments = zone.offsets.iter().filter_map(|(_, offset)| {
            self.local.checked_add_signed(-i64::from(*offset)).filter(|at| zone.offset_at(*at) == *offset)
        });
        moments.min().ok_or_else(|| BadTime::Skipped(zone.name.clone()))
    }
}

fn write_clock(second: u32) -> String {
    let text = format!("{:02}:{:02}", second / 3600, second / 60 % 60);
    if second.is_multiple_of(60) { text } else { format!("{text}:{:02}", second % 60) }
}

fn write_date(mut day: u64) -> String {
    for (year, month, length) in months() {
        match day.checked_sub(length.into()) {
            Some(left) => day = left,
            None => return format!("{year}-{month:02}-{:02}", day + 1),
        }
    }
    format!("after {LAST_YEAR}")
}

/// `2027-01-04 09:00 Europe/Paris`; in UTC without a zone.
pub fn format_time(at: UnixSeconds, zone: Option<&TimeZone>) -> String {
    let Local { day, second } = Local::of(at, zone);
    format!("{} {} {}", write_date(day), write_clock(second), zone.map_or("UTC", |zone| &zone.name))
}

impl fmt::Display for Days {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&write_date(self.first.into()))?;
        if self.last == self.first { Ok(()) } else { write!(out, "..{}", write_date(self.last.into())) }
    }
}

impl fmt::Display for Window {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let days: Vec<usize> = (0..7).filter(|day| self.days >> day & 1 == 1).collect();
        let name = |day: usize| &WEEK[day][..3];
        let runs = days.chunk_by(|one, next| one + 1 == *next).map(|run| match *run {
            [_, _, _, _, _, _, _] => "daily".to_owned(),
            [first, .., last] => format!("{}-{}", name(first), name(last)),
            _ => name(run[0]).to_owned(),
        });
        let days = runs.collect::<Vec<_>>().join(",");
        write!(out, "{days} {}-{}", write_clock(self.from_s), write_clock(self.to_s))?;
        self.time_zone.as_ref().map_or(Ok(()), |name| write!(out, " {name}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn windows_are_read_as_people_write_them() {
        for (text, expected) in [
            ("Mon-Fri 09:00-16:00 Europe/Paris", "Mon-Fri 09:00-16:00 Europe/Paris"),
            ("monday TO friday, 9am – 4:30 PM (utc)", "Mon-Fri 09:00-16:30 utc"),
            ("weekdays 9-17 America/New York", "Mon-Fri 09:00-17:00 America/New York"),
            ("Mon, Wed and Thurs 0900-1200 -05:00", "Mon,Wed-Thu 09:00-12:00 -05:00"),
            ("Fri-Mon 22:00 -06:00", "Mon,Fri-Sun 22:00-06:00"),
            ("22-6 UTC + 2", "daily 22:00-06:00 UTC + 2"),
            ("every day 10:00:15-24:00", "daily 10:00:15-24:00"),
            ("12am-12pm Sundays", "Sun 00:00-12:00"),
            ("weekends Asia/Tokyo", "Sat-Sun 00:00-24:00 Asia/Tokyo"),
            ("Tu 09:00-12:00, 14.00-16.00 Z", "Tue 09:00-12:00 Z; Tue 14:00-16:00 Z"),
        ] {
            let windows: Vec<String> =
                read_windows(text).expect(text).iter().map(Window::to_string).collect();
            assert_eq!(windows.join("; "), expected);
        }
    }

    #[test]
    fn doubtful_windows_are_refused() {
        for (text, expected) in [
            ("Mon-Fry 09:00-16:00 UTC", "\"Fry\" is no day"),
            ("Mon, Wde 09:00-16:00 UTC", "\"Wde\" is no day"),
            ("Mon 09:00-25:00 UTC", "from 00:00 to 24:00"),
            ("Mon 09:60-12:00", "from 00:00 to 24:00"),
            ("Mon 09:00 UTC", "must be a range"),
            ("Mon 09:00-09:00 UTC", "never opens"),
            ("Mon 9-5 UTC", "two ways"),
            ("Mon 1-5pm UTC", "two ways"),
            ("Mon 09:00-12:00, Sat 10:00-11:00 UTC", "a list of windows"),
            ("Mon 09:00-12:00 Sat", "a list of windows"),
            ("every", "neither"),
        ] {
            let why = read_windows(text).expect_err(text).to_string();
            assert!(why.contains(expected), "{text:?} gave {why:?}");
        }
    }

    #[test]
    fn fixed_offsets_count_east_as_plus() {
        let read = |text| read_fixed_zone(text).map(|zone| (zone.offset_at(0), zone.name));
        assert_eq!(read("z"), Some((0, "UTC".to_owned())));
        assert_eq!(read("GMT+2"), Some((7200, "UTC+02:00".to_owned())));
        assert_eq!(read("-0330"), Some((-12_600, "UTC-03:30".to_owned())));
        for text in ["", "UTC+15", "UTC+5.50", "Zulu", "Etc/GMT+2", "2"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn dates_are_days_since_1970() {
        assert_eq!(read_days("2024-02-29"), Ok(Days { first: 19_782, last: 19_782 }));
        for sign in ["..", " to ", " - ", "–", "/"] {
            let days = read_days(&format!("2026-12-24{sign}2027/1/2"));
            assert_eq!(days, Ok(Days { first: 20_811, last: 20_820 }), "{sign}");
        }
        for text in ["2027-02-29", "01/04/2027", "2027-13-01", "2027-01-02..2027-01-01", "2027-01-02 09:00"] {
            assert!(read_days(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_start_follows_the_clocks_of_its_zone() {
        let offsets = vec![(0, 3600), (1_806_195_600, 7200), (1_824_944_400, 3600)];
        let paris = TimeZone { name: "Europe/Paris".to_owned(), offsets };
        let utc = |text| Start::read(text)?.in_zone(&paris).map(|at| format_time(at, None));
        assert_eq!(utc("2027-01-04").as_deref(), Ok("2027-01-03 23:00 UTC"));
        assert_eq!(utc("2027-07-01T09:00:05.25").as_deref(), Ok("2027-07-01 07:00:05 UTC"));
        assert_eq!(utc("2027-10-31 02:30").as_deref(), Ok("2027-10-31 00:30 UTC"), "the first of two");
        assert_eq!(utc("2027-03-28 02:30"), Err(BadTime::Skipped(paris.name.clone())));
        assert!(utc("20270104").is_err() && utc("2027-01-04 25:00").is_err());
    }

    proptest! {
        #[test]
        fn what_is_shown_reads_back(days in 1..=127_u8, from_s in 0..DAY, to_s in 0..=DAY, first in 0..99_999_u32) {
            prop_assume!(from_s != to_s);
            let window = Window { days, from_s, to_s, time_zone: Some("America/Port-au-Prince".to_owned()) };
            prop_assert_eq!(read_windows(&window.to_string()), Ok(vec![window]));
            let days = Days { first, last: first + from_s % 2 };
            prop_assert_eq!(read_days(&days.to_string()), Ok(days));
        }

        #[test]
        fn no_text_panics(text in "([0-9]{1,5}|[-–:./, +TZé]|Mon|pm|to|UTC){0,12}") {
            let _ = (read_windows(&text), read_days(&text), Start::read(&text), read_fixed_zone(&text));
        }
    }
}
