//! A hub's answer to a check-in: the facts that concern the device, as far as it lacks them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::Node;
use super::super::outbox::Outbox;
use super::super::rollout::Rollout;
use super::{digest_of, send};
use crate::bounds::{
    CENSUS_MAX, DEVICE_LINKS_KEPT_MAX, HELD_MAX, NEWS_PAUSE, PATCHED_FROM_BYTES, TABLES_MAX,
};
use crate::device::message::{Answer, CheckIn, Held, Message, Orders, prefix};
use crate::device::patch::Table;
use crate::facts::{BallotKind, BallotValue, Fact, Key, Statement};
use crate::identity::NodeId;
use crate::rollout::derived::Stop;
use crate::time::Time;
use crate::trust::command::CommandKind;
use crate::wire::codec;

/// Fills an answer in the order in which the device can accept it, and leaves what does not fit for the next.
struct Filling {
    answer: Answer,
    bytes: usize,
}

impl Filling {
    fn has_space(&mut self, bytes: usize) -> bool {
        self.answer.has_more |= self.bytes > 0 && self.bytes + bytes > CENSUS_MAX;
        self.bytes += bytes;
        !self.answer.has_more
    }

    fn add(&mut self, fact: &Fact) {
        if self.has_space(fact.signed.body.len() + 96 * fact.signed.signatures.len() + 16) {
            let is_policy = matches!(fact.key, Key::Policy(..));
            let list = if is_policy { &mut self.answer.policies } else { &mut self.answer.facts };
            list.push(fact.signed.clone());
        }
    }
}

impl Node {
    pub(super) fn answer_check_in(
        &mut self,
        now: Time,
        device: NodeId,
        check_in: &CheckIn,
        out: &mut impl Outbox,
    ) {
        let is_hub = !self.is_device();
        if is_hub {
            self.take_votes(now, device, &check_in.votes, out);
            self.record_check_in(now, device, &check_in.report);
            self.refresh(now, out);
        }
        let held: BTreeMap<u64, Held> = check_in.held.iter().map(|one| (one.rollout, *one)).collect();
        let rollouts: Vec<_> = self.rollouts_for(&device, &held).iter().map(|one| one.id).collect();
        let answer = Answer { round: check_in.round, is_hub, ..Answer::default() };
        let mut filling = Filling { answer, bytes: 0 };
        let policies = (check_in.policy.saturating_add(1)..).map_while(|version| {
            let of_version: Vec<Key> =
                self.trust.policies(version).map(|(id, _)| Key::Policy(version, *id)).collect();
            (!of_version.is_empty()).then_some(of_version)
        });
        policies.flatten().filter_map(|key| self.registers.get(&key)).for_each(|fact| filling.add(fact));
        let tracked: Vec<&Rollout> = rollouts.iter().filter_map(|id| self.rollouts.get(*id)).collect();
        for document in self.documents_for(&device, check_in, &tracked) {
            self.add_document(&mut filling, &document, check_in);
        }
        // A manifest would be refused without its census. Stops and kills must not wait for that.
        let has_documents = !filling.answer.wants_sketches;
        for id in &rollouts {
            let Some(rollout) = self.rollouts.get(*id) else { continue };
            let held = held.get(&prefix(&id.0));
            if held.is_some() || has_documents {
                self.add_rollout(&mut filling, rollout, held, &device, check_in);
            }
        }
        self.add_orders(&mut filling, &device, &check_in.orders, now);
        let mut answer = filling.answer;
        let waiting = rollouts.into_iter().filter(|id| held.get(&prefix(&id.0)).is_none_or(|one| one.waits));
        let mut must_wait = false;
        for id in waiting {
            let may_begin = if is_hub { self.has_room_for(id, &device, now) } else { self.passes_on(id) };
            answer.may_begin.extend(may_begin.then(|| prefix(&id.0)));
            answer.consents.extend(self.consents_for(id, &device).map(|consent| (prefix(&id.0), consent)));
            must_wait |= !may_begin && !self.rollouts.is_stopped(id);
        }
        if is_hub {
            self.add_hubs_word(&mut answer, &device, check_in, now);
            let waiting = &mut self.hub.get_or_insert_default().waiting;
            waiting.retain(|node| *node != device && self.links.contains(node));
            if must_wait && !check_in.report.line.metered && answer.may_stay {
                waiting.insert(device);
            }
        }
        send(device, Message::Answer(Box::new(answer)), out);
    }

    /// Those that are for it or that it has, and those whose stop would also be theirs.
    fn rollouts_for(&self, device: &NodeId, held: &BTreeMap<u64, Held>) -> Vec<&Rollout> {
        let Some((_, census)) = self.trust.newest_census() else { return Vec::new() };
        let is_in = |one: &Rollout| {
            census.member(device).is_some_and(|member| one.manifest.select.includes(census, member))
        };
        let is_own = |one: &Rollout| {
            held.contains_key(&prefix(&one.id.0))
                || !one.is_stopped()
                    && one.manifest.placement.is_none()
                    && (is_in(one) || one.roster.rank(device).is_some())
        };
        let (mut own, others): (Vec<&Rollout>, Vec<&Rollout>) =
            self.rollouts.iter().partition(|one| is_own(one));
        let is_tied = |other: &&Rollout| {
            own.iter().any(|one| {
                let one = &one.manifest;
                let other = &other.manifest;
                one.bundle.is_some() && one.bundle == other.bundle
                    || (&one.component, one.order) == (&other.component, other.order)
                        && one.select.overlaps(&other.select)
            })
        };
        let tied: Vec<&Rollout> = others.into_iter().filter(is_tied).collect();
        own.extend(tied);
        own.truncate(HELD_MAX);
        own
    }

