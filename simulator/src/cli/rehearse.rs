//! `swell-sim rehearse`: serves `swell release plan --try`, which starts it.
//!
//! It reads a [`Request`] from standard input, and writes lines of JSON: `progress`, and last `played` or `unplayable`.

use std::num::NonZero;
use std::time::{Duration, Instant};

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::plan::Plan;
use groundswell_simulator::whatif::{Durations, Rehearsal, Unplayable, durations};
use serde::Deserialize;
use serde_json::json;

use super::{CliError, print_line};

const RUNS: u64 = 20;
/// Unless their number is given, there are no more runs than take about this long.
const TIME_FOR_RUNS: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Request {
    /// Another version would play other rules than the fleet's.
    version: String,
    /// It is in TOML, since its binary form leaves out what a manifest has as extensions.
    plan: String,
    members: Vec<Enrolment>,
    start: u64,
    expires: u64,
    bytes: u64,
    runs: Option<u64>,
}

pub(crate) fn run() -> Result<u8, CliError> {
    let unusable = |why: String| CliError::new(why, "use `swell release plan --try` of the same version");
    let Request { version, plan, members, start, expires, bytes, runs } =
        serde_json::from_reader(std::io::stdin().lock()).map_err(|error| unusable(error.to_string()))?;
    if version != env!("CARGO_PKG_VERSION") {
        return Err(unusable(format!("the request is from swell {version}")));
    }
    let plan = toml::from_str::<Plan>(&plan).map_err(|error| unusable(error.to_string()))?;

    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let seeds = runs.unwrap_or(RUNS.min(threads as u64));
    let rehearsal = Rehearsal { plan, members, start, expires, bytes, seeds, threads };
    let played = if runs.is_some() { play(&rehearsal) } else { play_as_time_allows(rehearsal) };
    let answer = match played {
        Ok(durations) => json!({ "played": durations }),
        Err(why) => json!({ "unplayable": why.to_string() }),
    };
    print_line(&answer.to_string());
    Ok(0)
}

fn play(rehearsal: &Rehearsal) -> Result<Durations, Unplayable> {
    let mut done = 0;
    durations(rehearsal, &mut || {
        done += 1;
        print_line(&json!({ "progress": { "done": done, "total": rehearsal.seeds } }).to_string());
    })
}

fn play_as_time_allows(rehearsal: Rehearsal) -> Result<Durations, Unplayable> {
    let began = Instant::now();
    let first_round = play(&rehearsal)?;

    // One run on each core has shown how many there is time for.
    let rounds = TIME_FOR_RUNS.as_millis() / began.elapsed().as_millis().max(1);
    let seeds = u64::try_from(rounds).unwrap_or(RUNS).saturating_mul(rehearsal.seeds).min(RUNS);
    if seeds <= rehearsal.seeds {
        return Ok(first_round);
    }
    play(&Rehearsal { seeds, ..rehearsal })
}
