//! The notation for times, sizes, shares and machine selectors in scenario files.
//!
//! Quantities are integers in memory and carry a unit in files: `"5s"`, `"20MB"`, `"10%"`.

use std::marker::PhantomData;

use groundswell_units::parse;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Separates a message from its suggestion in an error of serde, which carries only text.
pub(super) const NEAREST: char = '\u{1f}';

/// Units of time, in microseconds, largest first.
const TIMES: [(&str, u64); 6] = [
    ("d", 86_400_000_000),
    ("h", 3_600_000_000),
    ("m", 60_000_000),
    ("s", 1_000_000),
    ("ms", 1_000),
    ("us", 1),
];
/// Units of size, in bytes.
const SIZES: [(&str, u64); 7] = [
    ("GB", 1_000_000_000),
    ("GiB", 1 << 30),
    ("MB", 1_000_000),
    ("MiB", 1 << 20),
    ("KB", 1_000),
    ("KiB", 1 << 10),
    ("B", 1),
];
/// Units of share, in thousandths.
const SHARES: [(&str, u64); 2] = [("%", 10), ("‰", 1)];

/// A kind of quantity: its name, an example, how it is read, and the units in which it is written.
pub struct Dimension {
    name: &'static str,
    example: &'static str,
    /// Returns a number of the smallest unit.
    parse: fn(&str) -> Option<u64>,
    units: &'static [(&'static str, u64)],
}

const TIME: Dimension = Dimension {
    name: "time",
    example: "5s, 250ms or 2h",
    parse: |text| parse::duration(text)?.as_micros().try_into().ok(),
    units: &TIMES,
};
const SIZE: Dimension =
    Dimension { name: "size", example: "20MB or 64KiB", parse: parse::size, units: &SIZES };
const SHARE: Dimension =
    Dimension { name: "share", example: "10% or 5‰", parse: parse_share, units: &SHARES };

fn parse_share(text: &str) -> Option<u64> {
    let (number, factor) =
        SHARES.iter().find_map(|(unit, factor)| Some((text.trim_end().strip_suffix(unit)?, factor)))?;
    number.trim_end().parse::<u64>().ok()?.checked_mul(*factor)
}

/// Why a text is no quantity or selector, and what was probably meant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}{}", near.as_ref().map(|near| format!("; did you mean {near}?")).unwrap_or_default())]
pub struct BadAmount {
    why: Unreadable,
    near: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Unreadable {
    #[error("not a {name}: write {example}")]
    Syntax { name: &'static str, example: &'static str },
    #[error("a {name} needs a unit: write {example}")]
    NoUnit { name: &'static str, example: &'static str },
    #[error("a {0} cannot be negative")]
    Negative(&'static str),
    #[error("this {name} is counted in whole {smallest}")]
    TooFine { name: &'static str, smallest: &'static str },
    #[error("a share cannot exceed 100%")]
    AboveAll,
    #[error("unknown machine selector")]
    Selector,
    #[error("indices start at 0")]
    NegativeIndex,
}

impl BadAmount {
    fn new(why: Unreadable, near: Option<&str>) -> Self {
        Self { why, near: near.map(str::to_owned) }
    }

    fn into_serde<E: Error>(self) -> E {
        match self.near {
            Some(near) => E::custom(format!("{}{NEAREST}{near}", self.why)),
            None => E::custom(self.why),
        }
    }
}

impl Dimension {
    /// Parses a quantity and returns it as a whole number of `grain`. A bare number is refused.
    fn read(&self, text: &str, grain: u64) -> Result<u64, BadAmount> {
        let name = self.name;
        let example = self.example;
        if let Some(positive) = text.strip_prefix('-') {
            return Err(BadAmount::new(Unreadable::Negative(name), Some(positive)));
        }
        let Some(value) = (self.parse)(text).filter(|_| text.trim().parse::<f64>().is_err()) else {
            let near = self.suggestion(text, grain);
            return Err(BadAmount::new(Unreadable::Syntax { name, example }, near.as_deref()));
        };
        if value % grain != 0 {
            let smallest = self.smallest(grain);
            let near = format!("{}{smallest}", (value / grain).max(1));
            return Err(BadAmount::new(Unreadable::TooFine { name, smallest }, Some(&near)));
        }
        Ok(value / grain)
    }

    /// The same number with the unit that was probably meant.
    fn suggestion(&self, text: &str, grain: u64) -> Option<String> {
        let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
        let names: Vec<&str> = self.units.iter().map(|(word, _)| *word).collect();
        let near = match unit.trim() {
            "" => self.smallest(grain),
            unit => nearest(unit, &names).or_else(|| names.iter().copied().find(|n| unit.starts_with(*n)))?,
        };
        Some(format!("{number}{near}"))
    }

    /// The name of the unit equal to `grain`.
    fn smallest(&self, grain: u64) -> &'static str {
        self.units.iter().find(|(_, factor)| *factor == grain).map_or("", |(word, _)| *word)
    }

    /// Formats a quantity in the largest unit that divides it.
    fn write(&self, value: u64, grain: u64) -> String {
        let whole = value.saturating_mul(grain);
        let mut units = self.units.to_vec();
        units.sort_by_key(|(_, factor)| std::cmp::Reverse(*factor));
        let fits = units.iter().find(|(_, factor)| whole > 0 && whole.is_multiple_of(*factor));
        let (unit, factor) =
            *fits.unwrap_or(&units.iter().copied().find(|(_, f)| *f == grain).unwrap_or(("", 1)));
        format!("{}{unit}", whole / factor)
    }
}

/// For serde, which leaves such a number out of a file.
pub(super) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

/// The closest of `names`, allowing one edit per three characters.
pub fn nearest<'a>(written: &str, names: &[&'a str]) -> Option<&'a str> {
    let most = written.chars().count().div_ceil(3).max(1);
    let distance = |name: &str| strsim::osa_distance(&written.to_lowercase(), &name.to_lowercase());
    names
        .iter()
        .map(|name| (distance(name), *name))
        .min()
        .filter(|(distance, _)| *distance <= most)
        .map(|(_, name)| name)
}

