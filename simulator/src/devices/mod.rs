//! Rollouts to devices that come and go by daily or weekly rhythms, through three hubs.
//!
//! Each machine runs the production core. Devices have no links and no gossip, so this has an event loop of its own
//! (`run`) in the place of `world`'s. A fetch takes a fixed time: `spread` simulates transfers.

mod rhythm;
mod run;

use groundswell_protocol::trust::plan::Plan;
use serde::Serialize;

use self::run::Run;

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// What the release does on a device. On hubs it is always good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Quality {
    Good,
    /// Its probes fail.
    Unhealthy,
    /// The device never starts again.
    Bricks,
    /// The device dies in the middle of its bake, and never starts again.
    BricksLater,
    /// The device loses its network while the release runs.
    CutsNetwork,
}

#[derive(Clone, Debug)]
pub struct DeviceOptions {
    pub devices: u32,
    /// The average share of the day for which each device is on.
    pub on_percent: u8,
    /// All are off at first, and are switched on within one minute.
    pub return_together: bool,
    /// Each is on for an hour a week instead.
    pub weekly: bool,
    pub metered: bool,
    /// One is published each day. All before the last are good, and the outcome's times are of the last.
    pub releases: u32,
    /// Manifests list the deltas of earlier releases.
    pub has_chains: bool,
    pub quality: Quality,
    pub hours: u32,
    pub plan: Plan,
    pub seed: u64,
}

impl Default for DeviceOptions {
    fn default() -> Self {
        Self {
            devices: 1_000,
            on_percent: 30,
            return_together: false,
            weekly: false,
            metered: false,
            releases: 1,
            has_chains: true,
            quality: Quality::Good,
            hours: 24,
            plan: Plan::default(),
            seed: 1,
        }
    }
}

/// Times are in minutes since the release was published.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DeviceOutcome {
    pub devices: u32,
    /// How many may have begun after each wave.
    pub waves: Vec<u32>,
    /// Have ever switched to it.
    pub reached: u32,
    /// Have it in the end.
    pub running: u32,
    /// Were on for ten minutes at a time since it was published.
    pub were_on: u32,
    /// Those of them that it has not reached.
    pub missed: u32,
    pub last_wave_minute: Option<u64>,
    pub half_minute: Option<u64>,
    pub all_minute: Option<u64>,
    pub done_minute: Option<u64>,
    pub stopped_minute: Option<u64>,
    /// A hub's reason to wait, in the end.
    pub hold: String,
    pub check_ins: u64,
    /// Turned away by a hub that had too many.
    pub check_ins_refused: u64,
    /// Of frames and answers, without handshakes.
    pub check_in_bytes: u64,
    /// How often a device has switched to any of the releases.
    pub updates: u64,
    /// The deltas and files that all devices have fetched.
    pub fetched_bytes: u64,
}

pub fn play(options: &DeviceOptions) -> DeviceOutcome {
    Run::new(options).play()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small(quality: Quality, seed: u64) -> DeviceOutcome {
        play(&DeviceOptions {
            devices: 120,
            quality,
            hours: 30,
            seed,
            metered: seed.is_multiple_of(2),
            ..DeviceOptions::default()
        })
    }

    #[test]
    fn a_good_release_reaches_the_devices_although_most_are_off() {
        assert_reaches_the_devices(&small(Quality::Good, 1));
    }

    #[test]
    #[ignore = "long"]
    fn a_good_release_reaches_metered_devices_the_same_way_in_every_run() {
        let outcome = small(Quality::Good, 2);
        assert_reaches_the_devices(&outcome);
        assert_eq!(outcome, small(Quality::Good, 2));
    }

    #[test]
    #[ignore = "long"]
    fn chains_halve_the_bytes_of_devices_that_are_on_once_a_week() {
        let bytes_of_update = |has_chains| {
            let options =
                DeviceOptions { devices: 200, weekly: true, releases: 10, has_chains, ..Default::default() };
            let outcome = play(&options);
            outcome.fetched_bytes / outcome.updates
        };
        assert!(2 * bytes_of_update(true) < bytes_of_update(false));
    }

    fn assert_reaches_the_devices(outcome: &DeviceOutcome) {
        assert!(outcome.done_minute.is_some() && outcome.running >= 114, "{outcome:?}");
    }

    fn assert_contained(quality: Quality, seed: u64) {
        let outcome = small(quality, seed);
        assert!((1..=outcome.waves[1]).contains(&outcome.reached), "{quality:?}: {outcome:?}");
        let goes_back = matches!(quality, Quality::Unhealthy | Quality::CutsNetwork);
        assert!(!goes_back || outcome.running == 0, "{quality:?}: {outcome:?}");
    }

    #[test]
    fn a_bad_release_reaches_no_more_than_two_waves() {
        assert_contained(Quality::Unhealthy, 1);
    }

    #[test]
    #[ignore = "long"]
    fn no_kind_of_bad_release_reaches_more_than_two_waves_on_any_line() {
        for quality in [Quality::Unhealthy, Quality::Bricks, Quality::BricksLater, Quality::CutsNetwork] {
            assert_contained(quality, 1);
            assert_contained(quality, 2);
        }
    }
}
