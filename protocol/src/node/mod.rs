//! The state machine of one node.
//!
//! [`Node::handle`] takes one [`Input`] and passes the resulting effects to an [`Outbox`]. [`Node::next_deadline`] says
//! when to send `Input::Wake`. The node is level-triggered: after every relevant input it re-evaluates its state and
//! does what is due, so an effect lost in a crash is simply due again.
//!
//! | file | purpose |
//! |---|---|
//! | `reader`, `accept`, `merge` | decode, validate and apply a fact |
//! | `timers`, `schedule` | all timers, the pass over due work, and when it can be skipped |
//! | `rollout`, `rollouts` | one tracked rollout; queries across all |
//! | `juror`, `inquiry` | open, propose, elect, stop; ask other jurors for missing facts |
//! | `rings`, `bundles` | what stands before the next ring; the parts of a bundle |
//! | `deferring`, `clocks` | windows and pins; the time that they go by |
//! | `upgrades` | what differs for an upgrade of the operating system |
//! | `leasing`, `granting`, `roll_call` | leases: asking for them, giving them, and finding who is down in a large fleet |
//! | `placing`, `replicas` | seats and their messages; this machine's replicas |
//! | `handing_over` | asks earlier committees whether they have given way |
//! | `install` | stage, activate, try, confirm and revert on this machine |
//! | `measured` | measurements on this machine, and the state of its rules |
//! | `beacons`, `installed`, `resting`, `quiet` | heartbeats, the component lists in them, their pace while all wait, and their way while idle |
//! | `devices` | check-ins, on both sides; consents; releases from a file |
//! | `behind` | which machines lack a done release, and why |
//! | `syncing`, `relays` | anti-entropy; the rate limit on gossip |
//! | `versions` | mixed agent versions |
//! | `large_fleet`, `circle`, `distant` | without a full mesh: who gets votes and beacons, their way there, and far syncs |
//! | `packing`, `pulling` | without a full mesh: the short form of a rollout's facts; offering them by name |
//! | `openings`, `presence` | in a large fleet: the way of the ballots that open a wave; a member's word that it is there |
//! | `offers`, `publishers` | without a full mesh: documents from neighbour to neighbour; finding who has published |
//! | `signing`, `signing_source`, `writes` | own facts: recover first, sign, persist, then send |
//! | `waiver`, `leaving` | going on without absent jurors; an orderly end of the agent |
//! | `signers`, `withdrawn` | who signed a document; the effect of removing keys |
//! | `succession`, `retention`, `tombstones` | which release supersedes which; retiring old rollouts |
//! | `recall` | stopping a done release under watch; the release before it, in reserve |
//! | `restore`, `report`, `sizes` | start from records; status; table sizes |

mod accept;
mod beacons;
mod behind;
mod bundles;
mod circle;
mod clocks;
mod deferring;
mod devices;
mod distant;
mod effects;
pub mod entropy;
pub mod event;
mod granting;
mod handing_over;
pub mod input;
mod inquiry;
pub(crate) mod install;
mod installed;
mod juror;
mod large_fleet;
mod leasing;
mod leaving;
mod measured;
mod merge;
mod offers;
mod openings;
pub mod outbox;
mod packing;
mod placing;
mod presence;
mod publishers;
mod pulling;
mod quiet;
pub mod reader;
mod recall;
pub mod record;
mod relays;
mod replicas;
mod report;
mod resting;
mod restore;
mod retention;
mod rings;
mod roll_call;
mod rollbacks;
mod rollout;
mod rollouts;
mod schedule;
mod signers;
mod signing;
mod signing_source;
mod sizes;
pub mod status;
mod succession;
mod syncing;
mod timers;
mod tombstones;
pub mod upgrades;
mod versions;
mod waiver;
mod withdrawn;
mod writes;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::beacons::{Beacons, FreezeWatch};
use self::clocks::Clocks;
use self::devices::{CheckIns, Hub};
use self::entropy::Generator;
use self::install::Component;
use self::installed::InstalledElsewhere;
use self::leasing::Leasing;
use self::placing::Placing;
use self::reader::{DecodedFrame, Reader, Strict};
use self::relays::Relays;
use self::rollouts::Rollouts;
use self::schedule::Schedule;
use self::signing::Signer;
use self::signing_source::SigningSource;
use self::syncing::Syncs;
use self::tombstones::Tombstones;
use self::versions::Versions;
use self::writes::Writes;
use crate::bounds::FRAME_MAX;
use crate::facts::{BadFact, Fact, Registers, RolloutId, SignedFact, valid_addresses};
use crate::identity::{KeyPair, NodeId, Signature};
use crate::lease::budget::book::Book;
use crate::lease::budget::roll::Roll;
use crate::marks::mark;
use crate::rollout::freshness::Freshness;
use crate::small_map::{SmallMap, SmallSet};
use crate::time::Time;
use crate::trust::census::{Labels, Members};
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;
use crate::trust::pin::Pin;
use crate::trust::policy::FleetId;
use crate::trust::store::Trust;
use crate::version::AgentVersion;
use crate::wire::frame::{BadFrame, FRAME_VERSION, Frame};