/// The unit in which a field is stored.
pub trait Unit {
    const KIND: &'static Dimension;
    /// This unit as a multiple of the dimension's smallest unit.
    const GRAIN: u64;
}

macro_rules! units {
    ($($(#[$about:meta])* $name:ident = $kind:expr, $grain:expr;)*) => {$(
        $(#[$about])*
        pub struct $name;
        impl Unit for $name {
            const KIND: &'static Dimension = &$kind;
            const GRAIN: u64 = $grain;
        }
    )*};
}

units! {
    /// Time in microseconds.
    Micros = TIME, 1;
    /// Time in milliseconds.
    Milliseconds = TIME, 1_000;
    /// Time in seconds.
    Seconds = TIME, 1_000_000;
    Bytes = SIZE, 1;
    /// Thousandths.
    Permille = SHARE, 1;
}

/// A quantity with its unit: `#[serde(with = "Written::<Milliseconds>")]`.
pub struct Written<U>(PhantomData<U>);

impl<U: Unit> Written<U> {
    pub fn serialize<N: Copy + Into<u64>, S: Serializer>(
        value: &N,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&U::KIND.write((*value).into(), U::GRAIN))
    }

    pub fn deserialize<'de, N: TryFrom<u64>, D: Deserializer<'de>>(deserializer: D) -> Result<N, D::Error> {
        let value = deserializer.deserialize_any(QuantityVisitor { kind: U::KIND, grain: U::GRAIN })?;
        N::try_from(value).map_err(|_| D::Error::custom(format!("this {} is too large", U::KIND.name)))
    }
}

/// Like [`Written`], for an optional field.
pub struct Maybe<U>(PhantomData<U>);

impl<U: Unit> Maybe<U> {
    pub fn serialize<N: Copy + Into<u64>, S: Serializer>(
        value: &Option<N>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => Written::<U>::serialize(value, serializer),
            None => serializer.serialize_none(),
        }
    }

    pub fn deserialize<'de, N: TryFrom<u64>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<N>, D::Error> {
        deserializer.deserialize_option(OptionVisitor::<U, N>(PhantomData))
    }
}

struct OptionVisitor<U, N>(PhantomData<(U, N)>);

impl<'de, U: Unit, N: TryFrom<u64>> Visitor<'de> for OptionVisitor<U, N> {
    type Value = Option<N>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a {} or nothing", U::KIND.name)
    }

    fn visit_none<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        Written::<U>::deserialize(deserializer).map(Some)
    }
}

