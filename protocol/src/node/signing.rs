//! Signs this node's facts. Nothing is signed until its earlier facts are recovered from peers, and nothing signed is
//! sent until it is durable (S9, S10).

use std::sync::Arc;

use super::event::Event;
use super::input::WriteId;
use super::install::Installer;
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use super::status::Signing;
use super::writes::AfterWrite;
use super::{Frame, Node};
use crate::bounds::OTHER_ENVIRONMENTS_AWAITED;
use crate::facts::{Beacon, Fact, Key, Statement};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::rollout::quorum::Quorum;
use crate::small_map::{SmallMap, SmallSet};
use crate::time::Time;
use crate::trust::census::Labels;
use crate::version::AgentVersion;

/// Recovery state, which decides whether the node may sign.
#[derive(Debug)]
pub(super) struct Signer {
    /// The boot before this one, or the highest that others have seen.
    pub(super) last_boot: u32,
    /// Random for each start.
    pub(super) incarnation: u64,
    /// Peers with a completed sync since the start.
    synced_with: SmallSet<NodeId>,
    /// The agent version that each elector's sync covered; older agents do not know newer rollouts. `None` once enough
    /// have covered this agent's version.
    synced_versions: Option<SmallMap<NodeId, AgentVersion>>,
    /// This start's number, once it is being written.
    boot: Option<u32>,
    durable: bool,
    cloned: bool,
    /// Recovery was repeated after an unexpected beacon under this node's key.
    recovered_again: bool,
    /// A waiver, or its own environment's voters, let it take its boot number early. Until the usual syncs are complete, it
    /// signs only in rollouts whose jurors have answered.
    is_early: bool,
    /// Until then its own environment's voters are not enough.
    pub(super) others_awaited_until: Option<Time>,
}

impl Signer {
    pub(super) fn new(last_boot: u32, incarnation: u64) -> Self {
        Self {
            last_boot,
            incarnation,
            synced_with: SmallSet::default(),
            synced_versions: Some(SmallMap::default()),
            boot: None,
            durable: false,
            cloned: false,
            recovered_again: false,
            is_early: false,
            others_awaited_until: None,
        }
    }

    /// This start's number, when it may be used.
    pub(super) fn boot(&self) -> Option<u32> {
        self.boot.filter(|_| self.durable)
    }

    /// The agent is ending, and signs nothing more.
    pub(super) fn end(&mut self) {
        self.durable = false;
    }

    fn record_sync(&mut self, node: NodeId) {
        if self.boot.is_none() {
            self.synced_with.insert(node);
        }
    }

    /// Recovers again to get a higher boot number. Beacons are not persisted, so after a disk loss the peers asked may
    /// not have known the last one. An old beacon causes this once; a clone keeps appearing.
    fn restart_recovery(&mut self) {
        self.recovered_again = true;
        self.boot = None;
        self.durable = false;
        self.synced_with.clear();
        self.synced_versions = Some(SmallMap::default());
    }

    fn has_synced_with(&self, node: &NodeId) -> bool {
        self.synced_with.contains(node)
    }
}

impl Node {
    pub(super) fn may_sign(&self) -> bool {
        self.signer.boot().is_some() && !self.signer.cloned && self.enrolled
    }

    pub(super) fn is_recovering(&self) -> bool {
        self.signer.boot.is_none() && self.guest_labels().is_none()
    }

    /// `None` unless this node is a guest.
    pub(super) fn guest_labels(&self) -> Option<&Labels> {
        self.guest.as_deref().filter(|_| !self.enrolled)
    }

    pub(super) fn signing(&self) -> Signing {
        if self.signer.cloned {
            Signing::Cloned
        } else if !self.enrolled {
            Signing::NotEnrolled
        } else if self.may_sign() {
            Signing::Yes
        } else {
            let heard = u32::try_from(self.signer.synced_with.len()).unwrap_or(u32::MAX);
            Signing::Recovering { heard, needed: self.own_quorum().confirmers() }
        }
    }

    pub(super) fn update_members(&mut self) {
        if let Some((_, census)) = self.trust.newest_census() {
            self.members = self.reader.members(census);
            self.enrolled = census.member(&self.me).is_some();
        }
    }

    /// Quorum sizes for the newest census' electors, capped at a full jury.
    pub(super) fn electors(&self) -> Quorum {
        Quorum::among(self.members.electors.len())
    }

