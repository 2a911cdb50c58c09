//! The shipped scenarios: the files in `simulator/scenarios`, embedded in the binary.

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::version::AgentVersion;

use super::load::Regression;
use super::notation::nearest;
use super::releases::{HealthModel, ReleaseSpec, Thief, usual_component};
use super::{Scenario, file};

macro_rules! shipped {
    ($($name:literal),* $(,)?) => {
        /// Name and TOML text of every shipped scenario, in listing order.
        pub const SHIPPED: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml")))),*];
    };
}

shipped![
    "calm-day",
    "bad-release",
    "late-bad",
    "genesis",
    "leader-killed",
    "split-brain",
    "minority",
    "loss",
    "sync-only",
    "black-friday",
    "trial-crash",
    "crashes-host",
    "spoils-state",
    "liar-stops",
    "flood",
    "supersede",
    "fixed",
    "second-bad",
    "pause",
    "abort",
    "promote",
    "twins",
    "audiences",
    "stolen-key",
    "removed-key",
    "slow-leak",
    "lying-leader",
    "lying-third",
    "flash-crowd",
    "region-outage",
    "dark-zone",
    "restored-disk",
    "mixed-versions",
    "slower",
    "more-errors",
    "memory-leak",
    "slow-zone",
    "zone-beyond-limit",
    "metric-disappears",
    "lying-numbers",
    "budget-used-up",
    "first-compared",
    "drawn-jury",
    "window-closes",
    "window-by-zone",
    "wrong-clock",
    "split-budgets",
    "approval",
    "dead-ring",
    "failed-check",
    "emergency",
    "pinned-machine",
    "pinned-ring",
    "bad-bundle",
    "hundred-components",
    "kill-switch",
    "replicas",
    "replicas-lose-a-zone",
    "exclusive",
    "false-start",
    "migration",
    "few-links",
    "lost-tenth",
    "ordeal",
    "lying-relays",
    "roll-call",
    "released-agents",
    "rollback-stays",
    "limited-key",
    "moved-machine",
    "confinement",
    "staging-off",
    "own-voters",
    "brief-trials",
    "canary-fails-late",
    "canary-gate",
    "idle-majority",
    "errors-at-the-end",
    "quiet-site",
    "one-complaint",
    "only-an-alarm",
    "pinned-under-watch",
    "watch-is-over",
    "crashes-again",
    "breaks-its-caller",
    "outage-under-watch",
];

pub fn names() -> Vec<&'static str> {
    SHIPPED.iter().map(|(name, _)| *name).collect()
}

/// Parses a shipped scenario, optionally overriding its fleet size. Returns `None` for an unknown name and an error for
/// a size that the scenario does not support.
pub fn find(name: &str, nodes: Option<u32>) -> Option<Result<Scenario, Box<file::FileError>>> {
    let (name, text) = SHIPPED.iter().find(|(known, _)| *known == name)?;
    Some(file::parse(text, &format!("{name}.toml"), nodes))
}

/// Like [`find`], but `None` on any error.
pub fn named(name: &str, nodes: u32) -> Option<Scenario> {
    find(name, Some(nodes))?.ok()
}

/// Suggests a shipped scenario for a misspelt name.
pub fn nearest_name(written: &str) -> Option<&'static str> {
    nearest(written, &names())
}

/// A healthy, correctly signed release.
pub fn release(version: &str, sequence: u64) -> ReleaseSpec {
    ReleaseSpec {
        version: version.to_owned(),
        sequence,
        bytes: 20_000_000,
        delta_bytes: Some(800_000),
        health: HealthModel::Good,
        worse: Regression::default(),
        signed: true,
        thief: Thief::default(),
        component: usual_component(),
        select: Select::default(),
        keys_of: None,
        confines: false,
        rolls_back: false,
        requires: None,
        trial_s: None,
        needs_agent: AgentVersion::FIRST,
        plan: None,
        installed: false,
        copies: 0,
        uses: Vec::new(),
        bundle: None,
        migration: None,
        checks: std::collections::BTreeMap::new(),
        replicas: None,
        expect: None,
        exposed_max: None,
    }
}