/// Accepts text with a unit. A bare number is rejected with a suggested unit.
struct QuantityVisitor {
    kind: &'static Dimension,
    grain: u64,
}

impl QuantityVisitor {
    fn unitless<E: Error>(&self, number: i128) -> E {
        if number < 0 {
            return E::custom(Unreadable::Negative(self.kind.name));
        }
        let unit = self.kind.smallest(self.grain);
        let why = Unreadable::NoUnit { name: self.kind.name, example: self.kind.example };
        BadAmount::new(why, Some(&format!("{number}{unit}"))).into_serde()
    }
}

impl Visitor<'_> for QuantityVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a {} such as {}", self.kind.name, self.kind.example)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        self.kind.read(text, self.grain).map_err(BadAmount::into_serde)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<u64, E> {
        Err(self.unitless(number.into()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<u64, E> {
        Err(self.unitless(number.into()))
    }
}

/// Parses a command-line size such as `20MB`.
pub fn size(text: &str) -> Result<u64, BadAmount> {
    quantity::<Bytes>(text)
}

/// Parses a command-line quantity.
pub fn quantity<U: Unit>(text: &str) -> Result<u64, BadAmount> {
    U::KIND.read(text, U::GRAIN)
}

/// Finds rounder forms of a quantity.
pub struct Rounder;

impl Rounder {
    /// Rounder alternatives to a quantity, simplest first; empty if `text` is not a quantity. With `smaller`, also
    /// offers smaller values down to zero.
    pub fn of(text: &str, smaller: bool) -> Vec<String> {
        let kinds: [&Dimension; 3] = [&TIME, &SIZE, &SHARE];
        let Some((kind, value)) = kinds.iter().find_map(|kind| Some((kind, kind.read(text, 1).ok()?))) else {
            return Vec::new();
        };
        let complexity = |value: u64| (significant(kind, value), if smaller { value } else { 0 });
        let mut forms: Vec<u64> = vec![leading(value)];
        if smaller {
            forms.extend([0, leading(value / 2)]);
        }
        for (_, factor) in kind.units.iter().filter(|(_, factor)| *factor < value) {
            let whole = value / factor;
            forms.extend([
                whole / 10 * 10 * factor,
                whole / 5 * 5 * factor,
                whole * factor,
                (whole + 1) * factor,
            ]);
        }
        forms.retain(|form| complexity(*form) < complexity(value) && (smaller || *form > 0));
        forms.sort_by_key(|form| complexity(*form));
        forms.dedup();
        forms.into_iter().map(|form| kind.write(form, 1)).collect()
    }
}

/// Significant digits of the quantity as formatted.
fn significant(kind: &Dimension, value: u64) -> usize {
    let text = kind.write(value, 1);
    let digits: String = text.chars().take_while(char::is_ascii_digit).collect();
    digits.trim_end_matches('0').len()
}

/// The number with all digits but the first zero.
fn leading(value: u64) -> u64 {
    let power = value.checked_ilog10().unwrap_or(0);
    value / 10_u64.pow(power) * 10_u64.pow(power)
}

/// A number of machines or ranks, absolute or as a share of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    Number(u32),
    /// Rounded up.
    Permille(u32),
}

impl Count {
    /// The absolute number in a fleet of `nodes`, capped at `nodes`.
    pub fn of(self, nodes: u32) -> u32 {
        match self {
            Self::Number(number) => number.min(nodes),
            Self::Permille(permille) => share(nodes, permille, 999),
        }
    }
}

/// `permille` of `whole`. `bias` sets the rounding: 0 down, 500 to nearest, 999 up.
fn share(whole: u32, permille: u32, bias: u64) -> u32 {
    let part = (u64::from(whole) * u64::from(permille) + bias) / 1000;
    u32::try_from(part).unwrap_or(whole).min(whole)
}

impl Serialize for Count {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Number(number) => serializer.serialize_u32(*number),
            Self::Permille(permille) => serializer.serialize_str(&SHARE.write(u64::from(*permille), 1)),
        }
    }
}

