//! One simulated machine: a protocol node with a disk, slots and a service.
//!
//! Only [`disk::Disk`] and [`slots::SimSlots`] survive [`Machine::crash`]. A machine never touches another:
//! [`Machine::handle`] produces effects, and the world performs them.

pub mod clock;
pub mod disk;
pub(crate) mod draws;
pub mod effects;
pub mod fetch;
pub mod load;
pub mod message;
pub mod parts;
pub mod reader;
pub mod records;
pub mod service;
pub mod signature_cache;
pub mod slots;

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Wanted;
use groundswell_protocol::node::status::RolloutProgress;
use groundswell_protocol::node::{Config, Input, Node, Record, Status, TableSize};
use groundswell_protocol::small_map::SmallMap;
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::version::AgentVersion;

use crate::generator::Generator;
use crate::scenario::DiskFault;
use crate::time::Moment;
use clock::SimClock;
use disk::Disk;
use effects::EffectBuffer;
use fetch::Fetch;
use reader::CachingReader;
use service::Prober;
use slots::SimSlots;

/// Upper bound of the random clock origin, which exposes any comparison of clocks across machines.
const CLOCK_ORIGIN_MILLISECONDS: u64 = 1_000_000_000;

pub struct Machine {
    pub index: u32,
    pub id: NodeId,
    pub version: AgentVersion,
    pub disk: Disk,
    pub clock: SimClock,
    pub slots: SmallMap<ComponentName, SimSlots>,
    pub probing: SmallMap<ComponentName, Prober>,
    /// When each component's service was started.
    pub running_since: SmallMap<ComponentName, Moment>,
    /// When the last requested switch finishes. Switches run in request order.
    pub switches_end: Moment,
    pub fetching: SmallMap<RolloutId, Fetch>,
    pub staging: BTreeSet<RolloutId>,
    /// Boot generation, incremented on every start and crash. Events from an earlier one are ignored.
    pub boot: u32,
    /// Time and serial number of the one valid wake-up in the queue.
    pub armed: Option<(Moment, u64)>,
    /// When the core was last woken, and how many times at that moment.
    pub woken: (Moment, u32),
    /// The machine is off with no restart scheduled; only a scenario step can bring it back.
    pub awaits_power_on: bool,
    /// Whether it has lost state that older versions need.
    pub state_corrupted: bool,
    /// The slots at the start of a `Forgets` fault. A crash restores them.
    slots_before_fault: Option<SmallMap<ComponentName, SimSlots>>,
    /// Records and slots saved by `take_snapshot`.
    snapshot: Option<(Vec<Record>, SmallMap<ComponentName, SimSlots>)>,
    config: Config,
    reader: Arc<CachingReader>,
    node: Option<Node>,
    generator: Generator,
}

impl Machine {
    /// Creates a machine that is powered off.
    pub fn new(index: u32, config: Config, reader: Arc<CachingReader>, root: &Generator) -> Self {
        let generator = root.split("machine", u64::from(index));
        let slots = config.components.iter().map(|c| (c.clone(), SimSlots::default())).collect();
        Self {
            index,
            id: config.key.public(),
            version: AgentVersion::OWN,
            disk: Disk::default(),
            clock: SimClock::default(),
            slots,
            probing: SmallMap::default(),
            running_since: SmallMap::default(),
            switches_end: Moment::default(),
            fetching: SmallMap::default(),
            staging: BTreeSet::new(),
            boot: 0,
            armed: None,
            woken: (Moment::default(), 0),
            awaits_power_on: false,
            state_corrupted: false,
            slots_before_fault: None,
            snapshot: None,
            config,
            reader,
            node: None,
            generator,
        }
    }

    /// Whether the agent runs.
    pub fn is_on(&self) -> bool {
        self.node.is_some()
    }

    /// Starts the agent from the records on disk.
    pub fn start(&mut self) {
        self.boot += 1;
        self.clock.restart(self.generator.below(CLOCK_ORIGIN_MILLISECONDS));
        let entropy = groundswell_protocol::node::Entropy(self.generator.bytes32());
        let reader = Arc::clone(&self.reader);
        let node = Node::reading(self.config.clone(), self.disk.records(), entropy, reader);
        self.node = Some(node.as_version(self.version));
        self.armed = None;
    }

