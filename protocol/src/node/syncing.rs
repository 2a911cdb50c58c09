//! Schedules syncs and handles their frames. [`crate::sync`] describes the exchange.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::Node;
use super::distant::DistantSyncs;
use super::event::{Event, Refusal};
use super::outbox::Outbox;
use super::rollout::Rollout;
use crate::bounds::{
    FACTS_PER_FRAME_MAX, FRAME_MAX, PAGES_MAX, RECOVERY_SYNCS_MAX, SETTLED_AFTER, SYNC_EVERY_ACTIVE,
    SYNC_EVERY_BYSTANDER, SYNC_EVERY_IDLE, SYNC_EVERY_LINKED, SYNC_EVERY_RECOVERING, SYNC_EXTRA_EVERY,
    SYNC_TIMEOUT, SYNCS_MAX,
};
use crate::facts::{Beacon, Fact, SignedFact};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::mutations::swappable;
use crate::sync::summary::{self, Page};
use crate::time::{Span, Time};
use crate::version::AgentVersion;
use crate::wire::frame::{Entry, Frame};

/// One sync that this node began.
#[derive(Debug)]
struct Session {
    began: Time,
    /// The sync covers what this agent version understands.
    version: AgentVersion,
    learned: u32,
    /// Pages with requested facts still outstanding.
    open_pages: u32,
    /// The first and last key of each page received.
    pages: BTreeMap<u64, u64>,
}

impl Session {
    fn is_complete(&self) -> bool {
        let mut next = Some(0);
        for (first, last) in &self.pages {
            if next != Some(*first) {
                return false;
            }
            next = last.checked_add(1);
        }
        next.is_none() && self.open_pages == 0
    }
}

/// The syncs that this node began, at most `SYNCS_MAX`, and when the next one is due.
#[derive(Debug, Default)]
pub(super) struct Syncs {
    sessions: Vec<(NodeId, Session)>,
    next_at: Option<Time>,
    last_extra: Option<Time>,
    pub(super) distant: DistantSyncs,
}

impl Syncs {
    pub(super) fn start(&mut self, now: Time) {
        self.next_at = Some(now);
    }

    pub(super) fn speed_up(&mut self, now: Time) {
        let soon = now + SYNC_EVERY_ACTIVE;
        self.next_at = Some(self.next_at.map_or(soon, |at| at.min(soon)));
    }

    /// A sync cannot complete once its link has changed.
    pub(super) fn drop_session(&mut self, peer: &NodeId) {
        self.take_session(peer);
    }

    pub(super) fn is_with(&self, peer: &NodeId) -> bool {
        self.session(peer).is_some()
    }

    fn session(&self, peer: &NodeId) -> Option<&Session> {
        self.sessions.iter().find(|(with, _)| with == peer).map(|(_, session)| session)
    }

    fn session_mut(&mut self, peer: &NodeId, version: AgentVersion) -> Option<&mut Session> {
        let session = self.sessions.iter_mut().find(|(with, _)| with == peer).map(|(_, session)| session);
        session.filter(|session| session.version == version)
    }

    fn take_session(&mut self, peer: &NodeId) -> Option<Session> {
        let index = self.sessions.iter().position(|(with, _)| with == peer)?;
        let (_, session) = self.sessions.swap_remove(index);
        if self.sessions.is_empty() {
            self.sessions = Vec::new();
        }
        Some(session)
    }

    pub(super) fn len(&self) -> usize {
        self.sessions.len()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.next_at
    }
}

