//! The `[transfer]` section: bandwidth caps, their weekly schedule, and yielding to other traffic.

use std::ops::Range;

use groundswell_api::network::Caps;
use groundswell_protocol::trust::schedule::Window;
use groundswell_units::parse;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Deserialize;

use crate::values::ValueError;
use crate::window::{LocalWindow, WindowError};

const ENTRIES_MAX: usize = 64;
const DAY: u32 = 86_400;
const WEEK: u32 = 7 * DAY;
/// The lowest cap, in bytes a second. Below this a piece takes over a minute, and peers give up.
const RATE_MIN: u64 = 2_000;

/// The caps, at every moment of the week.
#[derive(Clone, Debug, Default)]
pub struct TransferConfig {
    default_caps: Caps,
    /// Other caps for some seconds since Monday 00:00 on the clocks of `zone`.
    schedule: Vec<(Range<u32>, Caps)>,
    zone: Option<TimeZone>,
    yields: Option<YieldConfig>,
    metered: Option<bool>,
}

/// Gives priority to other programs' traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YieldConfig {
    /// The interface to monitor; `None` for that of the default route.
    pub interface: Option<String>,
}

/// `[transfer]` before validation.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct TransferFile {
    /// The cap on what the agent sends to all peers together. Default: no cap.
    upload: Option<Rate>,
    /// The cap on what the agent receives. Default: no cap.
    download: Option<Rate>,
    /// The cap on what the agent sends to each peer. Default: no cap.
    link_upload: Option<Rate>,
    /// The agent uses only the upload bandwidth that other programs leave free. It needs Linux. Default: `false`.
    yield_to_others: bool,
    /// Marks the connection as metered, so the agent never uses extra traffic to save time. Default: on a device, what
    /// NetworkManager reports; otherwise `false`.
    metered: Option<bool>,
    /// The network interface that `yield_to_others` watches. Default: that of the default route.
    interface: Option<String>,
    /// The time zone of windows in `schedule` that name none. Default: `"local"`, the machine's own.
    clock: ScheduleClock,
    /// Other caps for certain hours of the week.
    schedule: Vec<ScheduleEntry>,
}

/// The time zone of windows that name none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ScheduleClock {
    /// The machine's own zone.
    #[default]
    Local,
    Utc,
}

/// Overrides the caps during a window.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ScheduleEntry {
    /// When these caps apply, such as `"Mon-Fri 08:00-18:00"`.
    window: Option<String>,
    /// With `from` and `to`, the older form of `window`: days such as `["mon", "tue"]`. Default: every day.
    #[serde(default)]
    days: Vec<String>,
    /// In the older form, when the window opens, such as `"08:00"`.
    from: Option<String>,
    /// In the older form, when the window closes, such as `"18:00"`.
    to: Option<String>,
    /// Replaces `upload` of `[transfer]` during the window.
    upload: Option<Rate>,
    /// Replaces `download` of `[transfer]` during the window.
    download: Option<Rate>,
    /// Replaces `link_upload` of `[transfer]` during the window.
    link_upload: Option<Rate>,
}

/// Bytes per second; none for `unlimited`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
struct Rate(Option<u64>);

#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error(
        "transfer.interface = \"{0}\" says where to look for others' traffic, but nothing yields to it: set \
         yield_to_others = true, or leave it out"
    )]
    NeedlessInterface(String),
    #[error("transfer.schedule has {0} windows; the limit is {ENTRIES_MAX}")]
    TooManyWindows(usize),
    #[error(
        "transfer.schedule: give each entry a window like \"Mon-Fri 08:00-18:00\", and no `from`, `to` or `days` beside it"
    )]
    NoWindow,
    #[error("transfer.schedule: {0}")]
    Window(#[from] WindowError),
    #[error("transfer.schedule: the window {0} sets nothing: give it upload, download or link_upload")]
    NoCaps(String),
    #[error(
        "transfer.schedule: the window {0} is in another time zone than those before it: name the same in all"
    )]
    OtherZone(Window),
    #[error("transfer.schedule: the windows {0} and {1} overlap: let one end where the other begins")]
    Overlap(Window, Window),
    #[error("the machine's time zone is not known ({0}): set transfer.clock = \"utc\"")]
    UnknownZone(jiff::Error),
}

