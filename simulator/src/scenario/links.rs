//! Link settings and machine classes, as written in scenario files.

use groundswell_protocol::version::AgentVersion;
use serde::{Deserialize, Serialize};

use super::notation::{Bytes, Maybe, Micros, Permille, Written, is_zero};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct LinkSpec {
    /// Minimum fixed one-way latency of a pair of machines.
    #[serde(rename = "latency-min", with = "Written::<Micros>")]
    pub latency_min_micros: u64,
    /// Maximum fixed one-way latency of a pair of machines.
    #[serde(rename = "latency-max", with = "Written::<Micros>")]
    pub latency_max_micros: u64,
    /// Extra latency from one zone (row) to another (column). Empty means none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub distances: Vec<Vec<Distance>>,
    /// Maximum random latency added per frame.
    #[serde(rename = "jitter", with = "Written::<Micros>")]
    pub jitter_micros: u64,
    /// Mean time to validate a gossip frame before relaying it. Peers whose copy arrives meanwhile are skipped.
    #[serde(rename = "judging", with = "Written::<Micros>", skip_serializing_if = "is_zero")]
    pub judging_micros: u64,
    /// Independent loss per frame.
    #[serde(rename = "loss", with = "Written::<Permille>")]
    pub loss_permille: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bursts: Option<Bursts>,
    #[serde(rename = "duplicates", with = "Written::<Permille>")]
    pub duplicate_permille: u32,
    /// Frames delayed so that later ones overtake them.
    #[serde(rename = "reordered", with = "Written::<Permille>")]
    pub late_permille: u32,
    /// Maximum delay of a reordered frame.
    #[serde(rename = "reordered-by", with = "Written::<Micros>")]
    pub late_by_micros: u64,
    /// Frames that arrive with a flipped bit.
    #[serde(rename = "damage", with = "Written::<Permille>")]
    pub damage_permille: u32,
    /// Upload bytes per second, unless the machine's class overrides it.
    #[serde(rename = "up", with = "Written::<Bytes>")]
    pub up_bytes: u64,
    /// Download bytes per second, unless the machine's class overrides it.
    #[serde(rename = "down", with = "Written::<Bytes>")]
    pub down_bytes: u64,
    /// The links that a machine allows. This and the next two make even a small fleet dial its links.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// The share of machines that report the version of the previous release, as during an upgrade.
    #[serde(rename = "released-agents", with = "Written::<Permille>", skip_serializing_if = "is_zero")]
    pub released_permille: u32,
    /// Machines begin with the address of one peer, the same for all.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cold_start: bool,
}

impl LinkSpec {
    /// Released agents are spread evenly over the fleet.
    pub fn agent_of(&self, node: u32) -> AgentVersion {
        let released_below = |index: u32| u64::from(index) * u64::from(self.released_permille) / 1000;
        if released_below(node + 1) > released_below(node) {
            AgentVersion::PREVIOUS
        } else {
            AgentVersion::OWN
        }
    }
}

/// One-way latency, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Distance(#[serde(with = "Written::<Micros>")] pub u64);

/// Burst loss after Gilbert (1960) and Elliott (1963): an uplink is in a good or bad state, and may change with each
/// frame. All values are permille per frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Bursts {
    /// Chance of entering the bad state.
    #[serde(with = "Written::<Permille>")]
    pub begin: u32,
    /// Chance of leaving the bad state.
    #[serde(with = "Written::<Permille>")]
    pub end: u32,
    /// Loss in the bad state.
    #[serde(with = "Written::<Permille>")]
    pub loss: u32,
}

/// Temporary impairments added to the link settings. Rates are in permille of frames.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impairment {
    pub loss: u32,
    pub bursts: Option<Bursts>,
    pub duplicates: u32,
    pub late: u32,
    pub damage: u32,
    pub delay_micros: u64,
}

impl Default for LinkSpec {
    /// A fleet over a few sites: 1 to 40 ms, 100 Mbit/s, nothing lost.
    fn default() -> Self {
        Self {
            latency_min_micros: 1_000,
            latency_max_micros: 40_000,
            distances: Vec::new(),
            jitter_micros: 5_000,
            judging_micros: 0,
            loss_permille: 0,
            bursts: None,
            duplicate_permille: 2,
            late_permille: 0,
            late_by_micros: 200_000,
            damage_permille: 0,
            up_bytes: 12_500_000,
            down_bytes: 12_500_000,
            max: None,
            released_permille: 0,
            cold_start: false,
        }
    }
}

/// The connectivity of a class of machines. Its name is their class label in the census.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ClassSpec {
    pub name: ClassName,
    /// Upload bytes per second; defaults to the link setting.
    #[serde(rename = "up", default, with = "Maybe::<Bytes>", skip_serializing_if = "Option::is_none")]
    pub up_bytes: Option<u64>,
    /// Download bytes per second; defaults to the link setting.
    #[serde(rename = "down", default, with = "Maybe::<Bytes>", skip_serializing_if = "Option::is_none")]
    pub down_bytes: Option<u64>,
    #[serde(default)]
    pub reach: Reach,
}

/// Which peers can dial a machine. Two machines have a link if either can dial the other. There is no hole
/// punching, and relays exist only where links are dialled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// Any peer.
    #[default]
    Open,
    /// Only peers in its zone, which share its router.
    Zone,
    /// No peer: it is behind its own router.
    Nobody,
}

impl Reach {
    pub fn can_link(self, other: Self, same_zone: bool) -> bool {
        self.admits(same_zone) || other.admits(same_zone)
    }

    /// Whether a peer can dial such a machine.
    pub fn admits(self, same_zone: bool) -> bool {
        self == Self::Open || self == Self::Zone && same_zone
    }
}

/// Longest name of a class, in bytes.
const CLASS_NAME_MAX: usize = 31;

/// A class name: 1 to 31 printable ASCII characters, without spaces.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClassName {
    bytes: [u8; CLASS_NAME_MAX],
    length: u8,
}

impl ClassName {
    /// `None` if the name is invalid.
    pub fn new(name: &str) -> Option<Self> {
        let good = |b: u8| b.is_ascii_graphic();
        if name.is_empty() || name.len() > CLASS_NAME_MAX || !name.bytes().all(good) {
            return None;
        }
        let mut bytes = [0; CLASS_NAME_MAX];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        Some(Self { bytes, length: u8::try_from(name.len()).ok()? })
    }

    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.bytes[..usize::from(self.length)]).unwrap_or("")
    }
}

impl std::fmt::Debug for ClassName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for ClassName {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for ClassName {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let wrong = || serde::de::Error::custom("a class name must be 1 to 31 letters, digits or symbols");
        Self::new(&name).ok_or_else(wrong)
    }
}