    /// Simulates a power failure. Returns the records that became durable without being acknowledged.
    pub fn crash(&mut self) -> Vec<Record> {
        self.boot += 1;
        self.node = None;
        self.probing.clear();
        self.fetching.clear();
        self.staging.clear();
        self.switches_end = Moment::default();
        self.armed = None;
        if let Some(slots) = &self.slots_before_fault {
            self.slots = slots.clone();
        }
        self.disk.crash(&mut self.generator)
    }

    pub fn inject_disk_fault(&mut self, fault: DiskFault) {
        self.disk.inject_fault(fault);
        if self.disk.loses_writes() && self.slots_before_fault.is_none() {
            self.slots_before_fault = Some(self.slots.clone());
        }
    }

    pub fn clear_disk_fault(&mut self, fault: DiskFault) {
        self.disk.clear_fault(fault);
        if !self.disk.loses_writes() {
            self.slots_before_fault = None;
        }
    }

    pub fn take_snapshot(&mut self) {
        self.snapshot = Some((self.disk.records(), self.slots.clone()));
    }

    /// The machine must be off.
    pub fn restore_snapshot(&mut self, fleet: FleetId) {
        if let Some((records, slots)) = self.snapshot.clone() {
            self.disk.replace(records.into_iter().map(|record| (record.key(fleet).into(), record)));
            self.slots = slots;
            self.persist_slots();
        }
    }

    /// Reinstalls the machine with these records and active trees. The machine must be off.
    pub fn wipe(&mut self, fleet: FleetId, records: Vec<Record>, trees: &[(ComponentName, Digest)]) {
        self.disk.replace(records.into_iter().map(|record| (record.key(fleet).into(), record)));
        self.state_corrupted = false;
        self.slots.clear();
        self.install(trees);
        self.persist_slots();
    }

    /// If the disk still forgets writes, the next crash goes back to these slots, as it does with the records.
    fn persist_slots(&mut self) {
        self.slots_before_fault = self.disk.loses_writes().then(|| self.slots.clone());
    }

    /// Puts each tree into a slot, and makes it active.
    pub fn install(&mut self, trees: &[(ComponentName, Digest)]) {
        for (component, tree) in trees {
            let slots = self.slots_of(component);
            slots.trees.insert(*tree);
            slots.active = Some(*tree);
        }
    }

    /// Passes an input to the core. Does nothing while the machine is off.
    pub fn handle(&mut self, now: Moment, input: Input<'_>, effects: &mut EffectBuffer) {
        let time = self.core_time(now);
        if let Some(node) = &mut self.node {
            node.handle(time, input, effects);
        }
    }

    /// When the core wants to be woken.
    pub fn deadline(&self) -> Option<Moment> {
        let time = self.node.as_ref()?.next_deadline()?;
        Some(self.clock.reaches(time.0))
    }

    /// `None` while the machine is off.
    pub fn status(&self, now: Moment) -> Option<Status> {
        Some(self.node.as_ref()?.status(self.core_time(now)))
    }

    /// `None` if the machine is off or does not track the rollout.
    pub fn progress(&self, rollout: RolloutId) -> Option<RolloutProgress> {
        self.node.as_ref()?.standing(rollout)
    }

    pub fn seat(&self, component: &ComponentName) -> Option<u16> {
        self.node.as_ref()?.seat(component)
    }

    /// What the core wants measured; `None` while the machine is off.
    pub fn wanted(&self, component: &ComponentName) -> Option<Wanted> {
        self.node.as_ref()?.wanted(component)
    }

    pub fn is_on_trial(&self, component: &ComponentName) -> bool {
        let installed = self.node.as_ref().and_then(|node| node.installed(component));
        installed.is_some_and(|installed| installed.trial.is_some())
    }

    /// The core's table sizes and number of pending writes; empty while the machine is off.
    pub fn sizes(&self) -> (Vec<TableSize>, usize) {
        self.node.as_ref().map_or((Vec::new(), 0), |node| (node.sizes(), node.writes_under_way()))
    }

    /// The live members of its site according to the core; empty while the machine is off.
    pub fn site(&self, now: Moment) -> Vec<NodeId> {
        self.node.as_ref().map_or_else(Vec::new, |node| node.site(self.core_time(now)).1)
    }

    pub fn rng(&mut self) -> &mut Generator {
        &mut self.generator
    }

    /// A component's slots, created empty if missing.
    pub fn slots_of(&mut self, component: &ComponentName) -> &mut SimSlots {
        self.slots.get_or_insert_with(component, SimSlots::default)
    }

    /// What its monotonic clock shows.
    pub fn core_time(&self, now: Moment) -> Time {
        Time(self.clock.monotonic_ms(now))
    }
}
