//! Releases of the component `files` that are built in this process, so that tests can choose every field.

use std::sync::mpsc::{self, Receiver};

use groundswell_api::messages::StreamLine;
use groundswell_lab::demo::fleet::enrolment;
use groundswell_lab::demo::publisher::{Draft, build_and_sign, publish_to_agent};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::directory::ReleaseDirectory;

use super::trees::{self, PAYLOAD_FILE, VERSION_FILE};
use crate::support::{DEADLINE, Fleet, Machine, SWELL, block_on, component, recordings, spawn, until};

/// The component that all machines have.
pub(super) const COMPONENT: &str = "files";
/// Bytes of a tree's payload.
pub(super) const PAYLOAD_BYTES: usize = 256 * 1024;

/// Its agents do not run yet, and will record themselves.
pub(super) fn offline(count: usize) -> Fleet {
    offline_with(count, |_| String::new())
}

/// `lines` go into each machine's section of the component.
pub(super) fn offline_with(count: usize, lines: impl Fn(&Machine) -> String) -> Fleet {
    let mut fleet = Fleet::enrolled(count, |machine| component(COMPONENT) + &lines(machine));
    for index in fleet.all() {
        recordings::enable(fleet.machine_mut(index));
    }
    fleet
}

pub(super) fn begin(count: usize) -> Fleet {
    let mut fleet = offline(count);
    fleet.start_all();
    fleet
}

/// Lines with which a machine runs the demo's service.
pub(super) fn demo_service(machine: &Machine) -> String {
    format!(
        "run = ['{SWELL}', 'demo-service', '.']\nlisten = ['{}']\ngrace_ms = 3000\nready.notify_within_ms = 20000\n",
        machine.service()
    )
}

/// The agents that reach a stage, in their order.
pub(super) struct Arrivals(Receiver<usize>);

impl Arrivals {
    #[track_caller]
    pub(super) fn next(&self) -> usize {
        self.0.recv_timeout(DEADLINE).expect("an agent that reaches the stage")
    }
}

impl Fleet {
    /// Writes the tree of `version` and returns a draft release with the default test plan.
    pub(super) fn draft(&self, version: &str, sequence: u64) -> Draft {
        self.draft_with_size(version, sequence, PAYLOAD_BYTES)
    }

