//! `swell demo`: rolls out releases to a fleet of real agents on this machine.
//!
//! [`run`] creates a fleet in a temporary directory, starts one agent process per node, runs the scenario, and prints a
//! table or one JSON object. It leaves no process running, even after an error or interrupt.
//!
//! | file | its job |
//! |---|---|
//! | `scenario` | the steps of the demo |
//! | `testbed` | the fleet, releases, load and counters that the scenario uses |
//! | `fleet`, `machine`, `process` | start and stop agent processes |
//! | `publisher` | builds, signs and publishes releases |
//! | `preflight` | tests the user's health check, and finds a version that fails it |
//! | `tree`, `plans` | the released files and their rollout plans |
//! | `load` | HTTP clients that never retry |
//! | `event_streams`, `timeline` | the agents' events, and measurements derived from them |
//! | `promises`, `json`, `table` | pass criteria, and the report as JSON or text |
//! | `narrator` | progress output |
//! | `service` | the small HTTP service that is released |
//!
//! The demo deliberately has no special access to agents. Like an operator, it uses only the control API and signals.

mod event_streams;
pub mod fleet;
mod json;
pub mod load;
pub mod machine;
mod narrator;
mod plans;
mod preflight;
pub mod process;
mod promises;
pub mod publisher;
mod scenario;
pub mod service;
mod table;
mod testbed;
mod timeline;
mod tree;

use std::fs;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::signal::unix::{SignalKind, signal};

use self::json::{DemoReport, ReleaseOutcome};
use self::narrator::Narrator;
use self::promises::{RunConditions, evaluate};
use self::scenario::DemoScenario;
use self::testbed::{Testbed, prepare_releases};
use groundswell_release::problem::Problem;

/// More agents on one machine would show nothing new.
pub const NODES_MAX: usize = 64;
/// Time allowed for the agents to connect to each other.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const READY_TIMEOUT_PER_NODE: Duration = Duration::from_secs(1);
/// How many releases follow the first installation: 2.0, 3.0 and 4.0.
const UPDATES: usize = 3;

#[derive(Clone, Debug)]
pub struct DemoOptions {
    /// How many agents, 1 to [`NODES_MAX`].
    pub nodes: usize,
    /// One JSON object instead of a table.
    pub json: bool,
    /// Keep the demo's files in this directory, which must not exist yet.
    pub keep: Option<PathBuf>,
    /// The user's own versions instead of the demo's service.
    pub own: Option<UserVersions>,
}

/// Directories supplied by the user, to be released as versions.
#[derive(Clone, Debug)]
pub struct UserVersions {
    pub old: PathBuf,
    pub new: PathBuf,
    /// If `None`, a copy of `new` is damaged so that the health check fails.
    pub bad: Option<PathBuf>,
    /// The health check, run by a shell inside the tree.
    pub trial: String,
}

/// Runs the demo and prints its report. Returns whether every promise was kept.
///
/// Fails if the demo cannot start or is interrupted. No process is left, and no file unless `keep` is set.
pub async fn run(options: DemoOptions) -> Result<bool, Problem> {
    check_options(&options)?;
    let root = WorkDirectory::make(options.keep.as_deref())?;
    let mut narrator = Narrator::new();
    let mut testbed = None;
    let report = tokio::select! {
        report = set_up_and_run(&root, &options, &mut narrator, &mut testbed) => report,
        () = interrupted() => Err(Problem::local(
            "the demo was interrupted",
            "it was told to end",
            "run it again; nothing of it is left running",
        )),
    };
    if let Some(testbed) = testbed {
        narrator.live("the agents end");
        testbed.shut_down().await;
        narrator.clear_live_line();
    }
    let report = report?;
    print(&report, options.json)?;
    if let WorkDirectory::Persistent(path) = &root {
        narrator
            .line(&format!("everything is in {}; the agents' logs are */agent.log there", path.display()));
    }
    Ok(report.ok)
}

fn check_options(options: &DemoOptions) -> Result<(), Problem> {
    if !(1..=NODES_MAX).contains(&options.nodes) {
        return Err(Problem::usage(
            format!("cannot run a demo of {} nodes", options.nodes),
            format!("it needs 1 to {NODES_MAX}"),
            "leave --machines away for 12",
        ));
    }
    match &options.own {
        Some(own) => tree::check([Some(&own.old), Some(&own.new), own.bad.as_ref()].into_iter().flatten()),
        None => Ok(()),
    }
}

enum WorkDirectory {
    /// Removed when the demo ends.
    Temporary(TempDir),
    /// Named with `--out`.
    Persistent(PathBuf),
}

impl WorkDirectory {
    fn make(keep: Option<&Path>) -> Result<Self, Problem> {
        let Some(keep) = keep else {
            let dir = std::env::temp_dir();
            let directory = tempfile::Builder::new().prefix("swell-").tempdir_in(&dir);
            return directory.map(Self::Temporary).map_err(|error| Problem::writing(&dir, &error));
        };
        let path = std::path::absolute(keep).map_err(|error| Problem::writing(keep, &error))?;
        // Check before creating anything.
        machine::check_socket_path(&path)?;
        fs::create_dir(&path).map_err(|error| Problem::writing(&path, &error))?;
        Ok(Self::Persistent(path))
    }

    fn path(&self) -> &Path {
        match self {
            Self::Temporary(directory) => directory.path(),
            Self::Persistent(path) => path,
        }
    }
}

