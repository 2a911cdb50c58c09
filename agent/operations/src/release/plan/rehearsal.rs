//! `swell release plan --try`: plays a good release in the simulator.

use std::num::NonZero;
use std::ops::Range;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::problem::Problem;
use groundswell_simulator::whatif::{Durations, Rehearsal, Unplayable, durations};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::Screen;

use super::fleet::KnownFleet;

pub(super) const RELEASE_BYTES: u64 = 20_000_000;
const RUNS: u64 = 20;
/// Without `--runs`, there are no more runs than take about this long.
const TIME_FOR_RUNS: Duration = Duration::from_secs(60);

/// Plays a release under the plan several times. `valid` lasts from its publishing to its expiry.
pub(super) fn run(
    plan: &Plan,
    known: Option<&KnownFleet>,
    runs: Option<u64>,
    valid: Range<u64>,
    screen: Screen,
) -> Result<Durations, Problem> {
    let what = "cannot try the plan";
    let known = known.ok_or_else(|| {
        let todo = "name a fleet directory with --dir, or a number of machines with --machines";
        Problem::not_found(what, "there is no fleet with enrolled machines here", todo)
    })?;
    // The simulated fleet has a policy of its own, so what ours says of the lane is applied here.
    let mut plan = Plan { schedule: known.fleet.schedule(plan), lane: Lane::Normal, ..plan.clone() };
    if known.bundle.is_none() {
        plan.rings.clear();
        plan.unavailable.zone = None;
    }

    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let members = known.members();
    let start = valid.start;
    let expires = valid.end;
    let seeds = runs.unwrap_or(RUNS.min(threads as u64));
    let rehearsal = Rehearsal { plan, members, start, expires, bytes: RELEASE_BYTES, seeds, threads };

    let played =
        if runs.is_some() { play(&rehearsal, screen) } else { play_as_time_allows(rehearsal, screen) };
    played.map_err(|why| Problem::refused(what, why.to_string(), "leave out --try for an estimate"))
}

fn play(rehearsal: &Rehearsal, screen: Screen) -> Result<Durations, Unplayable> {
    let (finished, reports) = channel();
    std::thread::scope(|scope| {
        let playing =
            scope.spawn(move || durations(rehearsal, &mut || finished.send(()).unwrap_or_default()));
        // One run of a large fleet takes minutes, so the bar is also drawn between them.
        let progress = ProgressDisplay::new(screen);
        let mut done = 0;
        loop {
            match reports.recv_timeout(Duration::from_millis(250)) {
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {}
                Ok(()) => done += 1,
            }
            progress.step("simulated rollouts", done, rehearsal.seeds);
        }
        playing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn play_as_time_allows(rehearsal: Rehearsal, screen: Screen) -> Result<Durations, Unplayable> {
    let began = Instant::now();
    let first_round = play(&rehearsal, screen)?;

    // One run on each core has shown how many there is time for.
    let rounds = TIME_FOR_RUNS.as_millis() / began.elapsed().as_millis().max(1);
    let seeds = u64::try_from(rounds).unwrap_or(RUNS).saturating_mul(rehearsal.seeds).min(RUNS);
    if seeds <= rehearsal.seeds {
        return Ok(first_round);
    }
    play(&Rehearsal { seeds, ..rehearsal }, screen)
}