    /// Like `draft`, with a payload of `bytes` bytes.
    pub(super) fn draft_with_size(&self, version: &str, sequence: u64, bytes: usize) -> Draft {
        let tree = self.path("trees").join(version);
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
            out: self.path(&format!("release-{version}-{sequence}")),
        }
    }

    pub(super) fn signed(&self, draft: &Draft) -> ReleaseDirectory {
        build_and_sign(&self.directory(), draft).expect("a release")
    }

    pub(super) fn publish_to(&self, release: &ReleaseDirectory, index: usize) {
        block_on(publish_to_agent(release, &self.client(index))).expect("an agent that takes the release");
    }

    /// Builds, signs and publishes a release of the default tree, with deltas from `from`.
    pub(super) fn publish_tree(
        &self,
        version: &str,
        sequence: u64,
        from: &[&ReleaseDirectory],
        plan: Plan,
    ) -> ReleaseDirectory {
        let from = from.iter().map(|release| release.path().to_owned()).collect();
        let release = self.signed(&Draft { from, plan, ..self.draft(version, sequence) });
        self.publish_to(&release, 0);
        release
    }

    /// `None` if the agent does not answer or does not know the rollout.
    pub(super) fn rollout(&self, index: usize, rollout: RolloutId) -> Option<RolloutStatus> {
        self.machine(index).status()?.node.rollouts.into_iter().find(|known| known.rollout == rollout)
    }

    /// Whether all these agents know the rollout in such a state.
    pub(super) fn all_see(
        &self,
        nodes: &[usize],
        rollout: RolloutId,
        holds: impl Fn(&RolloutStatus) -> bool,
    ) -> bool {
        nodes.iter().all(|index| self.rollout(*index, rollout).is_some_and(|known| holds(&known)))
    }

    /// Reads the version in a machine's active slot from disk. Panics if the payload does not match it.
    pub(super) fn active_version(&self, index: usize) -> Option<String> {
        let component = self.machine(index).data("components").join(COMPONENT);
        // Resolve the link once, so that both files come from the same slot.
        let slot = component.join(std::fs::read_link(component.join("active")).ok()?);
        let version = std::fs::read_to_string(slot.join(VERSION_FILE)).expect("a slot has a version file");
        let payload = std::fs::read(slot.join(PAYLOAD_FILE)).expect("a slot has its payload");
        assert!(payload == trees::payload(&version, payload.len()), "the slot of {version} is damaged");
        Some(version)
    }

    /// Whether the active slots of all these machines hold this version.
    pub(super) fn all_hold(&self, nodes: &[usize], version: &str) -> bool {
        nodes.iter().all(|index| self.active_version(*index).as_deref() == Some(version))
    }

    /// The machines' places, sorted by their rank in the rollout.
    pub(super) fn rank_order(&self, release: &ReleaseDirectory) -> Vec<usize> {
        let bundle = self.directory().read_bundle().expect("a bundle");
        let roster = Roster::draw(release.rollout(), release.manifest(), bundle.census().expect("a census"));
        roster.members.iter().map(|node| self.place_of(node)).collect()
    }

    /// Waits until the given agents have confirmed `version` and have its files in their active slots.
    #[track_caller]
    pub(super) fn until_installed(&self, version: &str, nodes: &[usize]) {
        let has_confirmed = |index: &usize| {
            let mut components =
                self.machine(*index).status().into_iter().flat_map(|status| status.node.components);
            components.any(|component| {
                component.installed.anchor.is_some_and(|slot| slot.version == version)
                    && component.installed.active.is_some_and(|slot| slot.version == version)
            })
        };
        until(&format!("{version} confirmed on {nodes:?}"), || {
            nodes.iter().all(has_confirmed) && self.all_hold(nodes, version)
        });
    }

    /// Waits until every agent reports `release` as stopped and runs `version`.
    #[track_caller]
    pub(super) fn until_taken_back(&self, release: &ReleaseDirectory, version: &str) {
        until(&format!("the stop of {}, and {version} everywhere", release.manifest().version), || {
            self.all_see(&self.all(), release.rollout(), |known| known.stopped_why.is_some())
                && self.all_hold(&self.all(), version)
        });
    }

    /// May be called before the release is published.
    pub(super) fn watch_stage(&self, rollout: RolloutId, stage: Stage) -> Arrivals {
        let (found, arrivals) = mpsc::channel();
        for index in self.all() {
            let client = self.client(index);
            let found = found.clone();
            spawn(async move {
                let Ok(mut events) = client.events(0).await else { return };
                while let Ok(Some(line)) = events.next().await {
                    if let StreamLine::Event(line) = line
                        && let Event::Stage { rollout: of, to, .. } = line.event
                        && (of, to) == (rollout, stage)
                    {
                        // The receiver may be dropped after the first message.
                        let _ = found.send(index);
                        return;
                    }
                }
            });
        }
        Arrivals(arrivals)
    }

    /// Enrols a new machine and starts its agent. Returns its place.
    pub(super) fn add_member(&mut self, name: &str) -> usize {
        let index = self.add(name);
        self.enrol(&[enrolment(self.machine(index).node())]);
        self.add_stranger(name)
    }

    /// Starts the agent of a new machine without enrolling it. Returns its place.
    pub(super) fn add_stranger(&mut self, name: &str) -> usize {
        let index = self.add(name);
        self.configure(index, &component(COMPONENT));
        recordings::enable(self.machine_mut(index));
        self.start(index);
        index
    }
}