pub use effects::{Effect, Effects};
pub use entropy::Entropy;
pub use event::{Event, Refusal};
pub use input::{DriverError, Input, Via, WriteId};
pub use outbox::{DeltaStep, InputVerdict, Outbox, Recipe, Work};
pub use record::Record;
pub use signers::SignedBy;
pub use sizes::TableSize;
pub use status::Status;
pub use versions::{DocumentName, NewerDocument};

#[derive(Clone, Debug)]
pub struct Config {
    pub fleet: FleetId,
    pub key: KeyPair,
    /// The components configured on this machine.
    pub components: BTreeSet<ComponentName>,
}

/// One node of a fleet.
pub struct Node {
    fleet: FleetId,
    signing_source: SigningSource,
    me: NodeId,
    trust: Trust,
    registers: Registers,
    rollouts: Rollouts,
    components: SmallMap<ComponentName, Box<Component>>,
    bindings: BTreeMap<(ComponentName, ReleaseOrder), RolloutId>,
    tombstones: Tombstones,
    freshness: Freshness,
    writes: Writes,
    signer: Signer,
    beacons: Beacons,
    quiet: quiet::Quiet,
    syncs: Syncs,
    relays: Relays,
    circle: circle::Circle,
    offers: offers::Offers,
    pulls: pulling::Pulls,
    links: SmallSet<NodeId>,
    addresses: Vec<String>,
    clocks: Clocks,
    /// By register, as are the signers.
    kills: BTreeMap<u16, Arc<Fact>>,
    pins: BTreeMap<u16, Pin>,
    pin_signers: BTreeMap<u16, OnceCell<Vec<SignedBy>>>,
    leasing: Leasing,
    book: Book,
    roll: Roll,
    placing: Placing,
    handover: handing_over::Handover,
    /// When a register other than a beacon last rose.
    last_change: Time,
    freeze: FreezeWatch,
    /// When the newest census arrived.
    census_since: Time,
    generator: Generator,
    started: bool,
    schedule: Schedule,
    reader: Arc<dyn Reader>,
    /// From the newest census.
    members: Arc<Members>,
    /// Whether the newest census lists this node.
    enrolled: bool,
    guest: Option<Box<Labels>>,
    versions: Versions,
    trials_at_once: u16,
    takes_all: bool,
    /// Empty until the driver says it.
    platform: String,
    installed_elsewhere: InstalledElsewhere,
    /// Exactly on a device.
    check_ins: Option<Box<CheckIns>>,
    hub: Option<Box<Hub>>,
    /// Who has asked that nothing be switched now.
    busy: Option<Box<str>>,
}

impl Node {
    /// `restored` are all the driver's stored records, in any order. Those that fail to decode or verify are skipped.
    pub fn new(config: Config, restored: Vec<Record>, entropy: Entropy) -> Self {
        Self::reading(config, restored, entropy, Arc::new(Strict))
    }

