//! One simulated machine: a protocol node with a disk, slots and a service.
//!
//! Only [`disk::Disk`] and [`slots::Slots`] survive [`Machine::crash`]. A machine never touches another:
//! [`Machine::handle`] produces effects, and the world performs them.

pub mod clock;
pub mod disk;
pub mod effects;
pub mod fetch;
pub mod message;
pub mod notary;
pub mod parts;
pub mod reader;
pub mod records;
pub mod service;
pub mod slots;

use std::collections::BTreeSet;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::few::Few;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Standing;
use groundswell_protocol::node::{Config, Input, Node, Record, Size, Status};
use groundswell_protocol::time::Time;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;

use crate::generator::Generator;
use crate::scenario::DiskFault;
use crate::world::queue::Moment;
use clock::Clock;
use disk::Disk;
use effects::Effects;
use fetch::Fetch;
use reader::Remembering;
use service::Probing;
use slots::Slots;

/// Upper bound of the random clock origin, which exposes any comparison of clocks across machines.
const CLOCK_ORIGIN_MILLISECONDS: u64 = 1_000_000_000;

pub struct Machine {
    pub place: u32,
    pub id: NodeId,
    pub disk: Disk,
    pub clock: Clock,
    pub slots: Few<ComponentName, Slots>,
    pub probing: Few<ComponentName, Probing>,
    /// When each component's service was started.
    pub running_since: Few<ComponentName, Moment>,
    /// When the last requested switch finishes. Switches run in request order.
    pub switches_end: Moment,
    pub fetching: Few<RolloutId, Fetch>,
    pub staging: BTreeSet<RolloutId>,
    /// Boot generation, incremented on every start and crash. Events from an earlier one are ignored.
    pub life: u32,
    /// Time and serial number of the one valid wake-up in the queue.
    pub armed: Option<(Moment, u64)>,
    /// When the core was last woken, and how many times at that moment.
    pub woken: (Moment, u32),
    /// The machine is off with no restart scheduled; only a scenario step can bring it back.
    pub buried: bool,
    /// Whether it has lost state that older versions need.
    pub spoiled: bool,
    /// The slots at the start of a `Forgets` fault. A crash restores them.
    forgotten: Option<Few<ComponentName, Slots>>,
    /// Records and slots saved by `take_snapshot`.
    image: Option<(Vec<Record>, Few<ComponentName, Slots>)>,
    config: Config,
    reader: Arc<Remembering>,
    node: Option<Node>,
    generator: Generator,
}

impl Machine {
    /// Creates a machine that is powered off.
    pub fn new(place: u32, config: Config, reader: Arc<Remembering>, root: &Generator) -> Self {
        let generator = root.split("machine", u64::from(place));
        let slots = config.components.iter().map(|c| (c.clone(), Slots::default())).collect();
        Self {
            place,
            id: config.key.public(),
            disk: Disk::default(),
            clock: Clock::default(),
            slots,
            probing: Few::default(),
            running_since: Few::default(),
            switches_end: Moment::default(),
            fetching: Few::default(),
            staging: BTreeSet::new(),
            life: 0,
            armed: None,
            woken: (Moment::default(), 0),
            buried: false,
            spoiled: false,
            forgotten: None,
            image: None,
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
        self.life += 1;
        self.clock.restart(self.generator.below(CLOCK_ORIGIN_MILLISECONDS));
        let entropy = groundswell_protocol::node::Entropy(self.generator.bytes32());
        let reader = Arc::clone(&self.reader);
        self.node = Some(Node::reading(self.config.clone(), self.disk.records(), entropy, reader));
        self.armed = None;
    }

    /// Simulates a power failure. Returns the records that became durable without being acknowledged.
    pub fn crash(&mut self) -> Vec<Record> {
        self.life += 1;
        self.node = None;
        self.probing.clear();
        self.fetching.clear();
        self.staging.clear();
        self.switches_end = Moment::default();
        self.armed = None;
        if let Some(slots) = &self.forgotten {
            self.slots = slots.clone();
        }
        self.disk.crash(&mut self.generator)
    }

    pub fn ail(&mut self, fault: DiskFault) {
        self.disk.ail(fault);
        if self.disk.forgets() && self.forgotten.is_none() {
            self.forgotten = Some(self.slots.clone());
        }
    }

    pub fn mend_disk(&mut self, fault: DiskFault) {
        self.disk.mend(fault);
        if !self.disk.forgets() {
            self.forgotten = None;
        }
    }

    pub fn take_image(&mut self) {
        self.image = Some((self.disk.records(), self.slots.clone()));
    }

    /// The machine must be off.
    pub fn put_image_back(&mut self, fleet: FleetId) {
        if let Some((records, slots)) = self.image.clone() {
            self.disk.replace(records.into_iter().map(|record| (record.key(fleet).into(), record)));
            self.slots = slots;
            self.forgotten = None;
        }
    }

    /// Reinstalls the machine with these records and one active tree. The machine must be off.
    pub fn wipe(
        &mut self,
        fleet: FleetId,
        records: Vec<Record>,
        component: &ComponentName,
        tree: Option<Digest>,
    ) {
        self.disk.replace(records.into_iter().map(|record| (record.key(fleet).into(), record)));
        self.spoiled = false;
        let slots = Slots { active: tree, trees: tree.into_iter().collect(), ..Slots::default() };
        self.slots = std::iter::once((component.clone(), slots)).collect();
        self.forgotten = None;
    }

    /// Passes an input to the core. Does nothing while the machine is off.
    pub fn handle(&mut self, now: Moment, input: Input<'_>, effects: &mut Effects) {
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
    pub fn standing(&self, rollout: RolloutId) -> Option<Standing> {
        self.node.as_ref()?.standing(rollout)
    }

    /// The core's table sizes and number of pending writes; empty while the machine is off.
    pub fn sizes(&self) -> (Vec<Size>, usize) {
        self.node.as_ref().map_or((Vec::new(), 0), |node| (node.sizes(), node.writes_under_way()))
    }

    /// The live members of its site according to the core; empty while the machine is off.
    pub fn site(&self, now: Moment) -> Vec<NodeId> {
        self.node.as_ref().map_or_else(Vec::new, |node| node.site(self.core_time(now)).1)
    }

    pub fn luck(&mut self) -> &mut Generator {
        &mut self.generator
    }

    /// A component's slots, created empty if missing.
    pub fn slots_of(&mut self, component: &ComponentName) -> &mut Slots {
        self.slots.get_or_insert_with(component, Slots::default)
    }

    fn core_time(&self, now: Moment) -> Time {
        Time(self.clock.shows(now))
    }
}
