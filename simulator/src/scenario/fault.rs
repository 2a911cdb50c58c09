//! Fault definitions: the kind of fault, the affected machines and the duration.
//!
//! In a file a fault is written like any other action: `at = "5s"`, `clog = { who = "zone 1", lasts = "20s" }`.
//! `world::faults` applies faults, and [`super::families`] generates random ones.

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::links::{Bursts, Impairment};
use super::load::{Share, TOO_MUCH};
use super::notation::{Micros, Milliseconds, Permille, Selector, Written, is_zero};

/// A fault that ends after `lasts` milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    /// Frames between two groups of machines are lost; with `one-way`, only those from the first to the
    /// second. Without `to` the second group is everybody else.
    Cut {
        from: Whom,
        /// Empty means all other machines.
        #[serde(default, skip_serializing_if = "Whom::is_empty")]
        to: Whom,
        /// Whether frames from `to` still reach `from`.
        #[serde(default, skip_serializing_if = "is_false")]
        one_way: bool,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Frames between two groups are held back, and all arrive when the fault ends.
    Clog {
        who: Whom,
        /// Empty means all machines.
        #[serde(default, skip_serializing_if = "Whom::is_empty")]
        to: Whom,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Degrades the links from and to the machines.
    Weather {
        who: Whom,
        /// Lost frames, per mille.
        #[serde(default, with = "Written::<Permille>", skip_serializing_if = "is_zero")]
        loss: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        bursts: Option<Bursts>,
        /// Duplicated frames, per mille.
        #[serde(default, with = "Written::<Permille>", skip_serializing_if = "is_zero")]
        duplicates: u32,
        /// Reordered frames, per mille.
        #[serde(default, with = "Written::<Permille>", skip_serializing_if = "is_zero")]
        reordered: u32,
        /// Frames with a flipped bit, per mille.
        #[serde(default, with = "Written::<Permille>", skip_serializing_if = "is_zero")]
        damage: u32,
        /// Added latency in microseconds.
        #[serde(default, with = "Written::<Micros>", skip_serializing_if = "is_nothing")]
        delay: u64,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Disks misbehave.
    BadDisk {
        who: Whom,
        how: DiskFault,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Clocks misbehave. Afterwards the wall clock is corrected and drift stops, but a monotonic clock that got ahead
    /// stays ahead.
    BadClock {
        who: Whom,
        how: ClockFault,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Machines pause, then process everything that arrived in the meantime.
    Freeze {
        who: Whom,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Machines lose power and their disks. They restart with their keys and their initial state.
    Wipe {
        who: Whom,
        /// Milliseconds without power.
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// A random machine loses power for a while, repeatedly.
    Churn {
        who: Whom,
        /// Milliseconds between departures.
        #[serde(with = "Written::<Milliseconds>")]
        every: u64,
        /// Milliseconds without power, on average; never more than twice that.
        #[serde(with = "Written::<Milliseconds>")]
        away: u64,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Random machines leave permanently, one at a time.
    Attrition {
        who: Whom,
        /// Milliseconds between departures.
        #[serde(with = "Written::<Milliseconds>")]
        every: u64,
        /// Limit on the share of the fleet that is gone, from any cause.
        #[serde(rename = "most", with = "Written::<Permille>")]
        permille: u32,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Machines lose power at a specific point in their work, if they reach it while the fault lasts.
    CrashPoint {
        who: Whom,
        point: CrashPoint,
        /// Crash on reaching the point for the nth time, counted from 1.
        #[serde(default = "first", skip_serializing_if = "is_first")]
        nth: u32,
        /// Milliseconds without power.
        #[serde(with = "Written::<Milliseconds>")]
        back_after: u64,
        /// Milliseconds in which it may happen.
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Machines use a different frame version. They can talk to each other but not to the rest of the fleet.
    OtherVersion {
        who: Whom,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Services answer more slowly or fail more often, whatever version runs. Probes still pass.
    Degrade {
        who: Whom,
        #[serde(default, skip_serializing_if = "Share::is_zero")]
        slower: Share,
        /// Added to the error ratio.
        #[serde(default, skip_serializing_if = "Share::is_zero")]
        errors: Share,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// No client asks the machines for anything.
    Lull {
        who: Whom,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// A replica that comes to one of the machines after its release is done crashes at once, and fails its probes.
    FalseStart {
        who: Whom,
        /// Milliseconds until its restarts succeed, unless the fault ends sooner.
        #[serde(with = "Written::<Milliseconds>")]
        back_after: u64,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
    /// Machines are linked only to liars, which filter their traffic.
    Eclipse {
        who: Whom,
        #[serde(with = "Written::<Milliseconds>")]
        lasts: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskFault {
    /// Every write fails.
    Refuses,
    /// No space for release data. Records have theirs reserved.
    Full,
    /// Slower by this factor.
    Slow(u32),
    /// Writes are acknowledged but not durable: a crash loses all those made during the fault.
    Forgets,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockFault {
    /// Microseconds gained per second; negative for a slow clock.
    Drift(i32),
    /// The wall clock is set forward, in milliseconds.
    WallAhead(#[serde(with = "Written::<Milliseconds>")] u64),
    /// The wall clock is set back, in milliseconds.
    WallBehind(#[serde(with = "Written::<Milliseconds>")] u64),
    /// The monotonic clock jumps forward, by milliseconds: it never goes back.
    Leap(#[serde(with = "Written::<Milliseconds>")] u64),
}

/// The point at which a machine loses power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashPoint {
    /// The core has asked to persist a record, but the write has not started.
    BeforePersist,
    /// During the write; any prefix of the commit may survive.
    InCommit,
    /// The commit is durable, but the core has not been notified.
    AfterCommit,
    /// The slot is about to be switched.
    BeforeSwitch,
    /// The slot is switched, but the core has not been notified.
    AfterSwitch,
}

fn first() -> u32 {
    1
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_first(number: &u32) -> bool {
    *number == 1
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_false(flag: &bool) -> bool {
    !*flag
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_nothing(number: &u64) -> bool {
    *number == 0
}

impl Fault {
    /// Duration in milliseconds. Some effects outlast it.
    pub fn lasts(&self) -> u64 {
        match self {
            Self::Cut { lasts, .. }
            | Self::Clog { lasts, .. }
            | Self::Weather { lasts, .. }
            | Self::BadDisk { lasts, .. }
            | Self::BadClock { lasts, .. }
            | Self::Freeze { lasts, .. }
            | Self::Wipe { lasts, .. }
            | Self::Churn { lasts, .. }
            | Self::Attrition { lasts, .. }
            | Self::CrashPoint { lasts, .. }
            | Self::OtherVersion { lasts, .. }
            | Self::Degrade { lasts, .. }
            | Self::Lull { lasts, .. }
            | Self::FalseStart { lasts, .. }
            | Self::Eclipse { lasts, .. } => *lasts,
        }
    }

    /// The groups of machines that the fault refers to.
    pub fn groups_mut(&mut self) -> Vec<&mut Whom> {
        match self {
            Self::Cut { from, to, .. } => vec![from, to],
            Self::Clog { who, to, .. } => vec![who, to],
            Self::Weather { who, .. }
            | Self::BadDisk { who, .. }
            | Self::BadClock { who, .. }
            | Self::Freeze { who, .. }
            | Self::Wipe { who, .. }
            | Self::Churn { who, .. }
            | Self::Attrition { who, .. }
            | Self::CrashPoint { who, .. }
            | Self::OtherVersion { who, .. }
            | Self::Degrade { who, .. }
            | Self::Lull { who, .. }
            | Self::FalseStart { who, .. }
            | Self::Eclipse { who, .. } => vec![who],
        }
    }

    pub fn selectors(&self) -> impl Iterator<Item = Selector> {
        let (one, other) = match self {
            Self::Cut { from, to, .. } => (from, Some(to)),
            Self::Clog { who, to, .. } => (who, Some(to)),
            Self::Weather { who, .. }
            | Self::BadDisk { who, .. }
            | Self::BadClock { who, .. }
            | Self::Freeze { who, .. }
            | Self::Wipe { who, .. }
            | Self::Churn { who, .. }
            | Self::Attrition { who, .. }
            | Self::CrashPoint { who, .. }
            | Self::OtherVersion { who, .. }
            | Self::Degrade { who, .. }
            | Self::Lull { who, .. }
            | Self::FalseStart { who, .. }
            | Self::Eclipse { who, .. } => (who, None),
        };
        one.0.iter().chain(other.into_iter().flat_map(|whom| &whom.0)).copied()
    }

    /// Whether the fault can keep frames from arriving.
    pub fn affects_links(&self) -> bool {
        matches!(
            self,
            Self::Cut { .. }
                | Self::Clog { .. }
                | Self::Weather { .. }
                | Self::OtherVersion { .. }
                | Self::Eclipse { .. }
        )
    }

    /// Whether the fault removes machines permanently.
    pub fn removes_machines(&self) -> bool {
        matches!(self, Self::Attrition { .. })
    }

    /// The link degradation, for a [`Fault::Weather`].
    pub fn weather(&self) -> Option<Impairment> {
        let Self::Weather { loss, bursts, duplicates, reordered, damage, delay, .. } = *self else {
            return None;
        };
        Some(Impairment { loss, bursts, duplicates, late: reordered, damage, delay_micros: delay })
    }

    /// The first invalid field and its error message.
    pub(super) fn invalid_field(&self) -> Option<(&'static str, String)> {
        let share =
            |word, permille| (permille > 1000).then(|| (word, "a share cannot exceed 100%".to_owned()));
        if self.lasts() == 0 {
            return Some(("lasts", "the duration must be above zero".to_owned()));
        }
        match self {
            Self::Weather { loss, bursts, duplicates, reordered, damage, .. } => share("loss", *loss)
                .or(share("duplicates", *duplicates))
                .or(share("reordered", *reordered))
                .or(share("damage", *damage))
                .or(bursts.and_then(|b| share("bursts", b.begin.max(b.end).max(b.loss)))),
            Self::Churn { every: 0, .. } | Self::Attrition { every: 0, .. } => {
                Some(("every", "the interval must be above zero".to_owned()))
            }
            Self::Attrition { permille, .. } => share("most", *permille),
            Self::Degrade { errors, .. } if *errors > Share::ALL => Some(("errors", TOO_MUCH.to_owned())),
            Self::CrashPoint { nth: 0, .. } => Some(("nth", "it is counted from 1".to_owned())),
            Self::BadDisk { how: DiskFault::Slow(0), .. } => {
                Some(("slow", "the factor must be at least 1".to_owned()))
            }
            Self::BadClock { how: ClockFault::Drift(drift), .. } if drift.unsigned_abs() > DRIFT_MAX => {
                Some(("drift", format!("a clock drifts by at most {DRIFT_MAX} microseconds a second")))
            }
            _ => None,
        }
    }
}

/// In microseconds per second: 10 %.
const DRIFT_MAX: u32 = 100_000;

/// A list of machine selectors. A single one is written without brackets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Whom(pub Vec<Selector>);

impl Whom {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Selector> for Whom {
    fn from(who: Selector) -> Self {
        Self(vec![who])
    }
}

impl std::fmt::Display for Whom {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let word = |who: &Selector| match who {
            Selector::Node(index) => format!("machine {index}"),
            other => other.to_string(),
        };
        f.write_str(&self.0.iter().map(word).collect::<Vec<_>>().join(", "))
    }
}

impl Serialize for Whom {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [one] => one.serialize(serializer),
            list => list.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Whom {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SelectionVisitor;
        impl<'de> Visitor<'de> for SelectionVisitor {
            type Value = Whom;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "machines: an index, a word such as \"leader\", or a list of them")
            }
            fn visit_i64<E: Error>(self, index: i64) -> Result<Whom, E> {
                Selector::deserialize(serde::de::value::I64Deserializer::new(index)).map(Whom::from)
            }
            fn visit_u64<E: Error>(self, index: u64) -> Result<Whom, E> {
                Selector::deserialize(serde::de::value::U64Deserializer::new(index)).map(Whom::from)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Whom, E> {
                Selector::deserialize(serde::de::value::StrDeserializer::new(text)).map(Whom::from)
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Whom, A::Error> {
                let mut list = Vec::new();
                while let Some(who) = items.next_element()? {
                    list.push(who);
                }
                Ok(Whom(list))
            }
        }
        deserializer.deserialize_any(SelectionVisitor)
    }
}