    /// Like [`Node::new`], with a custom reader.
    pub fn reading(config: Config, restored: Vec<Record>, entropy: Entropy, reader: Arc<dyn Reader>) -> Self {
        let source = SigningSource::Key(config.key);
        restore::node(config.fleet, source, &config.components, restored, &entropy, reader)
    }

    /// A node without a key, which takes its signatures from [`Node::load_signatures`].
    pub(crate) fn for_replay(
        fleet: FleetId,
        me: NodeId,
        components: &BTreeSet<ComponentName>,
        restored: Vec<Record>,
        entropy: Entropy,
    ) -> Self {
        restore::node(fleet, SigningSource::recorded(me), components, restored, &entropy, Arc::new(Strict))
    }

    /// Supplies the recorded signatures for the next input.
    pub(crate) fn load_signatures(&mut self, signatures: &[Signature]) {
        self.signing_source.load_signatures(signatures);
    }

    /// Like [`Self::handle`], with the effects as values.
    // It is not generic, so the core is compiled once and not in each crate that calls it.
    pub fn effects_of(&mut self, now: Time, input: Input<'_>) -> Effects {
        let mut effects = Effects::default();
        self.handle(now, input, &mut effects);
        effects
    }

    /// Processes one input. No input makes it panic, block or fail.
    pub fn handle(&mut self, now: Time, input: Input<'_>, out: &mut impl Outbox) {
        if matches!(input, Input::TakesAll) {
            // It does not start the node, since `AgentComponent` may follow.
            self.takes_all = true;
            return;
        }
        if let Input::Upgrading(phase) = input {
            self.leasing.set_upgrade_phase(phase);
            if !self.started {
                return;
            }
        }
        if let Input::Platform(platform) = input {
            return self.set_platform(platform);
        }
        if let Input::Device(line) = input {
            self.set_line(now, line);
        }
        if let Input::Imported(rollout) = input {
            self.import(rollout, out);
        }
        if let Input::Failovers(records) = &input {
            self.placing.failovers.clone_from(records);
            self.placing.failover_changes += 1;
        }
        if !self.started && matches!(input, Input::Device(_) | Input::Imported(_) | Input::Failovers(_)) {
            return;
        }
        if let Input::AgentComponent(name) = &input
            && let Some(component) = self.components.get_mut(name)
        {
            // Before the start, which may revert it.
            component.is_agent = true;
        }
        if !self.started {
            self.started = true;
            self.start(now, out);
        }
        if !matches!(
            input,
            Input::Wake
                | Input::Received { .. }
                | Input::Probed { .. }
                | Input::Measured { .. }
                | Input::Counted { .. }
                | Input::Receiving(_)
                | Input::Usage { .. }
                | Input::PeerRuns { .. }
        ) {
            self.schedule.mark_changed();
        }
        match input {
            Input::Wake | Input::AgentComponent(_) | Input::TakesAll | Input::Platform(_) => {}
            Input::Device(_) | Input::Imported(_) | Input::Failovers(_) | Input::Upgrading(_) => {}
            Input::Unneeded(rollout) => {
                self.with_installer(rollout, now, out, install::Installer::handle_unneeded);
            }
            Input::CheckInFailed => self.handle_check_in_failed(now),
            Input::CheckInNow => self.check_in_anyway(now),
            Input::Sleeping => self.check_in(now, true, out),
            Input::Neighbours(all) => self.set_neighbours(all),
            Input::Sightings(all) => self.record_sightings(now, &all),
            Input::Busy(who) => self.busy = who.map(|who| crate::trust::names::to_note(&who).into()),
            Input::Guest(labels) => self.guest = Some(Box::new(labels)),
            Input::WallClock(seconds) => self.handle_wall_clock(now, seconds, out),
            Input::Received { from, via, frame } => self.receive(now, from, via, frame, out),
            Input::LinkUp(node) => {
                self.links.insert(node);
                self.note_possible_holder();
                self.tell_missed_news(now, node, out);
                self.syncs.drop_session(&node);
                self.begin_sync(now, node, out);
            }
            Input::LinkDown(node) => {
                self.links.remove(&node);
                self.check_in_if_hub_is_lost(now, node);
                self.syncs.drop_session(&node);
            }
            Input::Addresses(addresses) => self.addresses = valid_addresses(addresses),
            Input::Persisted(id) => self.handle_persisted(now, id, out),
            Input::PersistFailed(id) => {
                self.writes.failed(id, now);
                out.report(Event::PersistFailed);
            }
            Input::Switching(component) => self.extend_switch(&component, now, out),
            Input::Receiving(rollout) => {
                if let Some(tracked) = self.rollouts.get_mut(rollout) {
                    tracked.timers.received_at = Some(now);
                }
            }
            Input::TrialsAtOnce(count) => self.trials_at_once = count.max(1),
            Input::Stored { rollout, outcome } => {
                self.with_installer(rollout, now, out, |installer| installer.handle_stored(outcome));
            }
            Input::Staged { rollout, outcome } => {
                self.with_installer(rollout, now, out, |installer| installer.handle_staged(outcome));
            }
            Input::Activated { component, tree, outcome } => {
                self.handle_activated(now, &component, tree, outcome, out);
            }
            Input::Probed { component, tree, report } => {
                self.handle_probed(now, &component, tree, &report, out);
            }
            Input::Measured { component, tree, measurement } => {
                self.handle_measured(now, &component, tree, measurement, out);
            }
            Input::Checked { rollout, result } => {
                self.rollouts
                    .get_mut(rollout)
                    .into_iter()
                    .for_each(|one| one.install.handle_checked(&result));
            }
            Input::Migrated { rollout, outcome } => {
                self.with_installer(rollout, now, out, |installer| installer.handle_migrated(&outcome));
            }
            Input::Capacity(capacity) => self.placing.capacity = Some(Box::new(capacity)),
            Input::Usage { component, usage } => self.handle_usage(now, &component, usage),
            Input::Evict(component) => self.evict(&component, now, out),
            Input::Vacate(component) => self.handle_vacate(now, &component),
            Input::Counted { component, tree, traffic } => self.handle_counted(&component, tree, traffic),
            Input::Retry(component) => self.retry_now(&component, now),
            Input::Restored(component) => self.handle_restored(&component),
            Input::WroteNothing { component, tree } => self.handle_wrote_nothing(&component, tree),
            Input::Submitted(signed) => self.handle_submitted(now, &signed, out),
            Input::PeerRuns { peer, version } => self.handle_peer_version(now, peer, version, out),
            Input::Leaving => self.handle_leaving(now, out),
        }
        if self.schedule.take_refresh() || self.schedule.is_stale() {
            self.refresh(now, out);
        }
        if self.schedule.is_resting(now) {
            return;
        }
        if self.schedule.is_stale() {
            self.reschedule(now);
        }
        if self.schedule.take_pass(now) {
            self.run_due_work(now, out);
            self.schedule.rest(now, self.rollouts.len());
            self.reschedule(now);
        }
    }

