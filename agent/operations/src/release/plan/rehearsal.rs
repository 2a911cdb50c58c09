//! Has the program `swell-sim` play a good release under a plan.
//!
//! Its hidden command `rehearse` reads one JSON object, and answers with a line of JSON for each `Message`.

use std::io::{self, BufRead, BufReader, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::observer::Observer;
use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::fleet::KnownFleet;

pub const RELEASE_BYTES: u64 = 20_000_000;
const PROGRAM: &str = "swell-sim";
const VERSION: &str = env!("CARGO_PKG_VERSION");
const UNTRIED: &str = "cannot try the plan";

/// How the simulated rollouts have gone.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Durations {
    pub runs: u64,
    pub completed: u64,
    pub stopped: u64,
    /// Runs that violated a property, which is a bug in the simulator or the core.
    pub breached: u64,
    /// From publishing until it was done or stopped.
    pub milliseconds: Percentiles,
    /// The median of the waits that were jumped over. `milliseconds` includes them.
    pub skipped_ms: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Percentiles {
    pub median: u64,
    pub p5: u64,
    pub p95: u64,
    pub worst: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Progress { done: u64, total: u64 },
    Played(Durations),
    Unplayable(String),
}

/// Plays a release under the plan several times. `valid` lasts from its publishing to its expiry.
pub(super) fn run(
    plan: &Plan,
    known: Option<&KnownFleet>,
    runs: Option<u64>,
    valid: Range<u64>,
    observer: &dyn Observer,
) -> Result<Durations, Problem> {
    let known = known.ok_or_else(|| {
        let todo = "name a fleet directory with --dir, or a number of machines with --machines";
        Problem::not_found(UNTRIED, "there is no fleet with enrolled machines here", todo)
    })?;
    // The simulated fleet has a policy of its own, so what ours says of the lane is applied here.
    let mut plan = Plan { schedule: known.fleet.schedule(plan), lane: Lane::Normal, ..plan.clone() };
    if known.bundle.is_none() {
        plan.rings.clear();
        plan.unavailable.zone = None;
    }

    let request = json!({
        "version": VERSION,
        "plan": toml::to_string(&plan).expect("BUG: a plan must serialise"),
        "members": known.members(),
        "start": valid.start,
        "expires": valid.end,
        "bytes": RELEASE_BYTES,
        "runs": runs,
    });
    let todo = format!(
        "put {PROGRAM} {VERSION} beside swell or on the PATH: it is in the packages and in a release's folder, and the \
         source installs it with `cargo install --locked --profile quick --path simulator`; or leave out --try for an \
         estimate"
    );
    let program = find_program();
    match ask(Command::new(&program), &request.to_string(), observer) {
        Ok(Some(Message::Played(durations))) => Ok(durations),
        Ok(Some(Message::Unplayable(why))) => {
            Err(Problem::refused(UNTRIED, why, "leave out --try for an estimate"))
        }
        Ok(_) => {
            let why =
                format!("{} gave no result: it is of another version, or was killed", program.display());
            Err(Problem::local(UNTRIED, why, todo))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Problem::not_found(
            UNTRIED,
            format!("that takes the program {PROGRAM}, which is not installed"),
            todo,
        )),
        Err(error) => {
            Err(Problem::local(UNTRIED, format!("cannot run {}: {error}", program.display()), todo))
        }
    }
}

/// Prefers the simulator that was installed together with this program.
fn find_program() -> PathBuf {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name(PROGRAM));
    beside.filter(|path| path.is_file()).unwrap_or_else(|| PROGRAM.into())
}

/// Returns the simulator's last message.
fn ask(mut simulator: Command, request: &str, observer: &dyn Observer) -> io::Result<Option<Message>> {
    simulator.arg("rehearse").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = simulator.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A simulator that does not know the command reads nothing. Its silence says so.
        let _ = input.write_all(request.as_bytes());
    }

    // One run of a large fleet takes minutes, and a spinner also moves between them.
    let spinner = observer.spinner("simulating rollouts");
    let output = child.stdout.take().expect("BUG: the output was piped");
    let mut last = None;
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        last = serde_json::from_str(&line).ok();
        if let Some(Message::Progress { done, total }) = &last
            && let Some(spinner) = &spinner
        {
            spinner.set_label(&format!("simulated rollouts: {done} of {total}"));
        }
    }
    child.wait()?;
    Ok(last)
}