impl Node {
    /// Does nothing if a sync with `peer` is in progress.
    pub(super) fn begin_sync(&mut self, now: Time, peer: NodeId, out: &mut impl Outbox) {
        let sessions = &mut self.syncs.sessions;
        mark!(SyncGivenUp if sessions.iter().any(|(_, session)| now >= session.began + SYNC_TIMEOUT));
        sessions.retain(|(_, session)| now < session.began + SYNC_TIMEOUT);
        let is_full = sessions.len() >= SYNCS_MAX;
        let is_with_device = self.check_ins.is_some() || self.members.is_device(&peer);
        if peer == self.me || is_with_device || is_full || sessions.iter().any(|(with, _)| *with == peer) {
            return;
        }
        if sessions.is_empty() {
            // Usually there is only one.
            sessions.reserve_exact(1);
        }
        let version = self.versions.shared_with(&peer);
        let session = Session { began: now, version, learned: 0, open_pages: 0, pages: BTreeMap::new() };
        sessions.push((peer, session));
        let frame = Frame::Digest {
            digest: self.registers.digest_for(version),
            beacon: self.cached_beacon(version),
            yours: None,
            equal: false,
        };
        out.send(peer, frame.encode_for(version));
    }

    /// An unscheduled sync, rate-limited.
    pub(super) fn begin_extra_sync(&mut self, now: Time, peer: NodeId, out: &mut impl Outbox) {
        if self.syncs.last_extra.is_none_or(|at| at + SYNC_EXTRA_EVERY <= now) {
            self.syncs.last_extra = Some(now);
            self.begin_sync(now, peer, out);
        }
    }

    pub(super) fn sync_if_behind(&mut self, now: Time, beacon: &Beacon, out: &mut impl Outbox) {
        let own_heads = self.heads(beacon.needs_agent);
        let lacks = beacon.heads.policy > own_heads.policy || beacon.heads.census > own_heads.census;
        // While facts are spreading digests differ all the time; a difference that stays is a gap.
        let gap = beacon.heads.facts != own_heads.facts && now >= self.last_change + SETTLED_AFTER;
        mark!(StopSeenInBeacon if self.shows_unknown_stop(beacon));
        mark!(GapFound if gap);
        // A beacon that has come round a circle may be older than the last change.
        let is_worth_asking = gap && (self.links.contains(&beacon.node) || !self.is_routed());
        if lacks || is_worth_asking || self.shows_unknown_stop(beacon) {
            self.begin_extra_sync(now, beacon.node, out);
        }
    }

    pub(super) fn shows_unknown_stop(&self, beacon: &Beacon) -> bool {
        let news = |id| !self.rollouts.is_stopped(id) && !self.tombstones.contains(id);
        beacon.active.iter().any(|active| active.stop && news(active.rollout))
    }

    /// Stops of unknown rollouts must not block a trial: of three releases with one sequence, each node accepts only
    /// two.
    pub(super) fn shows_new_stop(&self, beacon: &Beacon) -> bool {
        let goes_on = |id| self.rollouts.get(id).is_some_and(|rollout| !rollout.is_stopped());
        beacon.active.iter().any(|active| active.stop && goes_on(active.rollout))
    }

