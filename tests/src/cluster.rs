//! A cluster of real agent processes on loopback, with helpers to publish releases and wait for the outcome. The
//! helpers panic on failure or timeout.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use groundswell_api::Client;
use groundswell_api::messages::{AgentStatus, StreamLine};
use groundswell_lab::demo::fleet::{Fleet, enrolment};
use groundswell_lab::demo::machine::{ComponentSection, Machine};
use groundswell_lab::demo::publisher::{Draft, blocking, build_and_sign, publish_to_agent};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use groundswell_release::directory::ReleaseDirectory;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::binary::swell;
use crate::permit::FleetPermit;
use crate::recordings::replay_all;
use crate::trees::{self, PAYLOAD_FILE, VERSION_FILE};

/// The component that all machines have.
pub const COMPONENT: &str = "files";
/// Generous, because other tests run concurrently.
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Bytes of a tree's payload.
pub const PAYLOAD_BYTES: usize = 256 * 1024;

/// A fleet whose agents write recordings, which are replayed and checked on drop. Field order is drop order: agents,
/// then files, then the permit.
pub struct Cluster {
    pub fleet: Fleet,
    directory: TempDir,
    _permit: FleetPermit,
}

impl Cluster {
    /// Creates `nodes` machines without starting their agents.
    pub fn create(nodes: usize) -> Self {
        Self::create_with(nodes, |_| component())
    }

    /// Like `create`, with each machine's own settings for the component.
    pub fn create_with(nodes: usize, component: impl Fn(&Machine) -> ComponentSection) -> Self {
        let permit = FleetPermit::acquire();
        let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("a directory");
        let component = |machine: &Machine| vec![component(machine)];
        let mut fleet = Fleet::create(directory.path(), swell(), nodes, component).expect("a fleet");
        (0..nodes).for_each(|at| fleet.machine(at).record());
        Self { fleet, directory, _permit: permit }
    }

    /// Starts `nodes` agents and waits until they are ready.
    pub async fn start(nodes: usize) -> Self {
        let mut cluster = Self::create(nodes);
        cluster.fleet.start_all().expect("agents");
        cluster.wait_ready().await;
        cluster
    }

    /// Waits until all agents are running, linked and able to sign.
    pub async fn wait_ready(&mut self) {
        self.fleet.wait_until_ready(TIMEOUT, |_| {}).await.expect("agents that are ready");
    }

    /// The cluster's temporary directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The indices of all machines.
    pub fn all_nodes(&self) -> Vec<usize> {
        (0..self.fleet.machines().len()).collect()
    }

    pub fn client(&self, index: usize) -> Client {
        self.fleet.client(index)
    }

    /// Writes the tree of `version` and returns a draft release with the default test plan.
    pub fn draft(&self, version: &str, sequence: u64) -> Draft {
        self.draft_with_size(version, sequence, PAYLOAD_BYTES)
    }

    /// Like `draft`, with a payload of `bytes` bytes.
    pub fn draft_with_size(&self, version: &str, sequence: u64, bytes: usize) -> Draft {
        let tree = self.path().join("trees").join(version);
        trees::write(&tree, version, bytes);
        Draft {
            component: ComponentName::new(COMPONENT).expect("a valid name"),
            kind: ComponentKind::Application,
            version: version.to_owned(),
            tree,
            from: Vec::new(),
            sequence,
            plan: trees::plan(),
            needs_agent: AgentVersion::FIRST,
            out: self.path().join(format!("release-{version}-{sequence}")),
        }
    }

    /// Builds and signs a release.
    pub async fn build(&self, draft: Draft) -> ReleaseDirectory {
        let fleet = self.fleet.directory().clone();
        blocking(move || build_and_sign(&fleet, &draft)).await.expect("a release")
    }

    /// Builds, signs and publishes a release of the default tree, with deltas from `from`.
    pub async fn release(
        &self,
        version: &str,
        sequence: u64,
        from: &[&ReleaseDirectory],
        plan: Plan,
    ) -> ReleaseDirectory {
        let mut draft = self.draft(version, sequence);
        draft.from = from.iter().map(|release| release.path().to_owned()).collect();
        draft.plan = plan;
        let release = self.build(draft).await;
        self.publish(&release, 0).await;
        release
    }

    pub async fn publish(&self, release: &ReleaseDirectory, index: usize) {
        publish_to_agent(release, &self.client(index)).await.expect("an agent that takes the release");
    }

    /// `None` if the agent does not answer.
    pub async fn status(&self, index: usize) -> Option<AgentStatus> {
        self.client(index).status().await.ok()
    }

    /// `None` if the agent does not answer or does not know the rollout.
    pub async fn rollout(&self, index: usize, rollout: RolloutId) -> Option<RolloutStatus> {
        self.status(index).await?.node.rollouts.into_iter().find(|known| known.rollout == rollout)
    }

    /// Reads the version in a machine's active slot from disk. Panics if the payload does not match it.
    pub fn active_version(&self, index: usize) -> Option<String> {
        let component = self.fleet.machines()[index].data().join("components").join(COMPONENT);
        // Resolve the link once, so that both files come from the same slot.
        let slot: PathBuf = component.join(std::fs::read_link(component.join("active")).ok()?);
        let version = std::fs::read_to_string(slot.join(VERSION_FILE)).expect("a slot has a version file");
        let payload = std::fs::read(slot.join(PAYLOAD_FILE)).expect("a slot has its payload");
        assert!(payload == trees::payload(&version, payload.len()), "the slot of {version} is damaged");
        Some(version)
    }

