//! Plans to start from: the default one, and the presets. All have the usual rules and the same failure bands.

use std::str::FromStr;

use super::Rung::{Nodes, Permille};
use super::{Enough, JUDGE_BY_OLD, Later, Plan, Watch};
use crate::trust::lane::Lane;
use crate::trust::traffic::BLUE_GREEN;

/// Up to this many machines, the default plan has its shortest times.
pub const SMALL_FLEET: u32 = 20;
/// The sizes for which the default plan's values are given. In between they grow evenly.
const FLEET_SIZES: [u32; 3] = [SMALL_FLEET, 100, 1_000];

/// Returns the value for so many machines, from those at [`FLEET_SIZES`].
fn by_size(machines: u32, values: [u32; 3]) -> u32 {
    const ROUNDING: u32 = 5;
    let from = usize::from(machines > FLEET_SIZES[1]);
    let (fewest, most) = (FLEET_SIZES[from], FLEET_SIZES[from + 1]);
    let growth =
        (values[from + 1] - values[from]) * (machines.clamp(fewest, most) - fewest) / (most - fewest);
    if machines >= most { values[from + 1] } else { values[from] + growth / ROUNDING * ROUNDING }
}

impl Plan {
    /// The default plan for a release to so many machines. The canary gives the evidence, later machines show that they
    /// start and serve, and the watch waits for the requests that had not come by then.
    ///
    /// A larger fleet has more to lose and more requests to judge by. A hundred busy machines take five minutes at most.
    pub fn usual(machines: u32) -> Self {
        let scaled = |values| by_size(machines, values);
        let least = Enough::default();
        let mut plan = Self {
            trial_s: scaled([30, 180, 600]),
            enough: Some(Enough {
                requests: scaled([least.requests, 1_000, 1_000]),
                after_s: scaled([least.after_s, 60, 120]),
            }),
            bake_s: scaled([5, 30, 60]),
            later: Some(Later { trial_s: scaled([3, 10, 30]), bake_s: scaled([0, 10, 30]) }),
            watch: Some(Watch::default()),
            stage_s: scaled([90, 600, 600]),
            revert_spread_s: scaled([5, 30, 30]),
            judge: JUDGE_BY_OLD,
            ..Self::default()
        };
        plan.fit_hold();
        plan
    }

    /// Sets `judge`, and drops what that one cannot tell.
    pub fn judge_by(&mut self, judge: u8) {
        self.judge = judge;
        if !self.is_measured() {
            self.enough = None;
        }
        if !self.is_judged_by_old() {
            self.watch = None;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preset {
    Immediate,
    Rolling,
    Canary,
    BlueGreen,
    Slow,
    Emergency,
}

impl Preset {
    pub const ALL: [Self; 6] =
        [Self::Immediate, Self::Rolling, Self::Canary, Self::BlueGreen, Self::Slow, Self::Emergency];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Immediate => "immediate",
            Self::Rolling => "rolling",
            Self::Canary => "canary",
            Self::BlueGreen => "blue-green",
            Self::Slow => "slow",
            Self::Emergency => "emergency",
        }
    }

    pub fn plan(self) -> Plan {
        let paced = |ladder: &[_], trial_s, bake_s| Plan {
            ladder: ladder.to_vec(),
            trial_s,
            bake_s,
            judge: JUDGE_BY_OLD,
            ..Plan::default()
        };
        let all = Permille(1000);
        let mut plan = match self {
            Self::Immediate => paced(&[all], 60, 0),
            Self::Rolling => paced(&[200, 400, 600, 800, 1000].map(Permille), 120, 60),
            Self::Canary => paced(&[Nodes(1), Permille(50), Permille(250), all], 300, 600),
            Self::BlueGreen => Plan { traffic: BLUE_GREEN.to_vec(), ..paced(&[Nodes(1), all], 300, 300) },
            Self::Slow => {
                let shares = [10, 50, 100, 250, 500, 1000].map(Permille);
                paced(&[&[Nodes(1)], &shares[..]].concat(), 900, 7200)
            }
            Self::Emergency => Plan {
                lane: Lane::Critical,
                stage_s: 120,
                revert_spread_s: 10,
                ..paced(&[Nodes(1), Permille(250), all], 60, 30)
            },
        };
        plan.fit_hold();
        plan
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is no preset: write one of {}", Preset::ALL.map(Preset::as_str).join(", "))]
pub struct UnknownPreset {
    pub text: String,
}

impl FromStr for Preset {
    type Err = UnknownPreset;

    fn from_str(text: &str) -> Result<Self, UnknownPreset> {
        let plain = |name: &str| name.replace(['-', '_', ' ', '/'], "").to_lowercase();
        let preset = Self::ALL.into_iter().find(|preset| plain(preset.as_str()) == plain(text));
        preset.ok_or_else(|| UnknownPreset { text: text.to_owned() })
    }
}