impl TransferConfig {
    /// Caps without a schedule.
    pub fn always(caps: Caps) -> Self {
        Self { default_caps: caps, ..Self::default() }
    }

    /// Returns how the agent yields to other programs' traffic, or `None` unless `yield_to_others` is set.
    pub fn yields(&self) -> Option<&YieldConfig> {
        self.yields.as_ref()
    }

    /// Whether traffic is billed, so extra bytes are never spent to save time.
    pub fn is_metered(&self) -> bool {
        self.metered == Some(true)
    }

    /// Sets whether the line is metered, unless the file says so itself.
    #[must_use]
    pub fn or_metered(self, is_metered: bool) -> Self {
        Self { metered: self.metered.or(Some(is_metered)), ..self }
    }

    pub(super) fn check(file: &TransferFile) -> Result<Self, TransferError> {
        if !file.yield_to_others
            && let Some(interface) = &file.interface
        {
            return Err(TransferError::NeedlessInterface(interface.clone()));
        }

        let mut config = Self::check_caps(file)?;
        config.metered = file.metered;
        if file.yield_to_others {
            config.yields = Some(YieldConfig { interface: file.interface.clone() });
        }
        Ok(config)
    }

    /// Reads the caps and their schedule. Its windows must share one time zone, and must not overlap.
    fn check_caps(file: &TransferFile) -> Result<Self, TransferError> {
        let usual = Caps {
            upload_bytes_per_second: file.upload.and_then(|rate| rate.0),
            download_bytes_per_second: file.download.and_then(|rate| rate.0),
            link_upload_bytes_per_second: file.link_upload.and_then(|rate| rate.0),
        };
        if file.schedule.len() > ENTRIES_MAX {
            return Err(TransferError::TooManyWindows(file.schedule.len()));
        }

        let mut config = Self::always(usual);
        let mut taken: Vec<(Range<u32>, Window)> = Vec::new();
        for entry in &file.schedule {
            for LocalWindow { window, time_zone } in entry.windows()? {
                let zone = time_zone.map_or_else(|| file.clock.time_zone(), Ok)?;
                let first_zone = config.zone.get_or_insert_with(|| zone.clone());
                if *first_zone != zone {
                    return Err(TransferError::OtherZone(window));
                }
                for seconds in seconds_of_week(&window) {
                    let overlaps =
                        |other: &Range<u32>| other.start < seconds.end && seconds.start < other.end;
                    if let Some((_, other)) = taken.iter().find(|(other, _)| overlaps(other)) {
                        return Err(TransferError::Overlap(other.clone(), window.clone()));
                    }
                    taken.push((seconds.clone(), window.clone()));
                    config.schedule.push((seconds, entry.over(usual)));
                }
            }
        }
        Ok(config)
    }

    /// The caps at a moment, in milliseconds since 1970-01-01 UTC.
    pub fn caps_at(&self, unix_ms: u64) -> Caps {
        self.scheduled_at(unix_ms).unwrap_or(self.default_caps)
    }

    fn scheduled_at(&self, unix_ms: u64) -> Option<Caps> {
        let moment = Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?;
        let local = self.zone.as_ref()?.to_datetime(moment);
        let [day, hour, minute, second] =
            [local.weekday().to_monday_zero_offset(), local.hour(), local.minute(), local.second()]
                .map(|number| u32::from(number.unsigned_abs()));
        let second_of_week = day * DAY + hour * 3_600 + minute * 60 + second;
        self.schedule.iter().find(|(seconds, _)| seconds.contains(&second_of_week)).map(|(_, caps)| *caps)
    }
}

impl ScheduleClock {
    fn time_zone(self) -> Result<TimeZone, TransferError> {
        match self {
            Self::Utc => Ok(TimeZone::UTC),
            Self::Local => TimeZone::try_system().map_err(TransferError::UnknownZone),
        }
    }
}

impl ScheduleEntry {
    /// Reads the entry's windows, from `window` or from the older keys.
    fn windows(&self) -> Result<Vec<LocalWindow>, TransferError> {
        let written = match (&self.window, &self.from, &self.to) {
            (Some(window), None, None) if self.days.is_empty() => window.clone(),
            (None, Some(from), Some(to)) => format!("{} {from}-{to}", self.days.join(",")),
            _ => return Err(TransferError::NoWindow),
        };
        let written = written.trim();
        if self.upload.is_none() && self.download.is_none() && self.link_upload.is_none() {
            return Err(TransferError::NoCaps(written.to_owned()));
        }
        Ok(LocalWindow::read(written)?)
    }