    /// Machine indices, sorted by their rank in the rollout.
    pub fn rank_order(&self, release: &ReleaseDirectory) -> Vec<usize> {
        let bundle = self.fleet.directory().read_bundle().expect("a bundle");
        let census = bundle.census().expect("a census");
        let roster = Roster::draw(release.rollout(), release.manifest(), census);
        roster.members.iter().map(|node| self.fleet.index_of(node).expect("a machine")).collect()
    }

    /// Waits until the given agents have confirmed `version` and have its files in their active slots.
    pub async fn wait_confirmed(&self, version: &str, nodes: &[usize]) {
        self.wait_until(&format!("{version} is confirmed on {nodes:?}"), async || {
            for index in nodes {
                let Some(status) = self.status(*index).await else { return false };
                let anchored = status.node.components.iter().any(|component| {
                    component.installed.anchor.as_ref().is_some_and(|slot| slot.version == version)
                        && component.installed.active.as_ref().is_some_and(|slot| slot.version == version)
                });
                if !anchored || self.active_version(*index).as_deref() != Some(version) {
                    return false;
                }
            }
            true
        })
        .await;
    }

    /// Waits until every agent reports `release` as stopped and runs `version`.
    pub async fn wait_stopped(&self, release: &ReleaseDirectory, version: &str) {
        let what =
            format!("everybody knows that {} was stopped, and runs {version}", release.manifest().version);
        self.wait_until(&what, async || {
            for index in self.all_nodes() {
                let rollout = self.rollout(index, release.rollout()).await;
                if rollout.is_none_or(|rollout| rollout.stopped_why.is_none())
                    || self.active_version(index).as_deref() != Some(version)
                {
                    return false;
                }
            }
            true
        })
        .await;
    }

    /// Polls `condition`. On timeout, panics with every agent's status.
    pub async fn wait_until(&self, what: &str, condition: impl AsyncFn() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !condition().await {
            assert!(Instant::now() < deadline, "timed out: {what}\n{}", self.describe().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asserts that `condition` holds for all of `time`.
    pub async fn assert_holds_for(&self, time: Duration, what: &str, condition: impl AsyncFn() -> bool) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            assert!(condition().await, "no longer true: {what}\n{}", self.describe().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Yields each agent's index as it reaches `stage`. May be called before the release is published.
    pub fn watch_stage(&self, rollout: RolloutId, stage: Stage) -> mpsc::Receiver<usize> {
        let (found, first) = mpsc::channel(self.fleet.machines().len());
        for index in self.all_nodes() {
            let (client, found) = (self.client(index), found.clone());
            tokio::spawn(async move {
                let Ok(mut events) = client.events(0).await else { return };
                while let Ok(Some(line)) = events.next().await {
                    if let StreamLine::Event(line) = line
                        && let Event::Stage { rollout: of, to, .. } = line.event
                        && (of, to) == (rollout, stage)
                    {
                        // The receiver may be dropped after the first message.
                        let _ = found.send(index).await;
                        return;
                    }
                }
            });
        }
        first
    }

    /// Enrols a new machine, submits the census to agent 0, and starts the new agent. Returns its index.
    pub async fn join(&mut self, name: &str) -> usize {
        let machine = Machine::new(self.path(), name).expect("a machine");
        let directory = self.fleet.directory().clone();
        let mut bundle = directory.read_bundle().expect("a bundle");
        let keys = directory.read_keys().expect("keys");
        enrol(&mut bundle, &[enrolment(machine.node())], AgentVersion::FIRST, &keys).expect("enrolled");
        bundle.write(&directory.bundle_path()).expect("written");
        let census = bundle.census_fact().expect("a census").signed.clone();
        self.client(0).submit(&census).await.expect("an agent that takes the census");
        self.add_and_start(machine)
    }

    /// Adds and starts a machine without enrolling it. Returns its index.
    pub fn add_unenrolled(&mut self, name: &str) -> usize {
        let machine = Machine::new(self.path(), name).expect("a machine");
        self.add_and_start(machine)
    }

    fn add_and_start(&mut self, mut machine: Machine) -> usize {
        machine.record();
        let bundle = self.fleet.directory().bundle_path();
        let file = machine.agent_file(&bundle, self.fleet.bootstrap(), vec![component()]);
        machine.configure(&file).expect("a configuration");
        let index = self.fleet.add(machine);
        self.fleet.start(index).expect("an agent");
        index
    }

    /// Every agent's status, for failure messages.
    async fn describe(&self) -> String {
        let mut text = String::new();
        for index in self.all_nodes() {
            let name = self.fleet.machines()[index].name();
            let Some(status) = self.status(index).await else {
                text += &format!("{name}: no answer\n");
                continue;
            };
            let node = status.node;
            text += &format!(
                "{name}: {} links, signing {:?}, active {:?}\n",
                status.counters.links,
                node.signing,
                self.active_version(index)
            );
            for rollout in node.rollouts {
                text += &format!(
                    "    {} open {}, {:?}, hold {:?}, ending {:?}, {:?}, term {}\n",
                    rollout.version,
                    rollout.open,
                    rollout.my_stage,
                    rollout.hold,
                    rollout.ending,
                    rollout.tally,
                    rollout.term
                );
            }
        }
        text
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.fleet.shut_down();
        let played = replay_all(self.fleet.machines());
        // Avoid a double panic.
        if !std::thread::panicking() {
            played.expect("every recording replays identically");
        }
    }
}

/// The component that all machines have: files, no process.
pub fn component() -> ComponentSection {
    ComponentSection { name: COMPONENT.to_owned(), ..ComponentSection::default() }
}
