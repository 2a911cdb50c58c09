//! `swell-sim devices`: a rollout to machines that come and go.

use clap::{Args, value_parser};
use groundswell_simulator::devices::{DeviceOptions, DeviceOutcome, Quality, play};
use groundswell_simulator::report::EXIT_OK;
use groundswell_simulator::scenario::NODES_MAX;
use groundswell_units::formatting::bytes;

use super::{print_json, print_line};

#[derive(Args)]
pub(crate) struct Devices {
    /// The number of devices, in addition to three hubs.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    devices: u32,
    /// The average share of the day for which each device is on.
    #[arg(long, value_name = "PERCENT", default_value_t = 30, value_parser = value_parser!(u8).range(1..=100))]
    on: u8,
    /// All devices are off until an hour after the release, and then come online within one minute.
    #[arg(long, conflicts_with = "on")]
    together: bool,
    /// Each device is on for one hour a week.
    #[arg(long, conflicts_with_all = ["on", "together"])]
    weekly: bool,
    /// How many releases are published, one each day. All before the last are good.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..=365))]
    releases: u32,
    /// A release offers only the delta from the one before.
    #[arg(long)]
    no_chains: bool,
    /// Devices check in every 30 minutes instead of every 5.
    #[arg(long)]
    metered: bool,
    /// What the last release does on a device.
    #[arg(long, value_enum, default_value = "good")]
    release: Quality,
    /// How long the simulation runs after the last release.
    #[arg(long, default_value_t = 24, value_parser = value_parser!(u32).range(1..=720))]
    hours: u32,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

impl Devices {
    pub(crate) fn play(&self) -> u8 {
        let Self {
            devices,
            on: on_percent,
            together: return_together,
            weekly,
            releases,
            no_chains,
            metered,
            release: quality,
            hours,
            seed,
            json,
        } = *self;
        let outcome = play(&DeviceOptions {
            devices,
            on_percent,
            return_together,
            weekly,
            releases,
            has_chains: !no_chains,
            metered,
            quality,
            hours,
            seed,
            ..DeviceOptions::default()
        });
        if json {
            print_json(&serde_json::json!(outcome));
        } else {
            print_line(&describe(&outcome));
        }
        EXIT_OK
    }
}

fn describe(outcome: &DeviceOutcome) -> String {
    let DeviceOutcome {
        devices,
        waves,
        reached,
        running,
        were_on,
        missed,
        hold,
        check_ins,
        check_ins_refused,
        ..
    } = outcome;
    let times = [
        ("last wave", outcome.last_wave_minute),
        ("half", outcome.half_minute),
        ("all", outcome.all_minute),
        ("done", outcome.done_minute),
        ("stopped", outcome.stopped_minute),
    ];
    let times: Vec<String> = times
        .iter()
        .filter_map(|(what, minute)| {
            minute.map(|minute| format!("{what} {}:{:02}", minute / 60, minute % 60))
        })
        .collect();
    format!(
        "waves      {waves:?}\nreached    {reached} of {devices}, and {running} have it\nmissed     {missed} of the {were_on} that were on for ten minutes\n\
         hours      {}\nrollout    {hold}\ncheck-ins  {check_ins}, {check_ins_refused} turned away, {} B each\n\
         updates    {}, for which {} were fetched",
        if times.is_empty() { "-".to_owned() } else { times.join(", ") },
        outcome.check_in_bytes / (*check_ins).max(1),
        outcome.updates,
        bytes(outcome.fetched_bytes)
    )
}