    pub(super) fn sync_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        if self.is_device() {
            self.syncs.next_at = None;
            return;
        }
        let every = self.sync_every(now);
        // This node may just have been opened, lost a link, or got a rollout in which it may not sign yet.
        let is_urgent = every == SYNC_EVERY_ACTIVE || every == SYNC_EVERY_RECOVERING && self.is_large();
        let latest = if is_urgent { every } else { every.max(SYNC_EVERY_IDLE) };
        self.syncs.next_at = self.syncs.next_at.map(|at| at.min(now + latest));
        if self.syncs.next_at.is_some_and(|at| now < at) {
            return;
        }
        let jitter = self.generator.below(every.0 / 4 + 1);
        self.syncs.next_at = Some(now + every - Span(jitter));
        // Most of the fleet may be off, and those that are left must still converge.
        if self.syncs.distant.take_unanswered()
            && let Some(neighbour) = self.draw_neighbour()
        {
            self.begin_sync(now, neighbour, out);
        }
        if let Some(partner) = self.choose_partner(now) {
            self.begin_sync(now, partner, out);
        }
    }

    fn sync_every(&self, now: Time) -> Span {
        if self.needs_recovery_syncs() {
            return SYNC_EVERY_RECOVERING;
        }
        let live = || self.rollouts.live(now);
        if self.is_quiet(now) && self.members.always_on().len() == self.linked_members() + 1 {
            SYNC_EVERY_LINKED
        } else if self.is_resting(now) {
            SYNC_EVERY_IDLE
        } else if live().any(Rollout::takes_part) {
            SYNC_EVERY_ACTIVE
        } else if live().next().is_some() {
            SYNC_EVERY_BYSTANDER
        } else {
            SYNC_EVERY_IDLE
        }
    }

    /// A sync is also what makes a node try every way to a member, relays too.
    fn linked_members(&self) -> usize {
        self.members.always_on().iter().filter(|node| self.links.contains(node)).count()
    }

    fn needs_recovery_syncs(&self) -> bool {
        swappable!(needs_recovery_syncs());
        self.is_recovering() || self.can_recover_more()
    }

    /// A random member, so that an attacker cannot choose the partner. Recovery prefers linked electors not yet synced
    /// with, skipping those already asked, which may never answer.
    fn choose_partner(&mut self, now: Time) -> Option<NodeId> {
        let (_, census) = self.trust.newest_census()?;
        let census = Arc::clone(census);
        if self.is_recovering() || self.has_unrecovered_rollout() {
            let fresh: Vec<NodeId> = self
                .links
                .iter()
                .copied()
                .filter(|node| census.is_elector(node) && self.helps_recovery(node) && *node != self.me)
                .filter(|node| self.syncs.session(node).is_none())
                .collect();
            if !fresh.is_empty() {
                return fresh.get(self.draw(fresh.len())).copied();
            }
        }
        if self.is_routed() {
            return self.choose_partner_among_many(now);
        }
        if self.has_later_rollouts() && self.draw(2) == 0 {
            let able = self.capable_members();
            if !able.is_empty() {
                return able.get(self.draw(able.len())).copied();
            }
        }
        self.draw_member()
    }

    fn choose_partner_among_many(&mut self, now: Time) -> Option<NodeId> {
        if self.is_recovering() || self.has_unrecovered_rollout() {
            let awaited =
                self.syncs.sessions.iter().filter(|(_, session)| now < session.began + SYNC_TIMEOUT);
            if awaited.count() >= RECOVERY_SYNCS_MAX || self.links.is_empty() {
                return None;
            }
            if let Some(juror) = self.draw_juror_for_recovery() {
                return Some(juror);
            }
            let first = self.draw(self.members.electors.len());
            let (before, after) = self.members.electors.split_at(first);
            let helps = |node: &&NodeId| **node != self.me && self.helps_recovery(node);
            if let Some(elector) = after.iter().chain(before).find(helps) {
                return Some(*elector);
            }
        }
        if !self.syncs.distant.is_due(now)
            && let Some(neighbour) = self.draw_neighbour()
        {
            return Some(neighbour);
        }
        let partner = self.draw_member()?;
        self.syncs.distant.note_draw(partner);
        Some(partner)
    }

    fn draw_juror_for_recovery(&mut self) -> Option<NodeId> {
        if self.is_recovering() {
            return None;
        }
        let rollout = self.rollouts.unfinished().find(|rollout| self.must_recover_for(rollout))?;
        let helps =
            |juror: &&NodeId| **juror != self.me && self.helps_recovery(juror) && !self.syncs.is_with(juror);
        let jurors = Vec::from_iter(rollout.roster.jury.iter().filter(helps).copied());
        jurors.get(self.draw(jurors.len())).copied()
    }

    fn draw_neighbour(&mut self) -> Option<NodeId> {
        let neighbours = self.neighbours();
        neighbours.get(self.draw(neighbours.len())).copied()
    }

    pub(super) fn draw_member(&mut self) -> Option<NodeId> {
        let index = self.draw(self.members.always_on().len());
        let all = self.members.always_on();
        // A node that draws itself takes the next member.
        all.get(index)
            .filter(|node| **node != self.me)
            .or(all.get((index + 1).checked_rem(all.len())?))
            .copied()
    }

    /// A uniform random number below `count`.
    pub(super) fn draw(&mut self, count: usize) -> usize {
        usize::try_from(self.generator.below(count as u64)).unwrap_or(0)
    }

    /// The frame covers what agent `version` understands.
    pub(super) fn handle_sync_frame(
        &mut self,
        now: Time,
        from: NodeId,
        frame: &Frame,
        version: AgentVersion,
        out: &mut impl Outbox,
    ) {
        match frame {
            Frame::Digest { digest, beacon, yours, equal } => {
                let shown = beacon.as_ref();
                self.accept_beacon(now, from, shown, out);
                self.accept_beacon(now, from, yours.as_ref(), out);
                if *equal {
                    if self.syncs.session_mut(&from, version).is_some() {
                        self.end_sync(now, from, out);
                    }
                    return;
                }
                let beacon = self.beacon_for_sync(now, version, out);
                let yours = self.later_beacon_of(from, version, shown);
                if *digest == self.registers.digest_for(version) {
                    let frame = Frame::Digest { digest: *digest, beacon, yours, equal: true };
                    out.send(from, frame.encode_for(version));
                } else {
                    self.send_summary(from, version, beacon, yours.as_ref(), out);
                }
            }
            Frame::Summary { first, last, entries, beacon, yours } => {
                self.accept_beacon(now, from, beacon.as_ref(), out);
                self.accept_beacon(now, from, yours.as_ref(), out);
                self.answer_page(now, from, version, *first..=*last, entries, out);
            }
            Frame::Want { keys } => {
                let facts = summary::facts_of(&self.registers, version, keys);
                send_facts_for(version, from, &facts, false, true, out);
            }
            Frame::Facts { facts, confirm, last } => {
                self.handle_facts(now, from, version, facts, *confirm, *last, out);
            }
            Frame::PackedFacts { rollout, batch, confirm } => {
                if let Some(facts) = self.unpack(now, from, *rollout, batch, out) {
                    self.handle_facts(now, from, version, &facts, *confirm, false, out);
                }
            }
            Frame::FactsOffer { rollout, listing } => {
                self.handle_facts_offer(now, from, *rollout, listing, out);
            }
            Frame::FactsRequest { rollout, listing } => {
                self.answer_facts_request(from, *rollout, listing, out);
            }
            Frame::Missed { rollout, seats, ranks } => {
                self.answer_inquiry(now, from, *rollout, *seats, ranks, out);
            }
            Frame::NewsRequest { rollout, nonce } => {
                self.answer_news_request(now, from, *rollout, *nonce, out);
            }
            Frame::News(news) => self.handle_news(now, from, news, out),
            Frame::VotesHeld { rollout, first, marks } => {
                self.answer_votes_held(now, from, *rollout, *first, marks, out);
            }
            Frame::Offer { entries } => self.handle_offer(from, entries),
            Frame::DocumentRequest { entry, sketch } => {
                self.answer_document_request(from, *entry, sketch, out);
            }
            Frame::Patch { entry, patch } => self.handle_patch(now, from, *entry, patch, out),
            Frame::Published { rollout } => self.handle_published(from, *rollout),
            Frame::PublisherRequest { rollout } => self.answer_publisher_request(now, from, *rollout, out),
            Frame::Publishers { rollout, nodes } => self.handle_publishers(from, *rollout, nodes),
            Frame::Seen { entries } => self.handle_acknowledgement(now, from, entries),
            Frame::LeaseRequest { round, claim } => self.handle_lease_request(now, from, *round, *claim, out),
            Frame::LeaseAnswer { round, answer } => self.handle_lease_answer(now, from, *round, *answer, out),
            Frame::FirstLeaseRequest { round, claim } => {
                self.handle_first_lease_request(now, from, *round, *claim, out);
            }
            Frame::LeasePending { round, wait_ms } => self.handle_lease_pending(now, from, *round, *wait_ms),
            Frame::AdoptionsRequest => self.answer_adoptions_request(now, from, out),
            Frame::Adoptions(adoptions) => self.handle_adoptions(now, from, adoptions, out),
            Frame::RollCall => self.answer_roll_call(from, out),
            Frame::Present { is_on_trial } => self.handle_present(now, from, *is_on_trial),
            Frame::CheckRequest { rollout } => {
                if let Some(rollout) =
                    self.rollouts.get_mut(*rollout).filter(|one| one.roster.is_juror(&from))
                {
                    rollout.install.note_check_request(from);
                    self.schedule.mark_changed();
                }
            }
            Frame::Placement(message) => self.handle_placement_message(now, from, message.clone(), out),
            // Valid ones are handled earlier.
            Frame::Gossip(_) | Frame::ForAgents { .. } | Frame::Device(_) => {
                out.report(Event::Refused { from: Some(from), why: Refusal::BadFrame });
            }
        }
    }

    /// The peer's stored beacon, if it differs from the one shown. A restored or cloned machine learns its latest boot
    /// number this way.
    fn later_beacon_of(
        &self,
        peer: NodeId,
        version: AgentVersion,
        shown: Option<&SignedFact>,
    ) -> Option<SignedFact> {
        let held = self.newest_beacon(&peer, |needs| needs <= version)?;
        (Some(&held.signed) != shown).then(|| held.signed.clone())
    }

    fn send_summary(
        &mut self,
        to: NodeId,
        version: AgentVersion,
        mut beacon: Option<SignedFact>,
        yours: Option<&SignedFact>,
        out: &mut impl Outbox,
    ) {
        for Page { first, last, entries } in summary::pages(&self.registers, version) {
            // `yours` goes on every page: it must not be lost before the sync ends.
            let beacon = beacon.take();
            let yours = yours.cloned();
            out.send(to, Frame::Summary { first, last, entries, beacon, yours }.encode_for(version));
        }
    }

    fn answer_page(
        &mut self,
        now: Time,
        from: NodeId,
        version: AgentVersion,
        keys: RangeInclusive<u64>,
        entries: &[Entry],
        out: &mut impl Outbox,
    ) {
        // Only the initiator compares, so unsolicited pages cost nothing.
        if self.syncs.session_mut(&from, version).is_none_or(|session| session.pages.len() >= PAGES_MAX) {
            return;
        }
        let mut difference = summary::compare(&self.registers, version, keys.clone(), entries);
        self.divert_tables(from, entries, &mut difference, out);
        let Some(session) = self.syncs.session_mut(&from, version) else { return };
        session.pages.insert(*keys.start(), *keys.end());
        if !difference.wanted.is_empty() {
            session.open_pages = session.open_pages.saturating_add(1);
        }
        send_facts_for(version, from, &difference.surplus, false, false, out);
        if !difference.wanted.is_empty() {
            out.send(from, Frame::Want { keys: difference.wanted }.encode_for(version));
        }
        self.end_sync_if_complete(now, from, out);
    }

    #[expect(clippy::too_many_arguments, reason = "called once, with the fields of one frame")]
    fn handle_facts(
        &mut self,
        now: Time,
        from: NodeId,
        version: AgentVersion,
        facts: &[SignedFact],
        confirm: bool,
        last: bool,
        out: &mut impl Outbox,
    ) {
        let seen = self.merge_received(now, from, version, facts, confirm, out);
        if confirm {
            out.send(from, Frame::Seen { entries: seen }.encode());
        }
        if last {
            if let Some(session) = self.syncs.session_mut(&from, version) {
                session.open_pages = session.open_pages.saturating_sub(1);
            }
            self.end_sync_if_complete(now, from, out);
        }
    }

    /// With `confirm`, returns what the registers of these facts hold afterwards.
    fn merge_received(
        &mut self,
        now: Time,
        from: NodeId,
        version: AgentVersion,
        facts: &[SignedFact],
        confirm: bool,
        out: &mut impl Outbox,
    ) -> Vec<Entry> {
        swappable!(merge_received(confirm));
        let mut seen = Vec::new();
        for signed in facts {
            let read = self.reader.fact(self.fleet, signed);
            let decoded = read.clone();
            match self.validate_decoded_if_new(read) {
                Ok(Some(fact)) => {
                    self.accept_foreign_fact(now, &fact, out);
                    self.pass_round(now, &fact);
                    for peer in self.pulls.settle(&fact) {
                        self.circle.note_holder(&fact.key, peer);
                    }
                    self.note_ballot(now, from, &fact);
                    self.offer_document(&fact);
                    self.forward_last_beacon(now, from, &fact, out);
                    if let Some(session) = self.syncs.session_mut(&from, version) {
                        session.learned = session.learned.saturating_add(1);
                    }
                }
                Ok(None) => {}
                Err(why) => {
                    out.report(Event::Refused { from: Some(from), why });
                    self.note_if_newer(why, signed, out);
                    if why == Refusal::MissingParent
                        && decoded.as_ref().is_ok_and(|fact| self.offers.awaits(fact))
                    {
                        self.begin_extra_sync(now, from, out);
                    }
                }
            }
            let Ok(fact) = decoded else { continue };
            self.note_holder(from, &fact);
            if confirm && let Some(held) = self.registers.get(&fact.key) {
                seen.push(summary::entry(held));
            }
        }
        seen
    }

    fn accept_beacon(&mut self, now: Time, from: NodeId, beacon: Option<&SignedFact>, out: &mut impl Outbox) {
        let watched = |signed: &&SignedFact| {
            signed.signatures.iter().all(|one| self.is_watched(&one.key) || one.key == self.me)
        };
        let beacon = beacon.filter(watched);
        match beacon.map(|signed| self.validate_if_new(signed)) {
            Some(Ok(Some(fact))) => {
                self.accept_foreign_fact(now, &fact, out);
                self.pass_round(now, &fact);
            }
            Some(Err(why)) => out.report(Event::Refused { from: Some(from), why }),
            Some(Ok(None)) | None => {}
        }
    }

    fn end_sync_if_complete(&mut self, now: Time, peer: NodeId, out: &mut impl Outbox) {
        if self.syncs.session(&peer).is_some_and(Session::is_complete) {
            self.end_sync(now, peer, out);
        }
    }

    fn end_sync(&mut self, now: Time, peer: NodeId, out: &mut impl Outbox) {
        if let Some(session) = self.syncs.take_session(&peer) {
            self.schedule.mark_changed();
            self.record_recovery_sync(peer, session.version);
            self.syncs.distant.note_completed(now, peer);
            self.offer_imported(peer, out);
            out.report(Event::Synced { with: peer, learned: session.learned });
        }
    }
}

