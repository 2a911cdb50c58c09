//! A simulated machine: a protocol node, its disk and its services.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use groundswell_protocol::device::message::Line;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::node::Input;
use groundswell_protocol::node::upgrades::UpgradePhase;
use groundswell_protocol::node::{Config, Entropy, Node, Record, WriteId};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;

use super::reader::CachingReader;

/// How the disk responds to writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskMode {
    /// Writes become durable.
    Healthy,
    /// Writes stay queued and are not acknowledged.
    Stalled,
    /// Writes are reported as failed.
    Failing,
}

/// A queued disk operation.
#[derive(Clone, Debug)]
pub(crate) enum DiskOp {
    Write(WriteId, Record),
    Forget(Vec<u8>),
}

pub(crate) struct Disk {
    pub(crate) mode: DiskMode,
    pub(crate) durable: BTreeMap<Vec<u8>, Record>,
    pub(crate) queue: VecDeque<DiskOp>,
    /// Counted across restarts.
    pub(crate) write_count: u64,
}

impl Disk {
    /// Makes everything up to write `id` durable.
    pub(crate) fn flush(&mut self, id: WriteId, fleet: FleetId) {
        while let Some(work) = self.queue.pop_front() {
            match work {
                DiskOp::Write(number, record) => {
                    self.durable.insert(record.key(fleet), record);
                    if number >= id {
                        break;
                    }
                }
                DiskOp::Forget(key) => {
                    self.durable.remove(&key);
                }
            }
        }
    }

    pub(crate) fn last_pending_write(&self) -> Option<WriteId> {
        self.queue.iter().rev().find_map(|work| match work {
            DiskOp::Write(id, _) => Some(*id),
            DiskOp::Forget(_) => None,
        })
    }

    /// Drops all queued operations except writes before `id`.
    pub(crate) fn fail(&mut self, id: WriteId) {
        self.queue.retain(|work| matches!(work, DiskOp::Write(number, _) if *number < id));
    }
}

pub(crate) struct Machine {
    pub(crate) key: KeyPair,
    pub(crate) id: NodeId,
    pub(crate) components: BTreeSet<ComponentName>,
    pub(crate) reader: Arc<CachingReader>,
    pub(crate) version: AgentVersion,
    pub(crate) platform: Option<&'static str>,
    /// Exactly on a device.
    pub(crate) line: Option<Line>,
    /// Absent while the agent is down.
    pub(crate) node: Option<Node>,
    /// Incremented on each boot and crash, to discard callbacks scheduled earlier.
    pub(crate) generation: u64,
    pub(crate) disk: Disk,
    /// The running tree of each component.
    pub(crate) runs: BTreeMap<ComponentName, Digest>,
    /// What the slot link points at; survives a crash.
    pub(crate) slot: BTreeMap<ComponentName, Digest>,
    /// Stops reported since the last boot.
    pub(crate) stops: BTreeSet<RolloutId>,
    /// Crash when `write_count` reaches this value.
    pub(crate) crash_at_write: Option<u64>,
    /// Its driver has recorded that an upgrade has begun here.
    pub(crate) is_out_of_service: bool,
}

impl Machine {
    pub(crate) fn new(key: KeyPair, components: BTreeSet<ComponentName>, reader: Arc<CachingReader>) -> Self {
        Self {
            id: key.public(),
            key,
            components,
            reader,
            version: AgentVersion::OWN,
            platform: None,
            line: None,
            node: None,
            generation: 0,
            disk: Disk {
                mode: DiskMode::Healthy,
                durable: BTreeMap::new(),
                queue: VecDeque::new(),
                write_count: 0,
            },
            runs: BTreeMap::new(),
            slot: BTreeMap::new(),
            stops: BTreeSet::new(),
            crash_at_write: None,
            is_out_of_service: false,
        }
    }

    /// Starts the agent from what is durable.
    pub(crate) fn boot(&mut self, fleet: FleetId) {
        self.generation += 1;
        self.stops.clear();
        let config = Config { fleet, key: self.key.clone(), components: self.components.clone() };
        let salt = [&self.id.0[..], &self.generation.to_le_bytes()].concat();
        let records: Vec<Record> = self.disk.durable.values().rev().cloned().collect();
        let entropy = Entropy(Digest::of(&salt).0);
        let mut node = Node::reading(config, records, entropy, self.reader.clone());
        if let Some(platform) = self.platform {
            node.effects_of(Time(0), Input::Platform(platform.to_owned()));
        }
        if let Some(line) = self.line {
            node.effects_of(Time(0), Input::Device(line));
        }
        if self.is_out_of_service {
            node.effects_of(Time(0), Input::Upgrading(UpgradePhase::OutOfService));
        }
        self.node = Some(node.as_version(self.version));
    }

    /// Kills the agent and its services. Pending writes are lost.
    pub(crate) fn crash(&mut self) {
        self.node = None;
        self.generation += 1;
        self.disk.queue.clear();
        self.runs.clear();
    }
}
