//! Sets up what the demo scenario needs: the fleet, the four releases, the HTTP load and the counters.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::Probe;
use groundswell_protocol::version::AgentVersion;

use super::event_streams::EventStreams;
use super::fleet::Fleet;
use super::load::{Load, Requests};
use super::machine::{ComponentSection, Machine, ReadySection};
use super::plans;
use super::process::{peak_resident_bytes, private_bytes};
use super::publisher::{Draft, blocking, build_and_sign};
use super::service::DEMO_SERVICE_COMMAND;
use super::tree::{self, Trees};
use super::{DemoOptions, UserVersions};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;

const COMPONENT: &str = "web";
/// How long a new version of the demo's service may take to be ready.
const READY_WITHIN_MS: u64 = 10_000;
/// Time between asking the old version to end and killing it.
const GRACE_MS: u64 = 3_000;

/// The four signed releases of the demo.
#[derive(Debug)]
pub(super) struct Releases {
    /// 1.0
    pub(super) first: ReleaseDirectory,
    /// 2.0
    pub(super) good: ReleaseDirectory,
    /// 3.0
    pub(super) bad: ReleaseDirectory,
    /// 4.0
    pub(super) fixed: ReleaseDirectory,
}

#[derive(Debug)]
pub(super) struct Testbed {
    /// Declared first so that it drops first: services exit only once no request is pending.
    pub(super) load: Load,
    pub(super) events: EventStreams,
    pub(super) fleet: Fleet,
    sent: Vec<UploadCounter>,
    peak_bytes: u64,
}

/// Payload bytes that an agent has sent, across restarts.
#[derive(Clone, Copy, Debug, Default)]
struct UploadCounter {
    /// Total of earlier boots.
    before: u64,
    /// Last value read in the current boot.
    now: u64,
    /// Start time of the current boot, in Unix milliseconds.
    boot: u64,
}

/// Counters at one point in time, by machine index.
#[derive(Clone, Debug)]
pub(super) struct CounterSnapshot {
    /// Requests to each node.
    pub(super) requests: Vec<Requests>,
    /// Payload that each agent has sent.
    pub(super) sent: Vec<u64>,
}

impl Testbed {
    /// Creates the fleet under `root` and starts its agents.
    pub(super) fn start(root: &Path, binary: &Path, options: &DemoOptions) -> Result<Self, Problem> {
        let serves = options.own.is_none();
        let component = |machine: &Machine| vec![component(machine, binary, serves)];
        let mut fleet = Fleet::create(root, binary, options.nodes, component)?;
        fleet.start_all()?;
        let events = EventStreams::watch(fleet.machines().iter().map(Machine::client).collect());
        Ok(Self {
            events,
            load: Load::none(options.nodes),
            sent: vec![UploadCounter::default(); options.nodes],
            peak_bytes: 0,
            fleet,
        })
    }

    /// Starts one HTTP client per node.
    pub(super) fn start_load(&mut self) {
        let services: Vec<_> = self.fleet.machines().iter().map(Machine::service).collect();
        self.load = Load::start(&services);
    }

    /// Reads the agents' counters, and updates the totals that must outlast an agent's restart.
    pub(super) async fn snapshot(&mut self) -> CounterSnapshot {
        let requests = self.load.requests();
        let statuses = self.fleet.statuses().await;
        for (sent, status) in self.sent.iter_mut().zip(statuses) {
            let Some(status) = status else { continue };
            if sent.boot != status.started_unix_ms {
                *sent =
                    UploadCounter { before: sent.before + sent.now, now: 0, boot: status.started_unix_ms };
            }
            sent.now = status.counters.uploaded_bytes;
        }
        let peaks = self.fleet.machines().iter().filter_map(|machine| peak_resident_bytes(machine.pid()?));
        self.peak_bytes = peaks.max().unwrap_or(0).max(self.peak_bytes);
        CounterSnapshot { requests, sent: self.sent.iter().map(|sent| sent.before + sent.now).collect() }
    }

    /// Stops the clients, then the agents. Dropping does the same, but blocks.
    pub(super) async fn shut_down(self) {
        let Self { load, events, fleet, .. } = self;
        drop(load);
        drop(events);
        // Nothing useful can be done about a panic during shutdown.
        let _ = tokio::task::spawn_blocking(move || drop(fleet)).await;
    }

    /// The most private memory that any agent has now.
    pub(super) fn private_bytes(&self) -> u64 {
        self.fleet.machines().iter().filter_map(|machine| private_bytes(machine.pid()?)).max().unwrap_or(0)
    }

    /// Peak resident memory of any agent, as of the last snapshot.
    pub(super) fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }
}

/// The component's configuration: the demo's service if `serves`, otherwise files only.
fn component(machine: &Machine, binary: &Path, serves: bool) -> ComponentSection {
    let name = COMPONENT.to_owned();
    if !serves {
        return ComponentSection { name, ..ComponentSection::default() };
    }
    ComponentSection {
        name,
        run: vec![binary.display().to_string(), DEMO_SERVICE_COMMAND.to_owned(), ".".to_owned()],
        listen: vec![machine.service().to_string()],
        grace_ms: Some(GRACE_MS),
        ready: Some(ReadySection { notify_within_ms: READY_WITHIN_MS }),
    }
}

/// Creates the trees and builds the four releases. `own` holds the user's versions and the bad version's path.
pub(super) async fn prepare_releases(
    root: PathBuf,
    fleet: FleetDirectory,
    own: Option<(UserVersions, PathBuf)>,
) -> Result<Releases, Problem> {
    blocking(move || {
        let trees_path = root.join("trees");
        let (trees, probes) = match &own {
            None => (tree::generate(&trees_path, plans::FAIL_AFTER_MS)?, plans::service_probes()),
            Some((own, bad)) => (
                tree::from_user_versions(&trees_path, &own.old, &own.new, bad)?,
                plans::command_probes(&own.trial),
            ),
        };
        build_all(&root.join("releases"), &fleet, &trees, &probes)
    })
    .await
}

fn build_all(
    root: &Path,
    fleet: &FleetDirectory,
    trees: &Trees,
    probes: &[Probe],
) -> Result<Releases, Problem> {
    std::fs::create_dir_all(root).map_err(|error| Problem::writing(root, &error))?;
    let component = ComponentName::new(COMPONENT).expect("BUG: a valid name");
    let build = |sequence: u64, version: &str, tree: &Path, from: &[&ReleaseDirectory], plan: Plan| {
        let draft = Draft {
            component: component.clone(),
            kind: ComponentKind::Service,
            version: version.to_owned(),
            tree: tree.to_owned(),
            from: from.iter().map(|release| release.path().to_owned()).collect(),
            sequence,
            plan,
            needs_agent: AgentVersion::FIRST,
            out: root.join(version),
        };
        build_and_sign(fleet, &draft)
    };
    let waves = || plans::waves(probes.to_vec());
    let first = build(1, "1.0", &trees.first, &[], plans::installation(probes.to_vec()))?;
    let good = build(2, "2.0", &trees.good, &[&first], waves())?;
    let bad = build(3, "3.0", &trees.bad, &[&good], waves())?;
    let fixed = build(4, "4.0", &trees.fixed, &[&good], waves())?;
    Ok(Releases { first, good, bad, fixed })
}
