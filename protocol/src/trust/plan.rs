//! A manifest's plan: wave sizes, timing and failure thresholds.

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

use super::probe::{Probe, ProbeFault, check_probes};
use super::traffic::{BLUE_GREEN, BLUE_GREEN_KEEP_OLD_S, TrafficBy, are_valid_shares, read_shares};
use crate::bounds::LADDER_MAX;
use crate::time::Span;

/// A cumulative wave size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rung {
    Nodes(u32),
    /// Thousandths of the rollout's members, rounded up.
    Permille(u16),
}

/// How a release goes live. Times in seconds unless the name says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Plan {
    /// The sizes of the waves, rising; the whole fleet is added at the end if it is missing.
    pub ladder: Vec<Rung>,
    /// How long a healthy node must stay healthy, on each juror's own clock, before it counts.
    pub bake_s: u32,
    /// How long an open node may take to begin its trial before another is opened in its place.
    pub stage_s: u32,
    pub trial_s: u32,
    /// How long a rollout may stall before jurors stop it.
    pub hold_s: u32,
    /// Bad or doubtful nodes that hold the rollout, in thousandths of open ones; at least two in fleets of four or
    /// more.
    pub hold_permille: u16,
    /// Bad nodes that stop the rollout, in thousandths of open ones; at least two in fleets of four or more.
    pub stop_permille: u16,
    /// Over how long healthy nodes spread their reverts after a stop.
    pub revert_spread_s: u32,
    /// Milliseconds between beacons while this rollout is live; three of them missed is silence.
    pub beacon_ms: u32,
    pub probes: Vec<Probe>,
    /// The ranking algorithm; must be 1.
    pub order: u8,
    /// The vote-counting algorithm; must be 1.
    pub judge: u8,
    /// The new version's percentage of new connections on a machine, in equal steps over its trial. Empty: all at once.
    #[wincode(skip)]
    #[serde(deserialize_with = "read_shares", skip_serializing_if = "Vec::is_empty")]
    pub traffic: Vec<u8>,
    #[wincode(skip)]
    #[serde(skip_serializing_if = "TrafficBy::is_random")]
    pub traffic_by: TrafficBy,
    /// See [`Plan::keep_old_time`].
    #[wincode(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_s: Option<u32>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            ladder: vec![
                Rung::Nodes(1),
                Rung::Nodes(4),
                Rung::Nodes(16),
                Rung::Permille(50),
                Rung::Permille(250),
                Rung::Permille(500),
                Rung::Permille(1000),
            ],
            bake_s: 600,
            stage_s: 600,
            trial_s: 300,
            hold_s: 3600,
            hold_permille: 50,
            stop_permille: 150,
            revert_spread_s: 30,
            beacon_ms: 2000,
            probes: Vec::new(),
            order: 1,
            judge: 1,
            traffic: Vec::new(),
            traffic_by: TrafficBy::Random,
            keep_old_s: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadPlan {
    #[error("the ladder needs 1 to 32 rungs, none of them zero or above 1000 permille")]
    Ladder,
    #[error(
        "trial_s, stage_s and hold_s must lie between 1 second and 30 days, bake_s and revert_spread_s below 30 days, beacon_ms between 200 and 60000"
    )]
    Times,
    /// A rollout must be able to wait for a trial and its bake.
    #[error("hold_s must be at least trial_s + bake_s, or every wave would expire")]
    Hold,
    /// Stop must not come before hold.
    #[error("hold_permille and stop_permille must lie between 1 and 1000, and hold must not exceed stop")]
    Bands,
    #[error(transparent)]
    Probes(#[from] ProbeFault),
    #[error("order and judge must be 1: this version knows no other rule")]
    Rule,
    #[error("traffic must be 1 to 16 rising percentages that end with 100, like [5, 25, 100]")]
    Traffic,
    #[error("traffic_by and keep_old_s need traffic, and keep_old_s must be below 30 days")]
    TrafficOptions,
}

const DAYS_30: u32 = 30 * 24 * 3600;

pub(super) fn check_ladder(ladder: &[Rung]) -> bool {
    let is_sound = |rung: &Rung| match *rung {
        Rung::Nodes(nodes) => nodes > 0,
        Rung::Permille(permille) => (1..=1000).contains(&permille),
    };
    (1..=LADDER_MAX).contains(&ladder.len()) && ladder.iter().all(is_sound)
}

impl Plan {
    /// Checks the plan's bounds.
    pub fn check(&self) -> Result<(), BadPlan> {
        if !check_ladder(&self.ladder) {
            return Err(BadPlan::Ladder);
        }
        let some_time = 1..=DAYS_30;
        if ![self.trial_s, self.stage_s, self.hold_s].iter().all(|t| some_time.contains(t))
            || self.bake_s > DAYS_30
            || self.revert_spread_s > DAYS_30
            || !(200..=60_000).contains(&self.beacon_ms)
        {
            return Err(BadPlan::Times);
        }
        if self.hold_s < self.trial_s.saturating_add(self.bake_s) {
            return Err(BadPlan::Hold);
        }
        let band = 1..=1000;
        if !band.contains(&self.hold_permille)
            || !band.contains(&self.stop_permille)
            || self.hold_permille > self.stop_permille
        {
            return Err(BadPlan::Bands);
        }
        check_probes(&self.probes)?;
        if self.order != 1 || self.judge != 1 {
            return Err(BadPlan::Rule);
        }
        self.check_traffic()
    }

    fn check_traffic(&self) -> Result<(), BadPlan> {
        let has_options = self.keep_old_s.is_some() || !self.traffic_by.is_random();
        if self.traffic.is_empty() && has_options || self.keep_old_s > Some(DAYS_30) {
            return Err(BadPlan::TrafficOptions);
        }
        (self.traffic.is_empty() || are_valid_shares(&self.traffic)).then_some(()).ok_or(BadPlan::Traffic)
    }

    /// How long after the trial the old version keeps running without traffic.
    pub fn keep_old_time(&self) -> Span {
        let default = if self.traffic == BLUE_GREEN { BLUE_GREEN_KEEP_OLD_S } else { 0 };
        Span::seconds(u64::from(self.keep_old_s.unwrap_or(default)))
    }

    /// Cumulative wave sizes: strictly increasing, and ending with `members`.
    pub fn targets(&self, members: u32) -> Vec<u32> {
        let mut targets = Vec::new();
        for rung in &self.ladder {
            let size = match *rung {
                Rung::Nodes(n) => n,
                Rung::Permille(p) => {
                    let exact = (u64::from(members) * u64::from(p)).div_ceil(1000);
                    u32::try_from(exact).unwrap_or(members)
                }
            };
            let size = size.min(members);
            if targets.last().is_none_or(|last| *last < size) {
                targets.push(size);
            }
        }
        if targets.last() != Some(&members) {
            targets.push(members);
        }
        targets
    }

    /// The beacon period while this rollout is live.
    pub fn beacon_period(&self) -> Span {
        Span::milliseconds(u64::from(self.beacon_ms))
    }

    pub(crate) fn trial_time(&self) -> Span {
        Span::seconds(u64::from(self.trial_s))
    }

    pub(crate) fn bake_time(&self) -> Span {
        Span::seconds(u64::from(self.bake_s))
    }

    pub(crate) fn hold_time(&self) -> Span {
        Span::seconds(u64::from(self.hold_s))
    }
}