impl<'de> Deserialize<'de> for Count {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct CountVisitor;
        impl Visitor<'_> for CountVisitor {
            type Value = Count;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "a number or a share such as 50%")
            }
            fn visit_i64<E: Error>(self, number: i64) -> Result<Count, E> {
                let fits = u32::try_from(number);
                fits.map(Count::Number).map_err(|_| E::custom("a number of machines cannot be negative"))
            }
            fn visit_u64<E: Error>(self, number: u64) -> Result<Count, E> {
                u32::try_from(number).map(Count::Number).map_err(E::custom)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Count, E> {
                permille(text).map(Count::Permille).map_err(BadAmount::into_serde)
            }
        }
        deserializer.deserialize_any(CountVisitor)
    }
}

/// Parses a share of at most 100 %.
fn permille(text: &str) -> Result<u32, BadAmount> {
    let value = SHARE.read(text, 1)?;
    u32::try_from(value)
        .ok()
        .filter(|permille| *permille <= 1000)
        .ok_or_else(|| BadAmount::new(Unreadable::AboveAll, Some("100%")))
}

/// Selects machines by index, share or role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector {
    /// By index, counted from 0.
    Node(u32),
    /// By relative position, per mille: `"at 50%"` is the middle machine, `"at 100%"` the last.
    At(u32),
    /// The latest proposer; initially the leader of the first term.
    Leader,
    /// The machine that switched most recently.
    OnTrial,
    /// The machines that run a migration.
    Migrating,
    /// The machine on which the goal release was published.
    Publisher,
    /// A random running machine.
    Any,
    /// A random share of the fleet: `"10% of fleet"`.
    OfFleet(u32),
    /// A random share of the goal release's jury, rounded down: `"33% of jury"`.
    OfJury(u32),
    /// All machines in a zone: `"zone 2"`.
    Zone(u32),
    /// All machines in a ring: `"ring 0"`.
    Ring(u32),
}

/// One example of each selector, for suggestions.
const SELECTORS: [&str; 11] = [
    "leader",
    "on-trial",
    "migrating",
    "publisher",
    "any",
    "everybody",
    "at 50%",
    "10% of fleet",
    "33% of jury",
    "zone 2",
    "ring 0",
];

impl Selector {
    fn read(text: &str) -> Result<Self, BadAmount> {
        let words: Vec<&str> = text.split_whitespace().collect();
        match words.as_slice() {
            ["leader"] => Ok(Self::Leader),
            ["on-trial"] => Ok(Self::OnTrial),
            ["migrating"] => Ok(Self::Migrating),
            ["publisher"] => Ok(Self::Publisher),
            ["any"] => Ok(Self::Any),
            ["everybody"] => Ok(Self::OfFleet(1000)),
            ["at", share] => permille(share).map(Self::At),
            [share, "of", "fleet"] => permille(share).map(Self::OfFleet),
            [share, "of", "jury"] => permille(share).map(Self::OfJury),
            ["zone", zone] if zone.parse::<u32>().is_ok() => Ok(Self::Zone(zone.parse().unwrap_or(0))),
            ["ring", ring] if ring.parse::<u32>().is_ok() => Ok(Self::Ring(ring.parse().unwrap_or(0))),
            _ => Err(BadAmount::new(Unreadable::Selector, nearest(text, &SELECTORS))),
        }
    }

    /// The machine's index in a fleet of `nodes`, if it is known before the run.
    pub fn fixed_index(self, nodes: u32) -> Option<u32> {
        match self {
            Self::Node(index) => Some(index),
            Self::At(permille) => Some(share(nodes.saturating_sub(1), permille, 500)),
            _ => None,
        }
    }

    /// How many machines a random share selects, rounded down.
    pub fn share_of(whole: u32, permille: u32) -> u32 {
        share(whole, permille, 0)
    }
}

impl std::fmt::Display for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let share = |permille: &u32| SHARE.write(u64::from(*permille), 1);
        match self {
            Self::Node(index) => write!(f, "{index}"),
            Self::At(permille) => write!(f, "at {}", share(permille)),
            Self::Leader => write!(f, "leader"),
            Self::OnTrial => write!(f, "on-trial"),
            Self::Migrating => write!(f, "migrating"),
            Self::Publisher => write!(f, "publisher"),
            Self::Any => write!(f, "any"),
            Self::OfFleet(1000) => write!(f, "everybody"),
            Self::OfFleet(permille) => write!(f, "{} of fleet", share(permille)),
            Self::OfJury(permille) => write!(f, "{} of jury", share(permille)),
            Self::Zone(zone) => write!(f, "zone {zone}"),
            Self::Ring(ring) => write!(f, "ring {ring}"),
        }
    }
}

