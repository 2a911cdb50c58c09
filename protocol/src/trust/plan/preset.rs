//! Plans to start from. All have the usual rules and the same failure bands.

use std::str::FromStr;

use super::Rung::{Nodes, Permille};
use super::{JUDGE_BY_OLD, Plan};
use crate::trust::lane::Lane;
use crate::trust::traffic::BLUE_GREEN;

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
