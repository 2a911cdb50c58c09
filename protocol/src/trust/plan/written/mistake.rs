//! What can be wrong in a written plan, and where.

use super::write_time;
use crate::bounds::{CHECK_BYTES_MAX, TIME_ZONES_MAX, WINDOWS_MAX, ZONE_TIMES_MAX};
use crate::trust::lane::Lane;
use crate::trust::plan::Rung;
use crate::trust::plan::preset::UnknownPreset;
use crate::trust::schedule::BadTimeZone;
use crate::trust::schedule::written::BadTime;

pub(super) const SIZE_EXAMPLE: &str = "a number of machines like \"4\", or a share like \"25%\"";
pub(super) const ZONE_EXAMPLE: &str = "\"Europe/Paris\" or \"UTC\"";

/// What is wrong in a plan, and where.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}`: {why}", path.join("."))]
pub struct Mistake {
    /// A field, then the keys below it.
    pub path: Vec<String>,
    /// Which of the field's entries, if it is a list.
    pub entry: Option<usize>,
    pub why: BadField,
}

/// Places an error at a field.
pub(super) fn at<'a>(path: &'a [&'a str]) -> impl Fn(BadField) -> Mistake + 'a {
    |why| Mistake { path: path.iter().map(|key| (*key).to_owned()).collect(), entry: None, why }
}

/// Why the value of a field cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadField {
    #[error("write one value, like {0}")]
    NotOneValue(&'static str),
    #[error("write a table, like {0}")]
    NotATable(&'static str),
    #[error("it has {count} entries, and {most} is the maximum")]
    TooManyEntries { count: usize, most: usize },
    #[error("it sets the same as `{0}`: keep one of the two")]
    WrittenTwice(String),
    #[error("trial and bake take {} together, and 30 days is the maximum", write_time(*wave_s))]
    WaveTooLong { wave_s: u32 },
    #[error("it is shorter than trial and bake together ({}), so every wave would expire: leave it out, and it grows to fit", write_time(*wave_s))]
    HoldTooShort { wave_s: u32 },
    #[error("{text:?} is out of range: write from {least} s to 30 days")]
    TimeOutOfRange { text: String, least: u32 },
    #[error("{0} needs a unit: write \"{0} s\" or \"{0} min\"")]
    TimeWithoutUnit(String),
    #[error("{0:?} is no time: write it like \"30 s\", \"5 min\" or \"1h30m\"")]
    Time(String),
    #[error("write {SIZE_EXAMPLE}")]
    SerialisedSize,
    #[error("{0:?} is no machine at all: write 1 or more")]
    NoMachine(String),
    #[error("{0:?} is no share from 0.1% to 100% in steps of 0.1%")]
    Share(String),
    #[error("{0:?} is no size: write {SIZE_EXAMPLE}")]
    Size(String),
    #[error(
        "{0} is not larger than a wave before it: each includes the earlier ones, like [\"25%\", \"50%\", \"100%\"]"
    )]
    WaveNotLarger(Rung),
    #[error("it is empty: for all machines at once write [\"100%\"]")]
    NoWaves,
    #[error("write a whole number")]
    WholeNumber,
    #[error("it has only `requests` and `after`")]
    EnoughKey,
    #[error("it has only `trial` and `bake`")]
    LaterKey,
    #[error("with `traffic` or a rule with `compare`, every machine needs the whole trial: take it out")]
    LaterWithWholeTrials,
    #[error("it has only `for` and `rolls_back`")]
    WatchKey,
    #[error("write a time of at most a day, like \"6 h\", or \"0 s\" for no watch")]
    WatchTime,
    #[error("it has only `check`, `check_timeout` and `approve`")]
    CanaryKey,
    #[error("{text:?} is no lane: write one of {}", Lane::ALL.map(Lane::as_str).join(", "))]
    Lane { text: String },
    #[error("a plan may name {TIME_ZONES_MAX} time zones, and {0} is one more")]
    TooManyTimeZones(String),
    #[error(
        "{0:?} has no time zone: add one after its hours, or write time_zone = {ZONE_EXAMPLE} at the top of the plan"
    )]
    WindowWithoutZone(String),
    #[error(
        "{0:?} has no time zone: add one at its end, or write time_zone = {ZONE_EXAMPLE} at the top of the plan"
    )]
    StartWithoutZone(String),
    #[error("it has no time zone: write time_zone = {ZONE_EXAMPLE} at the top of the plan")]
    DaysWithoutZone,
    #[error("it is empty: for none, take the line out or write []")]
    Blank,
    #[error("it has more than {WINDOWS_MAX} ranges of hours")]
    TooManyWindows,
    #[error("it is the time between two rings: list at least two in `rings`, or write `bake` instead")]
    SoakWithoutRings,
    #[error("it has {0} zones, and {ZONE_TIMES_MAX} is the maximum")]
    TooManyZones(usize),
    #[error("{0:?} is no name of a ring or zone: those are 1 to 64 bytes without spaces")]
    Label(String),
    #[error("write names, like [\"staging\", \"production\"], and a ring's settings under [ring.staging]")]
    RingNames,
    #[error("it lists {0:?} twice: a release passes each ring once")]
    RingTwice(String),
    #[error("the plan has no rings: list them in order, like rings = [\"staging\", \"production\"]")]
    NoRings,
    #[error("{name:?} is not in `rings`: add it there, or write one of {}", names.join(", "))]
    UnknownRing { name: String, names: Vec<String> },
    #[error("a ring has only `soak`, `check`, `check_timeout`, `approve` and `window`")]
    RingKey,
    #[error(
        "a {key} decides when the next ring opens, and {name} is the last: move it to the ring before, or take it out"
    )]
    GateOfLastRing { key: String, name: String },
    #[error("it has no check: add one, like check = [\"./bin/smoke\"]")]
    TimeoutWithoutCheck,
    #[error(
        "a ring's window can only be \"always\": days and hours stand above the first heading in brackets"
    )]
    RingWindow,
    #[error("write true or false")]
    Flag,
    #[error("write true or false; a list of rings stands above the first heading in brackets")]
    Approval,
    #[error("write a program and its arguments, like [\"./bin/smoke\", \"--quick\"]")]
    Check,
    #[error("no shell runs it, so write its words as a list: {0:?}")]
    CheckAsLine(Vec<String>),
    #[error("it is longer than {CHECK_BYTES_MAX} bytes: put it in a script of the release")]
    CheckTooLong,
    #[error("the budgets are `zone` (for each zone) and `fleet`")]
    BudgetKey,
    #[error(transparent)]
    Preset(#[from] UnknownPreset),
    #[error(transparent)]
    Schedule(#[from] BadTime),
    #[error(transparent)]
    TimeZone(#[from] BadTimeZone),
}