    /// When to call `handle` with `Input::Wake`. Replaces any earlier deadline.
    pub fn next_deadline(&self) -> Option<Time> {
        self.schedule.deadline()
    }

    fn start(&mut self, now: Time, out: &mut impl Outbox) {
        self.last_change = now;
        self.census_since = now;
        self.placing.started_at = now;
        for rollout in self.rollouts.iter_mut() {
            rollout.timers.since = now;
            rollout.timers.term_since = now;
            rollout.panel.iter_mut().for_each(|panel| panel.start(now));
            rollout.devices.view.restart(now);
        }
        for position in self.rollouts.positions() {
            self.plan_word_of_presence(position, now);
        }
        self.book.entries.renew_all(now);
        self.freeze.start(now);
        self.begin_recovery(now);
        if !self.is_device() {
            self.syncs.start(now);
        }
        self.admit_members(out);
        self.report_restored_newer(out);
        self.resume_components(now, out);
    }

    fn receive(&mut self, now: Time, from: NodeId, via: Via, bytes: &[u8], out: &mut impl Outbox) {
        let verdict = match self.reader.frame(self.fleet, bytes) {
            Err(BadFrame::Version(version)) if version > FRAME_VERSION => {
                InputVerdict::Refused(Refusal::NewerFrame)
            }
            Ok(_) if via == Via::Gossip && bytes.len() > FRAME_MAX => {
                InputVerdict::Refused(Refusal::BadFrame)
            }
            Ok(DecodedFrame::Gossip(fact)) => self.handle_gossip(now, from, fact, out),
            Ok(DecodedFrame::Direct(frame)) if via == Via::Direct => {
                self.handle_direct(now, from, &frame, out)
            }
            Ok(_) | Err(_) => InputVerdict::Refused(Refusal::BadFrame),
        };
        if let InputVerdict::Refused(why) = verdict {
            out.report(Event::Refused { from: Some(from), why });
            if why == Refusal::NeedsAgent
                && let Ok(Frame::Gossip(signed)) = Frame::decode(bytes)
            {
                self.note_newer(&signed, out);
            }
        }
        out.verdict(verdict);
    }