/// Starts the fleet, builds the releases meanwhile, and runs the scenario. It stores the testbed in `testbed`, so that
/// the caller can shut it down even if this future is cancelled.
async fn set_up_and_run(
    root: &WorkDirectory,
    options: &DemoOptions,
    narrator: &mut Narrator,
    testbed: &mut Option<Testbed>,
) -> Result<DemoReport, Problem> {
    let binary = std::env::current_exe()
        .map_err(|error| Problem::local("cannot find this program", error.to_string(), "mount /proc"))?;
    narrator.line(&format!(
        "a fleet of {} agents on this machine, in {}",
        options.nodes,
        root.path().display()
    ));
    let own = match &options.own {
        Some(own) => {
            let dir = root.path().join("rehearsal");
            fs::create_dir(&dir).map_err(|error| Problem::writing(&dir, &error))?;
            Some((own.clone(), preflight::find_bad_version(own, &dir, narrator).await?))
        }
        None => None,
    };

    let testbed = testbed.insert(Testbed::start(root.path(), &binary, options)?);
    let building =
        tokio::spawn(prepare_releases(root.path().to_owned(), testbed.fleet.directory().clone(), own));

    let mut report = DemoReport { nodes: options.nodes, ..DemoReport::default() };
    let timeout = READY_TIMEOUT + READY_TIMEOUT_PER_NODE * u32::try_from(options.nodes).unwrap_or(u32::MAX);
    let nodes = options.nodes;
    testbed
        .fleet
        .wait_until_ready(timeout, |ready| narrator.live(&format!("{ready} of {nodes} agents are ready")))
        .await?;
    narrator.line("all agents run, know each other and may sign");
    testbed.snapshot().await;
    report.agent_idle_rss_bytes_max = testbed.peak_bytes();
    report.agent_idle_private_bytes_max = testbed.private_bytes();

    narrator.line("the publisher builds four releases and signs them");
    let releases = building.await.map_err(|panic| {
        Problem::local("the releases were not built", format!("BUG: {panic}"), "report this, with the output")
    })??;
    narrator.line("they are 1.0, 2.0, 3.0 and 4.0");

    let outcome =
        run_scenario(&mut DemoScenario { testbed, narrator, report: &mut report }, &releases, options).await;
    finish_report(&mut report, testbed, narrator, options, outcome).await;
    Ok(report)
}

async fn run_scenario(
    scenario: &mut DemoScenario<'_>,
    releases: &testbed::Releases,
    options: &DemoOptions,
) -> Result<(), Problem> {
    let quorum = scenario.quorum();
    scenario.narrator.line(&format!(
        "{} jurors: {} must agree to go on, {} to stop, {} may lie",
        quorum.jurors,
        quorum.quorum,
        quorum.stoppers(),
        quorum.faulty
    ));
    scenario.install(&releases.first).await?;
    if options.own.is_none() {
        scenario.testbed.start_load();
        scenario.narrator.line("a client for each node asks for a page 50 times a second from now on");
    }
    scenario.run_good_release(&releases.good).await?;
    scenario.run_bad_release(&releases.bad).await?;
    scenario.run_leader_failover(&releases.fixed).await
}

/// Adds the totals to the report, and judges its promises.
async fn finish_report(
    report: &mut DemoReport,
    testbed: &mut Testbed,
    narrator: &mut Narrator,
    options: &DemoOptions,
    outcome: Result<(), Problem>,
) {
    let reading = testbed.snapshot().await;
    report.requests_total = reading.requests.iter().map(|requests| requests.served + requests.failed).sum();
    report.requests_failed = reading.requests.iter().map(|requests| requests.failed).sum();
    report.agent_rss_bytes_max = testbed.peak_bytes();
    let completed = report.releases.last().is_some_and(|last| last.outcome == ReleaseOutcome::Completed);
    report.trouble = match outcome {
        Err(problem) => Some(problem.to_string()),
        Ok(()) if completed && options.own.is_none() => find_wrong_version(testbed),
        Ok(()) => None,
    };
    narrator.clear_live_line();
    report.seconds = narrator.seconds();

    let quorum = groundswell_protocol::rollout::quorum::Quorum::of(u32::try_from(report.nodes).unwrap_or(1));
    let conditions = RunConditions {
        exposed_max: if quorum.faulty == 0 { 1 } else { 2 },
        leader_killed: quorum.quorum < quorum.jurors,
        builtin_trees: options.own.is_none(),
    };
    report.promises = evaluate(report, conditions);
    report.ok = report.trouble.is_none()
        && report.releases.len() == UPDATES
        && report.promises.iter().all(|promise| promise.kept);
}

/// Describes the first service that does not report the final version, if any.
fn find_wrong_version(testbed: &Testbed) -> Option<String> {
    let bodies = testbed.load.last_bodies();
    let index = bodies.iter().position(|body| body != "4.0")?;
    Some(format!("the service of {} answers {:?}", testbed.fleet.machines()[index].name(), bodies[index]))
}

fn print(report: &DemoReport, json: bool) -> Result<(), Problem> {
    let text = if json {
        serde_json::to_string_pretty(report).expect("BUG: a report serialises to JSON") + "\n"
    } else {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        table::render(report, table::Style { colour: io::stdout().is_terminal() && !plain })
    };
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Problem::local("cannot print the report", error.to_string(), "check where the output goes"))
        }
        _ => Ok(()),
    }
}

/// Completes on SIGINT, SIGTERM or SIGHUP.
async fn interrupted() {
    let signals = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
    let [Ok(mut interrupt), Ok(mut terminate), Ok(mut hangup)] = signals else {
        // Without handlers, signals keep their default action.
        return std::future::pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
}