impl Serialize for Selector {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Node(index) => serializer.serialize_u32(*index),
            other => serializer.collect_str(other),
        }
    }
}

impl<'de> Deserialize<'de> for Selector {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct SelectorVisitor;
        impl Visitor<'_> for SelectorVisitor {
            type Value = Selector;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "a machine: its index or a word such as \"leader\"")
            }
            fn visit_i64<E: Error>(self, index: i64) -> Result<Selector, E> {
                let fits = u32::try_from(index);
                fits.map(Selector::Node)
                    .map_err(|_| BadAmount::new(Unreadable::NegativeIndex, Some("0")).into_serde())
            }
            fn visit_u64<E: Error>(self, index: u64) -> Result<Selector, E> {
                u32::try_from(index).map(Selector::Node).map_err(E::custom)
            }
            fn visit_str<E: Error>(self, text: &str) -> Result<Selector, E> {
                Selector::read(text).map_err(BadAmount::into_serde)
            }
        }
        deserializer.deserialize_any(SelectorVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_round_trip() {
        for (text, micros) in
            [("5s", 5_000_000), ("250ms", 250_000), ("2h", 7_200_000_000), ("90m", 5_400_000_000), ("0us", 0)]
        {
            assert_eq!(TIME.read(text, 1), Ok(micros));
            assert_eq!(TIME.write(micros, 1), text);
        }
        for (text, bytes) in [("20MB", 20_000_000), ("64KiB", 65_536), ("7B", 7)] {
            assert_eq!(SIZE.read(text, 1), Ok(bytes));
            assert_eq!(SIZE.write(bytes, 1), text);
        }
        assert_eq!(SHARE.write(5, 1), "5‰");
    }

    #[test]
    fn invalid_quantity_gets_a_suggestion() {
        for (text, near) in [("-5s", Some("5s")), ("5sek", Some("5s")), ("soon", None), ("5", Some("5ms"))] {
            assert_eq!(TIME.read(text, 1000).expect_err(text).near.as_deref(), near, "{text}");
        }
        assert!(TIME.read("250us", 1000).expect_err("too fine").to_string().ends_with("did you mean 1ms?"));
        assert_eq!(permille("120%"), Err(BadAmount::new(Unreadable::AboveAll, Some("100%"))));
    }

    #[test]
    fn repeated_rounding_simplifies_and_terminates() {
        for text in ["47312ms", "5s", "17%", "812345B", "1d"] {
            let forms = Rounder::of(text, true);
            let mut form = text.to_owned();
            let mut steps = 0;
            while let Some(next) = Rounder::of(&form, true).last() {
                form.clone_from(next);
                steps += 1;
                assert!(steps < 200, "{text} never ends");
            }
            assert!(forms.iter().all(|form| form != text), "{forms:?}");
        }
        assert!(Rounder::of("47312ms", false).contains(&"47s".to_owned()));
        assert_eq!(Rounder::of("leader", true), Vec::<String>::new());
        assert_eq!(Rounder::of("5s", false), Vec::<String>::new());
    }

    #[test]
    fn selectors_round_trip() {
        for text in [
            "leader",
            "on-trial",
            "migrating",
            "publisher",
            "any",
            "everybody",
            "at 50%",
            "5‰ of fleet",
            "33% of jury",
            "zone 2",
            "ring 0",
        ] {
            assert_eq!(Selector::read(text).map(|who| who.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(Selector::read("leeder"), Err(BadAmount::new(Unreadable::Selector, Some("leader"))));
    }

    #[test]
    fn shares_resolve_to_indices_and_counts_within_the_fleet() {
        assert_eq!(Selector::At(0).fixed_index(7), Some(0));
        assert_eq!(Selector::At(500).fixed_index(7), Some(3));
        assert_eq!(Selector::At(1000).fixed_index(7), Some(6));
        assert_eq!(Count::Permille(500).of(7), 4);
        assert_eq!(Selector::share_of(64, 333), 21);
    }
}
