//! Rebuilds a node from its persisted records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Node;
use super::beacons::{Beacons, FreezeWatch};
use super::clocks::Clocks;
use super::entropy::{Entropy, Generator};
use super::install::Component;
use super::installed::InstalledElsewhere;
use super::leasing::Leasing;
use super::placing::Placing;
use super::reader::Reader;
use super::record::Record;
use super::relays::Relays;
use super::rollouts::Rollouts;
use super::schedule::Schedule;
use super::signing::Signer;
use super::signing_source::SigningSource;
use super::syncing::Syncs;
use super::tombstones::{Tombstone, Tombstones};
use super::versions::Versions;
use super::writes::Writes;
use crate::facts::{BadFact, Fact, Registers, RolloutId, SignedFact, Statement};
use crate::lease::budget::book::Book;
use crate::lease::budget::roll::Roll;
use crate::rollout::freshness::Freshness;
use crate::small_map::SmallSet;
use crate::time::{Span, Time};
use crate::trust::names::ComponentName;
use crate::trust::policy::FleetId;
use crate::trust::store::Trust;

pub(super) fn node(
    fleet: FleetId,
    signing_source: SigningSource,
    components: &BTreeSet<ComponentName>,
    restored: Vec<Record>,
    entropy: &Entropy,
    reader: Arc<dyn Reader>,
) -> Node {
    let me = signing_source.node();
    let components = components.iter().map(|name| (name.clone(), Box::<Component>::default())).collect();
    let mut node = Node {
        fleet,
        signing_source,
        me,
        trust: Trust::default(),
        registers: Registers::default(),
        rollouts: Rollouts::default(),
        components,
        takes_all: false,
        platform: String::new(),
        bindings: BTreeMap::new(),
        tombstones: Tombstones::default(),
        freshness: Freshness::default(),
        writes: Writes::default(),
        signer: Signer::new(0, Generator::new(entropy, "incarnation").draw()),
        beacons: Beacons::default(),
        quiet: super::quiet::Quiet::default(),
        freeze: FreezeWatch::default(),
        syncs: Syncs::default(),
        relays: Relays::default(),
        offers: super::offers::Offers::default(),
        pulls: super::pulling::Pulls::default(),
        circle: super::circle::Circle::default(),
        links: SmallSet::default(),
        addresses: Vec::new(),
        trials_at_once: 1,
        installed_elsewhere: InstalledElsewhere::default(),
        clocks: Clocks::default(),
        kills: BTreeMap::new(),
        pins: BTreeMap::new(),
        pin_signers: BTreeMap::new(),
        leasing: Leasing::default(),
        book: Book::default(),
        roll: Roll::default(),
        placing: Placing::default(),
        handover: super::handing_over::Handover::default(),
        last_change: Time(0),
        census_since: Time(0),
        generator: Generator::new(entropy, "jitter and partners"),
        started: false,
        schedule: Schedule::default(),
        reader,
        members: Arc::default(),
        enrolled: false,
        guest: None,
        check_ins: None,
        hub: None,
        busy: None,
        versions: Versions::default(),
    };
    let (progress, restored) =
        restored.into_iter().partition(|record| matches!(record, Record::Progress { .. }));
    let facts = node.restore_records(restored);
    node.restore_facts(&facts);
    // It belongs to rollouts, which facts make.
    node.restore_records(progress);
    node.schedule.set_deadlines(node.earliest_timer(), Time(0));
    node
}

impl Node {
    /// Restores everything except facts, which are returned.
    fn restore_records(&mut self, restored: Vec<Record>) -> Vec<SignedFact> {
        let mut facts = Vec::new();
        for record in restored {
            match record {
                Record::Fact(signed) => facts.push(signed),
                Record::Boot(boot) => self.signer.last_boot = self.signer.last_boot.max(boot),
                Record::Binding { component, order, rollout } => {
                    self.bindings.insert((component, order), rollout);
                }
                Record::Installed { component, installed } => {
                    // A component that is no longer configured keeps its record and is left alone.
                    if let Some(known) = self.components.get_mut(&component) {
                        known.installed = *installed;
                    }
                }
                Record::Adoptions(adoptions) => self.handover.adoptions = adoptions,
                Record::Lease { node, round, claim } => self.restore_lease(node, round, claim),
                Record::Progress { rollout, baked_ms, put_off_ms } => {
                    if let Some(rollout) = self.rollouts.get_mut(rollout) {
                        rollout.install.restore_progress(Span(baked_ms), Span(put_off_ms));
                    }
                }
                Record::Usage { group, history } => drop(self.placing.histories.insert(group, *history)),
                Record::Tombstone { component, order, rollout, ending } => {
                    self.tombstones.add(Tombstone { rollout, component, order, ending, manifest: None });
                }
            }
        }
        facts
    }

    /// Restores facts in dependency order. Each is validated again: the disk is trusted no more than a peer.
    fn restore_facts(&mut self, facts: &[SignedFact]) {
        let mut readable: Vec<Arc<Fact>> = Vec::new();
        for signed in facts {
            match self.reader.fact(self.fleet, signed) {
                Ok(fact) => readable.push(fact),
                Err(BadFact::NeedsAgent(_)) => self.versions.restored.push(signed.clone()),
                Err(_) => {}
            }
        }
        readable.sort_by(|a, b| a.key.cmp(&b.key));
        for fact in &readable {
            if let Statement::Manifest(manifest) = &fact.statement {
                self.tombstones.restore_manifest(RolloutId(fact.id), manifest);
            }
        }
        for fact in readable {
            if let Ok(Some(fact)) = self.validate_decoded_if_new(Ok(fact)) {
                self.restore_fact(&fact);
            }
        }
        self.update_members();
    }

    fn restore_fact(&mut self, fact: &Arc<Fact>) {
        self.note_needs(fact);
        self.registers.merge(fact);
        match &fact.statement {
            Statement::Policy(policy) => self.trust.add_policy(fact.id, Arc::clone(policy)),
            Statement::Census(census) => self.trust.add_census(fact.id, Arc::clone(census)),
            Statement::Manifest(manifest) => {
                if let Some(rollout) = self.new_rollout(fact, manifest, Time(0)) {
                    self.rollouts.insert(rollout);
                }
            }
            Statement::Inventory(inventory) => self.trust.set_inventory(Arc::clone(inventory)),
            Statement::Pin(pin) => self.add_pin(pin),
            Statement::Kill(kill) => drop(self.kills.insert(kill.register, Arc::clone(fact))),
            Statement::Directive(one) => drop(self.placing.directives.insert(one.register, Arc::clone(fact))),
            statement => {
                if let Some(rollout) = fact.key.rollout().and_then(|id| self.rollouts.get_mut(id)) {
                    rollout.record(statement);
                    if let Statement::Vote(vote) = statement {
                        rollout.restore_device_vote(vote);
                    }
                }
            }
        }
    }
}