    pub(super) fn begin_recovery(&mut self, now: Time) {
        if self.has_own_voters() {
            self.signer.others_awaited_until = Some(now + OTHER_ENVIRONMENTS_AWAITED);
        }
    }

    /// Takes a boot number once enough electors have returned this node's earlier facts.
    pub(super) fn recover(&mut self, now: Time, out: &mut impl Outbox) {
        self.signer.others_awaited_until.take_if(|until| now >= *until);
        if self.signer.boot.is_some() || !self.enrolled {
            return;
        }
        let needed = self.syncs_needed_to_recover();
        let Some((_, census)) = self.trust.newest_census() else { return };
        let elector = |node: &&NodeId| **node != self.me && census.is_elector(node);
        let heard = self.signer.synced_with.iter().filter(elector).count();
        let mut least = needed.min(self.syncs_needed_by_waivers().unwrap_or(needed));
        if self.signer.others_awaited_until.is_none() {
            least = least.min(self.own_quorum().confirmers());
        }
        if heard as u64 >= u64::from(least) {
            self.signer.is_early = (heard as u64) < u64::from(needed);
            let boot = self.signer.last_boot.saturating_add(1);
            if self.writes.write(Record::Boot(boot), AfterWrite::Boot, out) {
                self.signer.boot = Some(boot);
                self.signer.synced_with.clear();
                self.beacons.schedule_now(now);
            }
        }
    }

    fn syncs_needed_to_recover(&self) -> u32 {
        swappable!(syncs_needed_to_recover());
        // A device casts no ballots, and must go on without a network.
        if self.is_device() { 0 } else { self.electors().confirmers() }
    }

    /// It comes from this boot, an earlier one, or a clone.
    pub(super) fn handle_own_beacon(&mut self, beacon: &Beacon, out: &mut impl Outbox) {
        match self.signer.boot {
            None => {
                mark!(RestoredDiskDetected if beacon.boot > self.signer.last_boot);
                self.signer.last_boot = self.signer.last_boot.max(beacon.boot);
            }
            Some(boot) => {
                if beacon.incarnation == self.signer.incarnation || beacon.boot < boot || self.signer.cloned {
                    return;
                }
                if self.signer.recovered_again {
                    self.signer.cloned = true;
                    return out.report(Event::Cloned);
                }
                self.signer.last_boot = beacon.boot;
                if self.signer.durable {
                    self.signer.restart_recovery();
                }
            }
        }
    }

    /// Whether this node has recovered its facts about a rollout, from enough voters whose agents understand it.
    pub(super) fn has_recovered_for(&self, rollout: &Rollout) -> bool {
        let Some(synced_versions) = self
            .signer
            .synced_versions
            .as_ref()
            .filter(|_| (!rollout.needs.is_first() || self.signer.is_early) && !self.is_device())
        else {
            return true;
        };
        let knows = |synced_version: &AgentVersion| *synced_version >= rollout.needs;
        // These would do for any rollout if they ran this agent, and in a large fleet few of them are jurors.
        let electors = synced_versions.values().filter(|synced_version| knows(synced_version)).count();
        if rollout.roster.is_large && electors as u64 >= u64::from(self.electors().confirmers()) {
            return true;
        }
        let jurors = synced_versions
            .iter()
            .filter(|(node, synced_version)| knows(synced_version) && rollout.roster.is_juror(node))
            .count();
        jurors as u64 >= u64::from(self.jurors_needed_to_recover(rollout))
    }

    pub(super) fn has_unrecovered_rollout(&self) -> bool {
        self.signer.synced_versions.is_some()
            && self.rollouts.unfinished().any(|rollout| self.must_recover_for(rollout))
    }

    /// It signs nothing in the rollout of another environment, whose jurors may all be off.
    pub(super) fn must_recover_for(&self, rollout: &Rollout) -> bool {
        let is_foreign = self.has_own_voters() && !rollout.is_juror && rollout.my_rank.is_none();
        !is_foreign && !self.has_recovered_for(rollout)
    }

    pub(super) fn can_recover_more(&self) -> bool {
        if !self.has_unrecovered_rollout() {
            return false;
        }
        if self.is_routed() {
            return self.members.electors.iter().any(|node| *node != self.me && self.helps_recovery(node));
        }
        self.links.iter().any(|node| self.helps_recovery(node))
    }