/// Sends facts in frames that fit; with `last` the final frame says so, even if it is empty.
pub(super) fn send_facts(to: NodeId, facts: &[Arc<Fact>], confirm: bool, last: bool, out: &mut impl Outbox) {
    send_facts_for(AgentVersion::FIRST, to, facts, confirm, last, out);
}

/// Like `send_facts`, within a sync for this agent version.
fn send_facts_for(
    version: AgentVersion,
    to: NodeId,
    facts: &[Arc<Fact>],
    confirm: bool,
    last: bool,
    out: &mut impl Outbox,
) {
    let mut batches: Vec<Vec<SignedFact>> = Vec::new();
    let mut space_left = 0;
    for fact in facts {
        let bytes = fact.signed.body.len() + fact.signed.signatures.len() * 96 + 16;
        if batches.last().is_none_or(|batch| bytes > space_left || batch.len() >= FACTS_PER_FRAME_MAX) {
            batches.push(Vec::new());
            space_left = FRAME_MAX - 64;
        }
        space_left = space_left.saturating_sub(bytes);
        if let Some(batch) = batches.last_mut() {
            batch.push(fact.signed.clone());
        }
    }
    if batches.is_empty() && last {
        batches.push(Vec::new());
    }
    let count = batches.len();
    for (number, facts) in (1..).zip(batches) {
        let frame = Frame::Facts { facts, confirm, last: last && number == count };
        out.send(to, frame.encode_for(version));
    }
}