    /// Unwraps `ForAgents`, which scopes the inner frame to an agent version.
    fn handle_direct(
        &mut self,
        now: Time,
        from: NodeId,
        frame: &Frame,
        out: &mut impl Outbox,
    ) -> InputVerdict {
        match frame {
            Frame::Device(message) => {
                self.handle_device_message(now, from, message, out);
            }
            _ if self.is_device() => {}
            Frame::ForAgents { version, frame } if *version <= self.versions.own() => {
                match Frame::decode(frame) {
                    Ok(Frame::ForAgents { .. }) | Err(_) => return InputVerdict::Refused(Refusal::BadFrame),
                    Ok(frame) => self.handle_sync_frame(now, from, &frame, *version, out),
                }
            }
            Frame::ForAgents { .. } => return InputVerdict::Refused(Refusal::NewerFrame),
            frame => self.handle_sync_frame(now, from, frame, AgentVersion::FIRST, out),
        }
        InputVerdict::Known
    }

    fn handle_gossip(
        &mut self,
        now: Time,
        from: NodeId,
        fact: Result<Arc<Fact>, BadFact>,
        out: &mut impl Outbox,
    ) -> InputVerdict {
        match self.validate_decoded_if_new(fact) {
            Ok(None) => InputVerdict::Known,
            Ok(Some(fact)) => {
                self.accept_foreign_fact(now, &fact, out);
                let relayed = self.registers.relayed_mut(&fact.key);
                if relayed.is_none_or(|relayed| self.relays.try_relay(&fact, relayed, now)) {
                    return InputVerdict::Accepted;
                }
                // The relay was deferred, which sets a timer.
                self.schedule.mark_timers_changed();
                InputVerdict::Known
            }
            Err(why) => {
                if why == Refusal::MissingParent {
                    mark!(MissingParent);
                    self.begin_extra_sync(now, from, out);
                }
                InputVerdict::Refused(why)
            }
        }
    }

    fn handle_submitted(&mut self, now: Time, signed: &SignedFact, out: &mut impl Outbox) {
        let verdict = match self.validate_if_new(signed) {
            Ok(None) => InputVerdict::Known,
            Ok(Some(fact)) => {
                self.accept_foreign_fact(now, &fact, out);
                self.publish(&fact, out);
                InputVerdict::Accepted
            }
            Err(why) => {
                out.report(Event::Refused { from: None, why });
                self.note_if_newer(why, signed, out);
                InputVerdict::Refused(why)
            }
        };
        self.note_published(now, signed);
        out.verdict(verdict);
    }

    fn relay_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        for key in self.relays.take_due(now) {
            if let Some(fact) = self.registers.get(&key).cloned() {
                self.publish(&fact, out);
            }
        }
    }
}