    /// Returns the `usual` caps, with those replaced that this entry sets.
    fn over(&self, usual: Caps) -> Caps {
        let over = |rate: Option<Rate>, usual: Option<u64>| rate.map_or(usual, |rate| rate.0);
        Caps {
            upload_bytes_per_second: over(self.upload, usual.upload_bytes_per_second),
            download_bytes_per_second: over(self.download, usual.download_bytes_per_second),
            link_upload_bytes_per_second: over(self.link_upload, usual.link_upload_bytes_per_second),
        }
    }
}

/// When a window is open, in seconds since Monday 00:00. A Sunday night ends at the beginning of the week.
fn seconds_of_week(window: &Window) -> impl Iterator<Item = Range<u32>> {
    let Window { days, from_s, to_s, .. } = *window;
    let to_s = if to_s > from_s { to_s } else { to_s + DAY };
    (0..7)
        .filter(move |day| days >> day & 1 == 1)
        .map(move |day| (day * DAY + from_s, day * DAY + to_s))
        .flat_map(|(start, end)| [start..end.min(WEEK), 0..end.saturating_sub(WEEK)])
        .filter(|seconds| !seconds.is_empty())
}

impl TryFrom<String> for Rate {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        match parse::rate(&text) {
            Some(rate @ RATE_MIN..) => Ok(Self(Some(rate))),
            Some(_) => Err(ValueError::LowRate(text)),
            None if text.trim().eq_ignore_ascii_case("unlimited") => Ok(Self(None)),
            None => Err(ValueError::Rate(text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<TransferConfig, Box<dyn std::error::Error>> {
        let file: TransferFile = toml::from_str(text).map_err(|error| error.message().to_owned())?;
        Ok(TransferConfig::check(&file)?)
    }

    /// A moment of the week that began on Monday, 1 January 2024, in UTC.
    fn at(day: u64, hour: u64, minute: u64) -> u64 {
        1_704_067_200_000 + ((day * 24 + hour) * 60 + minute) * 60_000
    }

    #[test]
    fn from_to_and_days_mean_what_a_window_does() {
        let schedule = |when: &str| {
            read(&format!("clock = 'utc'\nschedule = [{{ {when}, upload = '1 MB/s' }}]"))
                .expect(when)
                .schedule
        };
        for (fields, window, hours) in [
            ("from = '00:00', to = '24:00', days = ['tue', 'tue']", "Tue", &[(24, 48)][..]),
            ("from = '08:00', to = '18:00', days = ['wed', 'mon']", "Mon,Wed 8-18", &[(8, 18), (56, 66)]),
            ("from = '09:00', to = '05:00', days = ['mon']", "Mon 9am-5am", &[(9, 29)]),
            ("from = '22:00', to = '00:00', days = ['sun']", "Sun 22:00-24:00", &[(166, 168)]),
            ("from = '22:00', to = '06:00', days = ['sun']", "Sun 22:00-06:00 UTC", &[(166, 168), (0, 6)]),
        ] {
            let open: Vec<_> =
                schedule(fields).iter().map(|(open, _)| (open.start / 3_600, open.end / 3_600)).collect();
            assert_eq!(open, hours, "{fields}");
            assert_eq!(schedule(fields), schedule(&format!("window = '{window}'")));
        }
        assert_eq!(schedule("from = '01:00', to = '02:00', days = []"), schedule("window = 'daily 1-2'"));
    }

    #[test]
    fn window_includes_its_start_and_excludes_its_end() {
        let config = read(
            "upload = '2 MB/s'\nlink_upload = '1 MB/s'\nclock = 'utc'\n\
             schedule = [{ from = '08:00', to = '18:00', days = ['mon', 'fri'], upload = '256 kB/s' },\n\
             { from = '22:00', to = '06:30', upload = 'unlimited', download = '5 MB/s' }]",
        )
        .expect("valid");
        let upload = |moment| config.caps_at(moment).upload_bytes_per_second;
        for (moment, rate) in [
            (at(0, 7, 59), Some(2_000_000)),
            (at(0, 8, 0), Some(256_000)),
            (at(0, 17, 59), Some(256_000)),
            (at(0, 18, 0), Some(2_000_000)),
            (at(1, 12, 0), Some(2_000_000)),
            (at(4, 12, 0), Some(256_000)),
            (at(4, 23, 0), None),
            (at(5, 6, 29), None),
            (at(5, 6, 30), Some(2_000_000)),
            (at(6, 23, 59), None),
            (at(7, 0, 0), None),
        ] {
            assert_eq!(upload(moment), rate);
        }
        let night = config.caps_at(at(0, 1, 0));
        assert_eq!(night.download_bytes_per_second, Some(5_000_000));
        assert_eq!(night.link_upload_bytes_per_second, Some(1_000_000), "what a window does not name stays");
        assert_eq!(config.caps_at(at(0, 12, 0)).download_bytes_per_second, None);
    }

    #[test]
    fn yielding_is_enabled_only_when_configured() {
        let yields = |text| read(text).expect("valid").yields().cloned();
        assert_eq!(yields("upload = '1 MB/s'"), None);
        assert_eq!(yields("yield_to_others = true"), Some(YieldConfig { interface: None }));
        let named = "yield_to_others = true\ninterface = 'wwan0'\nclock = 'utc'\n\
                     schedule = [{ from = '00:00', to = '24:00', upload = '3 MB/s' }]";
        assert_eq!(yields(named), Some(YieldConfig { interface: Some("wwan0".to_owned()) }));
    }

    #[test]
    fn invalid_settings_are_rejected_with_a_reason() {
        for (text, expected) in [
            ("upload = '2 MBps'", "`2 MBps` is not a rate: write it like `2 MB/s`"),
            ("upload = '0 MB/s'", "is too low"),
            ("schedule = [{ from = '08:00', to = '24:01', upload = '1 MB/s' }]", "from 00:00 to 24:00"),
            ("schedule = [{ from = '08:00', to = '08:00', upload = '1 MB/s' }]", "never opens"),
            ("schedule = [{ from = '24:00', to = '08:00', upload = '1 MB/s' }]", "cannot begin at 24:00"),
            ("schedule = [{ from = '08:00', to = '18:00' }]", "08:00-18:00 sets nothing"),
            ("schedule = [{ from = '08:00', upload = '1 MB/s' }]", "give each entry a window"),
            ("schedule = [{ window = '8-18', days = ['mon'], upload = '1 MB/s' }]", "beside it"),
            (
                "schedule = [{ window = 'Mon UTC', upload = '1 MB/s' }, { window = 'Wed UTC+1', upload = '1 MB/s' }]",
                "in another time zone",
            ),
            (
                "schedule = [{ from = '08:00', to = '18:00', upload = '1 MB/s' },\n\
                 { from = '17:30', to = '19:00', upload = '1 MB/s' }]",
                "the windows daily 08:00-18:00 and daily 17:30-19:00 overlap",
            ),
            (
                "schedule = [{ from = '22:00', to = '06:00', upload = '1 MB/s' },\n\
                 { from = '05:00', to = '07:00', days = ['mon'], upload = '1 MB/s' }]",
                "Mon 05:00-07:00 overlap",
            ),
            ("schedule = [{ from = '08:00', to = '18:00', day = 'mon' }]", "unknown field `day`"),
            ("clock = 'berlin'", "unknown variant `berlin`"),
            ("interface = 'eth0'", "nothing yields to it: set yield_to_others = true"),
        ] {
            let error = read(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn schedule_follows_its_time_zone() {
        let summer = "schedule = [{ from = '00:00', to = '24:00', upload = '3 MB/s' }]";
        let config = read(summer).expect("a zone is known, or UTC is");
        assert_eq!(config.caps_at(at(3, 23, 59)).upload_bytes_per_second, Some(3_000_000));
        let config = read("schedule = [{ window = '08:00-09:00 UTC+2', upload = '3 MB/s' }]").expect("valid");
        assert_eq!(config.caps_at(at(0, 6, 30)).upload_bytes_per_second, Some(3_000_000));
        assert_eq!(config.caps_at(at(0, 8, 30)).upload_bytes_per_second, None);
    }
}