    /// The censuses and the inventory that it needs and lacks.
    fn documents_for(&self, device: &NodeId, check_in: &CheckIn, rollouts: &[&Rollout]) -> Vec<Arc<Fact>> {
        let own = self.own_digests(device);
        let newest = self.trust.newest_census().filter(|(_, census)| {
            (census.policy, census.version) > check_in.census && own.0 != check_in.own.0
        });
        let readable = || rollouts.iter().filter(|one| one.needs <= check_in.report.agent);
        let censuses = readable().map(|one| one.manifest.census).chain(newest.map(|(id, _)| id));
        let lacking = censuses.filter(|id| !check_in.censuses.contains(&prefix(id)));
        let mut keys: Vec<Key> =
            lacking.filter_map(|id| Some(Key::Census(self.trust.census(id)?.version, id))).collect();
        let has_other_labels =
            own.1 != check_in.own.1 && self.rollouts.iter().any(|one| one.manifest.labelled.is_some());
        let least =
            readable().filter_map(|one| one.manifest.labelled.as_ref()).map(|one| one.inventory).max();
        if self.trust.inventory_rank() > check_in.inventory
            && (has_other_labels || least > Some(check_in.inventory))
        {
            keys.push(Key::Inventory);
        }
        keys.sort_unstable();
        keys.dedup();
        keys.iter().filter_map(|key| self.registers.get(key)).cloned().collect()
    }

    fn add_document(&mut self, filling: &mut Filling, fact: &Fact, check_in: &CheckIn) {
        if fact.signed.body.len() < PATCHED_FROM_BYTES {
            return filling.add(fact);
        }
        let Some((of_census, of_inventory)) = &check_in.sketches else {
            filling.answer.wants_sketches = true;
            return;
        };
        let sketch = if fact.key == Key::Inventory { of_inventory } else { of_census };
        match self.table_of(fact).and_then(|table| table.patch(fact, sketch)) {
            Some(patch) if filling.has_space(patch.bytes()) => filling.answer.patches.push(patch),
            Some(_) => {}
            None => filling.add(fact),
        }
    }

    fn table_of(&mut self, fact: &Fact) -> Option<Arc<Table>> {
        let tables = &mut self.hub.get_or_insert_default().tables;
        let known = tables.iter().position(|(id, _)| *id == fact.id).map(|at| tables.remove(at).1);
        let table = known.or_else(|| Table::of(&fact.statement).map(Arc::new))?;
        tables.drain(..tables.len().saturating_sub(TABLES_MAX - 1));
        tables.push((fact.id, Arc::clone(&table)));
        Some(table)
    }

    pub(super) fn commands_of(&self, rollout: &Rollout) -> impl Iterator<Item = &Arc<Fact>> {
        let id = rollout.id;
        CommandKind::ALL.into_iter().filter_map(move |kind| self.registers.get(&Key::Command(id, kind)))
    }

    /// Of the ballots, a device needs only those that end a rollout.
    fn add_rollout(
        &self,
        filling: &mut Filling,
        rollout: &Rollout,
        held: Option<&Held>,
        device: &NodeId,
        check_in: &CheckIn,
    ) {
        if held.is_none() && rollout.needs > check_in.report.agent {
            return;
        }
        if held.is_none() {
            filling.add(&rollout.fact);
        }
        if held.map_or(0, |one| one.commands)
            != self.commands_of(rollout).fold(0, |all, fact| all ^ prefix(&fact.id))
        {
            self.commands_of(rollout).for_each(|fact| filling.add(fact));
        }
        let quorum = rollout.roster.quorum;
        let ballots = |kind| {
            rollout
                .roster
                .jury
                .iter()
                .filter_map(move |juror| self.registers.get(&Key::Ballot(rollout.id, *juror, kind)))
        };
        if matches!(rollout.derived.stop, Some(Stop::Jury(_))) && !held.is_some_and(|one| one.is_stopped) {
            ballots(BallotKind::Stop).take(quorum.stoppers() as usize).for_each(|fact| filling.add(fact));
        }
        if rollout.is_done() && !held.is_some_and(|one| one.is_done) {
            let done = BallotValue::Open(rollout.roster.done());
            let ending = ballots(BallotKind::Open)
                .filter(|fact| matches!(&fact.statement, Statement::Ballot(one) if one.say == done));
            ending.take(quorum.quorum as usize).for_each(|fact| filling.add(fact));
        }
        // A device whose disk was replaced gets its own vote back.
        let vote = self.registers.get(&Key::Vote(rollout.id, *device));
        let theirs = held.map_or(0, |one| one.vote);
        match vote {
            Some(vote) if vote.rank > theirs => filling.add(vote),
            Some(vote) if vote.rank == theirs => {}
            _ if theirs > 0 && check_in.votes.is_empty() && !self.is_device() => {
                filling.answer.wants_votes.push(prefix(&rollout.id.0));
            }
            _ => {}
        }
    }