    /// Whether a sync with this peer could advance recovery.
    pub(super) fn helps_recovery(&self, node: &NodeId) -> bool {
        match &self.signer.synced_versions {
            Some(synced_versions) if !self.is_recovering() => synced_versions
                .get(node)
                .is_none_or(|synced_version| *synced_version < self.versions.shared_with(node)),
            _ => !self.signer.has_synced_with(node),
        }
    }

    /// A sync has completed that covered all that `version` understands.
    pub(super) fn record_recovery_sync(&mut self, node: NodeId, version: AgentVersion) {
        self.signer.record_sync(node);
        let elector = self.members.electors.binary_search(&node).is_ok();
        let needed = self.electors().confirmers();
        let own = self.versions.own();
        if let Some(synced_versions) = self.signer.synced_versions.as_mut().filter(|_| elector) {
            let synced_version = synced_versions.get(&node).copied().unwrap_or_default().max(version);
            synced_versions.insert(node, synced_version);
            self.signer.is_early &= (synced_versions.values().count() as u64) < u64::from(needed);
            if synced_versions.values().filter(|synced_version| **synced_version == own).count() as u64
                >= u64::from(needed)
            {
                self.signer.synced_versions = None;
            }
        }
    }

    /// Signs a statement unless an equal or greater one is stored or being written. It is merged and sent once durable.
    /// Returns whether it was queued.
    pub(super) fn sign_if_new(&mut self, statement: Statement, out: &mut impl Outbox) -> bool {
        if !self.may_sign() {
            return false;
        }
        // Most calls repeat an earlier statement and should cost no signature.
        let (Some(key), rank) = (statement.node_key(), statement.rank()) else { return false };

        if self.writes.pending(&key).is_some_and(|pending| pending.rank >= rank) {
            return false;
        }
        if let Some(held) = self.registers.get(&key)
            && (held.rank, &held.signed.body) >= (rank, &statement.body(self.fleet))
        {
            mark!(LowerStatementNotSigned if held.rank > rank);
            return false;
        }
        let fact = self.sign(statement, out);
        self.publish_when_durable(fact, out)
    }

    fn publish_when_durable(&mut self, fact: Arc<Fact>, out: &mut impl Outbox) -> bool {
        swappable!(publish_when_durable(self, &fact, out));
        self.writes.write(Record::Fact(fact.signed.clone()), AfterWrite::Publish(fact), out)
    }

    pub(super) fn sign(&mut self, statement: Statement, out: &mut impl Outbox) -> Arc<Fact> {
        let fact = Arc::new(self.signing_source.sign(self.fleet, statement, &*self.reader, out));
        self.reader.made(&fact);
        fact
    }

    /// Runs the actions that waited for writes up to `id`.
    pub(super) fn handle_persisted(&mut self, now: Time, id: WriteId, out: &mut impl Outbox) {
        for then in self.writes.persisted(id) {
            match then {
                AfterWrite::Nothing => {}
                AfterWrite::Boot => {
                    let boot = self.signer.boot.unwrap_or(0);
                    if self.signer.last_boot >= boot {
                        self.signer.restart_recovery();
                    } else {
                        self.signer.durable = true;
                        out.report(Event::Recovered { boot });
                    }
                }
                AfterWrite::Switch(rollout) => self.with_installer(rollout, now, out, Installer::activate),
                AfterWrite::Grant(node) => self.grant_when_durable(now, node, out),
                AfterWrite::Adoption(order) => self.adopt_when_durable(now, order),
                AfterWrite::Consent(to) => self.consent_when_durable(to.0, to.1, out),
                AfterWrite::Publish(fact) => {
                    self.merge(now, &fact, out);
                    self.spread(now, &fact, out);
                }
            }
        }
    }

    /// Gossips a fact, if it fits a gossiped frame; larger ones travel by [offer](super::offers) or sync.
    pub(crate) fn publish(&mut self, fact: &Fact, out: &mut impl Outbox) {
        let frame = Frame::Gossip(fact.signed.clone()).encode();
        if self.is_device() {
            return;
        }
        let is_offered = matches!(fact.key, Key::Census(..) | Key::Inventory | Key::Directive(_));
        if frame.len() > crate::bounds::FRAME_MAX || is_offered && self.is_routed() {
            return self.offer_document(fact);
        }
        out.broadcast(frame);
    }
}
