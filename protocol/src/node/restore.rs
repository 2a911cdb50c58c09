//! Rebuilds a node from its persisted records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Node;
use super::beacons::{Beacons, FreezeWatch};
use super::entropy::{Entropy, Generator};
use super::hand::Hand;
use super::install::Component;
use super::installed::InstalledElsewhere;
use super::reader::Reader;
use super::record::Record;
use super::relays::Relays;
use super::rest::Rest;
use super::rollouts::Rollouts;
use super::signing::Signer;
use super::syncing::Syncs;
use super::tombstones::{Tombstone, Tombstones};
use super::versions::Versions;
use super::writes::Writes;
use crate::facts::{BadFact, Fact, Registers, SignedFact, Statement};
use crate::few::FewOf;
use crate::rollout::freshness::Freshness;
use crate::time::Time;
use crate::trust::names::ComponentName;
use crate::trust::policy::FleetId;
use crate::trust::store::Trust;

pub(super) fn node(
    fleet: FleetId,
    hand: Hand,
    components: &BTreeSet<ComponentName>,
    restored: Vec<Record>,
    entropy: &Entropy,
    reader: Arc<dyn Reader>,
) -> Node {
    let me = hand.node();
    let components = components.iter().map(|name| (name.clone(), Box::<Component>::default())).collect();
    let mut node = Node {
        fleet,
        hand,
        me,
        trust: Trust::default(),
        registers: Registers::default(),
        rollouts: Rollouts::default(),
        components,
        bindings: BTreeMap::new(),
        tombstones: Tombstones::default(),
        freshness: Freshness::default(),
        writes: Writes::default(),
        signer: Signer::new(0, Generator::new(entropy, "incarnation").draw()),
        beacons: Beacons::default(),
        freeze: FreezeWatch::default(),
        syncs: Syncs::default(),
        relays: Relays::default(),
        links: FewOf::default(),
        addresses: Vec::new(),
        trials_at_once: 1,
        installed_elsewhere: InstalledElsewhere::default(),
        wall_clock: None,
        last_change: Time(0),
        census_since: Time(0),
        generator: Generator::new(entropy, "jitter and partners"),
        started: false,
        rest: Rest::default(),
        reader,
        members: Arc::default(),
        enrolled: false,
        versions: Versions::default(),
    };
    let facts = node.take_records(restored);
    node.take_facts_back(&facts);
    node.rest.until(node.due(), Time(0));
    node
}

impl Node {
    /// Restores everything except facts, which are returned.
    fn take_records(&mut self, restored: Vec<Record>) -> Vec<SignedFact> {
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
                Record::Tombstone { component, order, rollout, ending } => {
                    self.tombstones.add(Tombstone { rollout, component, order, ending });
                }
            }
        }
        facts
    }

    /// Restores facts in dependency order. Each is validated again: the disk is trusted no more than a peer.
    fn take_facts_back(&mut self, facts: &[SignedFact]) {
        let mut readable: Vec<Arc<Fact>> = Vec::new();
        for signed in facts {
            match self.reader.fact(self.fleet, signed) {
                Ok(fact) => readable.push(fact),
                Err(BadFact::NeedsAgent(_)) => self.versions.restored.push(signed.clone()),
                Err(_) => {}
            }
        }
        readable.sort_by(|a, b| a.key.cmp(&b.key));
        for fact in readable {
            if let Ok(Some(fact)) = self.judge_read(Ok(fact)) {
                self.take_fact_back(&fact);
            }
        }
        self.list_members();
    }

    fn take_fact_back(&mut self, fact: &Arc<Fact>) {
        self.note_needs(fact);
        self.registers.merge(fact);
        match &fact.statement {
            Statement::Policy(policy) => self.trust.add_policy(fact.id, Arc::clone(policy)),
            Statement::Census(census) => self.trust.add_census(fact.id, Arc::clone(census)),
            Statement::Manifest(manifest) => {
                if let Some(tracked) = self.new_rollout(fact, manifest, Time(0)) {
                    self.rollouts.insert(tracked);
                }
            }
            statement => {
                if let Some(tracked) = fact.key.rollout().and_then(|id| self.rollouts.get_mut(id)) {
                    tracked.record(statement);
                }
            }
        }
    }
}