    /// Pins and kills.
    pub(super) fn orders(&self) -> impl Iterator<Item = &Arc<Fact>> {
        let pins = self.pins.keys().filter_map(|register| self.registers.get(&Key::Pin(*register)));
        pins.chain(self.kills.values())
    }

    fn add_orders(&self, filling: &mut Filling, device: &NodeId, theirs: &Orders, now: Time) {
        let ring = self
            .trust
            .newest_census()
            .and_then(|(_, census)| census.rings.get(usize::from(census.member(device)?.ring)));
        let ring = ring.map_or("", String::as_str);
        let digest = self.orders().fold(digest_of(ring.as_bytes()), |all, fact| all ^ prefix(&fact.id));
        let listed: BTreeMap<u64, u64> = match theirs {
            Orders::Listed(all) => all.iter().copied().collect(),
            Orders::AsOf(known) => {
                return filling.answer.orders = Some(digest).filter(|digest| digest == known);
            }
        };
        for fact in self.orders() {
            let concerns_it = match &fact.statement {
                Statement::Pin(pin) => pin.machines.include(device, ring) && self.is_in_force(pin, now),
                _ => true,
            };
            if listed.get(&fact.short).map_or(concerns_it, |rank| *rank < fact.rank) {
                filling.add(fact);
            }
        }
        filling.answer.orders = if filling.answer.has_more { None } else { Some(digest) };
    }

    fn add_hubs_word(&self, answer: &mut Answer, device: &NodeId, check_in: &CheckIn, now: Time) {
        answer.clock = self.clocks.corrected(now);
        answer.may_stay =
            self.links.contains(device) || self.linked_devices().count() < DEVICE_LINKS_KEPT_MAX;
        let addresses = |node: &NodeId| match self.newest_beacon(node, |_| true).map(|fact| &fact.statement) {
            _ if *node == self.me => self.addresses.clone(),
            Some(Statement::Beacon(beacon)) => beacon.addresses.clone(),
            _ => Vec::new(),
        };
        let hubs: Vec<(NodeId, Vec<String>)> =
            self.hubs().iter().map(|node| (*node, addresses(node))).collect();
        let digest = digest_of(&codec::encode(&hubs));
        answer.hubs = (digest != check_in.hubs).then_some((digest, hubs));
    }

    /// The electors that devices are told of. They keep the files of the releases for devices.
    pub fn hubs(&self) -> &[NodeId] {
        &self.members.hubs
    }

    fn linked_devices(&self) -> impl Iterator<Item = &NodeId> {
        self.links.iter().filter(|node| self.members.is_device(node))
    }

    /// Linked devices hear of it soon: all of them, or those that wait for room.
    pub(in crate::node) fn note_news(&mut self, now: Time, is_for_all: bool) {
        if !self.members.devices.is_empty() && !self.is_device() {
            let news = &mut self.hub.get_or_insert_default().news;
            *news = Some(news.map_or((now + NEWS_PAUSE, is_for_all), |(at, was)| (at, was || is_for_all)));
            self.schedule.mark_timers_changed();
        }
    }

    /// A device gets its link some time after its check-in, and has heard no news in between.
    pub(in crate::node) fn tell_missed_news(&mut self, now: Time, device: NodeId, out: &mut impl Outbox) {
        let Some(silence) = self.silence_if_unmetered(&device, now) else { return };
        let Some(hub) = &mut self.hub else { return };
        if hub.told_all_at.is_some_and(|at| now.since(at) <= silence) {
            send(device, Message::News, out);
            return;
        }
        hub.waiting.insert(device);
        self.note_news(now, false);
    }

    pub(super) fn tell_news_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(hub) = &mut self.hub else { return };
        let Some((_, is_for_all)) = hub.news.take_if(|(at, _)| *at <= now) else { return };
        if is_for_all {
            hub.told_all_at = Some(now);
        }
        let waiting = std::mem::take(&mut hub.waiting);
        let linked: Vec<NodeId> = self.linked_devices().copied().collect();
        let ids: Vec<_> = self.rollouts.iter().map(|one| one.id).collect();
        for device in linked.into_iter().filter(|node| is_for_all || waiting.contains(node)) {
            let lacks =
                |node: &Self, id| node.rollouts.get(id).is_some_and(|one| node.is_lacked_by(one, &device));
            if is_for_all || ids.iter().any(|id| lacks(self, *id) && self.has_room_for(*id, &device, now)) {
                send(device, Message::News, out);
            } else {
                self.hub.get_or_insert_default().waiting.insert(device);
            }
        }
    }

    fn is_lacked_by(&self, rollout: &Rollout, device: &NodeId) -> bool {
        rollout.roster.rank(device).is_some_and(|rank| !rollout.devices.view.has_answered(rank))
    }
}
