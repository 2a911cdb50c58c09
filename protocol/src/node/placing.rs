//! Connects [placement](crate::placement) to the node: derives its context from the documents, passes its messages, and
//! runs its timers. `replicas.rs` ties this machine's replicas to its installs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Node;
use super::event::{Event, ServiceStep};
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use super::writes::AfterWrite;
use crate::bounds::{
    CLAIM_WITHIN, COMPONENTS_MAX, GROUPS_MAX, HEARTBEAT_EVERY, HEARTBEAT_EVERY_SLOW, HEARTBEAT_PAUSE_MIN,
    REPLICAS_REST_AFTER,
};
use crate::committee::handover::Predecessor;
use crate::digest::{Digest, prefix_u64};
use crate::facts::{Fact, Statement};
use crate::failover::{self, Binding};
use crate::identity::NodeId;
use crate::placement::context::{Context, Grantors, Group};
use crate::placement::desk::Desk;
use crate::placement::fit::{Capacity, Offer};
use crate::placement::grantor::{Changes, Grantor};
use crate::placement::holder::{Phase, Replica};
use crate::placement::message::{Heartbeat, Message, Outgoing, Report, Round, Verdict};
use crate::placement::status::{GroupStatus, PlacementStatus};
use crate::placement::usage::History;
use crate::time::Time;
use crate::trust::census::Census;
use crate::trust::directive::{Demand, Directive, GroupId};
use crate::trust::names::ComponentName;
use crate::version::AgentVersion;
use crate::wire::frame::Frame;

#[derive(Default)]
pub(super) struct Placing {
    /// `None` while no release has replicas.
    pub(super) active: Option<Box<Active>>,
    pub(super) capacity: Option<Box<Capacity>>,
    /// By register.
    pub(super) directives: BTreeMap<u16, Arc<Fact>>,
    pub(super) histories: BTreeMap<GroupId, History>,
    pub(super) started_at: Time,
    pub(super) failovers: Vec<failover::Record>,
    pub(super) failover_changes: u64,
}

pub(super) struct Active {
    pub(super) context: Context,
    /// Of all that `context` follows from.
    fingerprint: u64,
    census: Digest,
    /// The group that each component has on this machine.
    pub(super) own_groups: BTreeMap<ComponentName, GroupId>,
    pub(super) replicas: BTreeMap<ComponentName, Replica>,
    /// The first is for the whole fleet.
    desks: Vec<Desk>,
    /// The latest heartbeat's time and reports, without their usage.
    sent: (Time, Vec<Report>),
    /// When the documents, or what the heartbeats say, last changed.
    changed_at: Time,
    /// Since when a reboot waits for the replicas to leave.
    pub(super) reboot_since: Option<Time>,
    pub(super) deadline: Option<Time>,
}

impl Active {
    /// Second claims come last, since a heartbeat may have no room for them.
    fn claims(&self) -> impl Iterator<Item = &Replica> {
        let second = self.replicas.values().filter_map(Replica::second_claim);
        self.replicas.values().chain(second).take(COMPONENTS_MAX)
    }

    fn reports(&self, now: Time) -> Vec<Report> {
        let mut reports: Vec<Report> = self.claims().map(|claim| claim.report(&self.context, now)).collect();
        reports.sort_by_key(|report| report.group);
        reports
    }

    /// This machine's books, one for each set of grantors that it is in.
    pub(super) fn grantors(&self) -> impl Iterator<Item = &Grantor> {
        self.desks.iter().filter_map(|desk| desk.grantor.as_ref())
    }

    fn has_heartbeats(&self, now: Time) -> bool {
        self.desks.iter().any(|desk| now < desk.sends_until)
    }

    /// Whether slow heartbeats will do. They are quick again as soon as one goes unanswered.
    fn is_at_rest(&self, now: Time) -> bool {
        // A grantor of 0.5.0 would take a replica at rest for silent, and leave it out of its lookups.
        self.context.census.needs_agent >= AgentVersion::UNRELEASED
            && now >= self.changed_at + REPLICAS_REST_AFTER
            && self.context.groups.values().all(|group| group.is_done && !group.is_changing)
            && self.claims().all(|claim| claim.is_at_rest(now, self.sent.0))
    }

    /// Each question has one answer. An offer that nobody has asked for declines an invitation.
    fn take_offer(&mut self, now: Time, from: NodeId, offer: Offer) {
        let mut grantors: Vec<&mut Grantor> =
            self.desks.iter_mut().filter_map(|desk| desk.grantor.as_mut()).collect();
        if let Some(asker) = grantors.iter_mut().find(|grantor| grantor.awaits_offer(&from)) {
            asker.take_offer(now, from, offer);
            return;
        }
        for grantor in grantors {
            grantor.take_offer(now, from, offer.clone());
        }
    }
}

/// Returns the environments of the groups that have other grantors than the whole fleet's.
///
/// A group that has ended keeps its grantors while this machine claims a seat in it, since some may still know it.
fn rings_by_group(
    before: Option<&Active>,
    census: &Census,
    groups: &BTreeMap<GroupId, Group>,
) -> BTreeMap<GroupId, Vec<String>> {
    let mut all = BTreeMap::new();
    if let Some(before) = before {
        for claim in before.claims() {
            all.insert(
                claim.group,
                Grantors::rings_for(census, &before.context.grantors_of(claim.group).rings),
            );
        }
    }
    for group in groups.values() {
        all.insert(group.id, Grantors::rings_for(census, &group.manifest.select.rings));
    }
    all.retain(|_, rings| !rings.is_empty());
    all
}

impl Node {
    /// By register, lifted ones too.
    pub(super) fn directives(&self) -> impl Iterator<Item = &Directive> {
        self.placing.directives.values().filter_map(|fact| match &fact.statement {
            Statement::Directive(directive) => Some(directive.as_ref()),
            _ => None,
        })
    }

    pub fn drained(&self) -> impl Iterator<Item = NodeId> {
        self.directives().filter(|directive| !directive.is_lifted).filter_map(|directive| {
            match directive.demand {
                Demand::Drain { node } => Some(node),
                Demand::Scale { .. } | Demand::Move { .. } | Demand::Silence { .. } => None,
            }
        })
    }

    /// `None` while no release has replicas.
    fn fingerprint(&self) -> Option<u64> {
        self.rollouts.iter().find(|rollout| rollout.manifest.placement.is_some())?;
        let of_rollout = |rollout: &Rollout| {
            prefix_u64(&rollout.id.0.0).rotate_left(rollout.ending().map_or(0, |ending| 1 + ending as u32))
        };
        let directives = self.placing.directives.values().map(|fact| prefix_u64(&fact.id.0));
        let members = [prefix_u64(&self.trust.newest_census()?.0.0), self.trust.inventory_rank()];
        let documents = self.rollouts.iter().map(of_rollout).chain(directives).chain(members);
        let sum = documents.fold(0, u64::wrapping_add);
        Some(sum.wrapping_add(self.placing.failover_changes))
    }

    fn derive_groups(&self) -> BTreeMap<GroupId, Group> {
        let mut placed: Vec<&Rollout> =
            self.rollouts.iter().filter(|one| one.is_done() || !one.ended()).collect();
        placed.retain(|one| one.manifest.placement.is_some() && !self.is_replaced(&one.manifest, one.needs));
        // The last one for an audience counts.
        placed.sort_by_key(|one| (one.is_done(), one.manifest.order));
        let mut groups: BTreeMap<_, _> = placed.into_iter().filter_map(|one| self.group_of(one)).collect();
        for directive in self.directives().filter(|directive| !directive.is_lifted) {
            match &directive.demand {
                Demand::Scale { group, replicas, .. } => {
                    groups.entry(*group).and_modify(|group| group.scaled_to = Some(*replicas));
                }
                Demand::Move { group, order, machines, .. } => {
                    if let Some(group) = groups.get_mut(group)
                        && group.manifest.order == *order
                        && group.fixed.is_some()
                    {
                        group.fixed = Some(machines.clone());
                        group.binding.moved = Some((*order, directive.rank()));
                    }
                }
                Demand::Drain { .. } | Demand::Silence { .. } => {}
            }
        }
        for group in groups.values_mut() {
            group.follow_failover(&self.placing.failovers);
        }
        groups.into_iter().take(GROUPS_MAX).collect()
    }

    fn group_of(&self, rollout: &Rollout) -> Option<(GroupId, Group)> {
        let manifest = &rollout.manifest;
        let id = GroupId::of(&manifest.component, &manifest.select);
        let placement = manifest.placement.clone()?;
        let later = self.done_releases(&manifest.component).filter(|(order, _)| *order > manifest.order);
        let mut others = self.rollouts.of_component(&manifest.component);
        let group = Group {
            id,
            manifest: Arc::clone(manifest),
            is_done: rollout.is_done(),
            is_changing: others
                .any(|other| !other.ended() && other.manifest.select.overlaps(&manifest.select)),
            yields_to: later.map(|(_, audience)| audience.clone()).collect(),
            scaled_to: None,
            fixed: placement.replicas.has_state.then(|| rollout.roster.members.clone()),
            binding: Binding { group: id, release: manifest.order, moved: None },
            signed_home: None,
            failover: None,
            placement,
        };
        Some((id, group))
    }

    /// A group whose first release is under way has only that release's members.
    fn derive_own_groups(&self, context: &Context) -> BTreeMap<ComponentName, GroupId> {
        let Some(me) = context.census.member(&self.me) else { return BTreeMap::new() };
        let is_member = |group: &Group| {
            let mut all = self.rollouts.of_component(group.component());
            all.any(|one| {
                one.my_rank.is_some() && !one.ended() && one.manifest.select == group.manifest.select
            })
        };
        let is_own =
            |group: &&Group| group.is_for(&context.census, me) && (group.is_done || is_member(group));
        let mut own: Vec<&Group> = context.groups.values().filter(is_own).collect();
        own.sort_by_key(|group| group.manifest.order);
        own.into_iter().map(|group| (group.component().clone(), group.id)).collect()
    }

    /// Cheap unless a document or a rollout's ending has changed.
    pub(super) fn update_placement(&mut self, now: Time, out: &mut impl Outbox) {
        let fingerprint = self.fingerprint();
        if fingerprint == self.placing.active.as_ref().map(|active| active.fingerprint) {
            return;
        }
        let before = self.placing.active.take();
        let (Some(fingerprint), Some((census_id, census))) = (fingerprint, self.trust.newest_census()) else {
            return;
        };
        let groups = self.derive_groups();
        let grantors = Self::derive_grantors(before.as_deref(), census_id, census, &groups, now);
        let mut grantors_by_group = BTreeMap::new();
        for (group, rings) in rings_by_group(before.as_deref(), census, &groups) {
            if let Some(own) = grantors.iter().find(|one| one.rings == rings) {
                grantors_by_group.insert(group, Arc::clone(own));
            }
        }
        let context = Context {
            me: self.me,
            census: Arc::clone(census),
            grantors: Arc::clone(&grantors[0]),
            grantors_by_group,
            groups,
            drained: self.drained().collect(),
        };
        let own_groups = self.derive_own_groups(&context);
        let (replicas, former_desks, sent, reboot_since) = match before {
            Some(mut before) => {
                if census.has_own_voters() {
                    for replica in before.replicas.values_mut() {
                        replica.follow_grantors(&before.context, &context, now);
                    }
                }
                (before.replicas, before.desks, before.sent, before.reboot_since)
            }
            None => Default::default(),
        };
        let desks = self.derive_desks(&context, &grantors, former_desks, now);
        for (group, _) in
            self.placing.histories.extract_if(.., |group, _| !context.groups.contains_key(group))
        {
            out.forget(Record::usage_key(group));
        }
        let census = census_id;
        let deadline = Some(now);
        self.placing.active = Some(Box::new(Active {
            context,
            fingerprint,
            census,
            own_groups,
            replicas,
            desks,
            sent,
            changed_at: now,
            reboot_since,
            deadline,
        }));
    }

    /// Returns the grantors of each desk, with the whole fleet's first.
    fn derive_grantors(
        before: Option<&Active>,
        census_id: Digest,
        census: &Census,
        groups: &BTreeMap<GroupId, Group>,
        now: Time,
    ) -> Vec<Arc<Grantors>> {
        let mut wanted = BTreeSet::from_iter(rings_by_group(before, census, groups).into_values());
        wanted.insert(Vec::new());
        let mut all = BTreeMap::new();
        let is_same_census = before.is_some_and(|before| before.census == census_id);
        for desk in before.into_iter().flat_map(|before| &before.desks) {
            let grantors = &desk.context.grantors;
            if is_same_census {
                // It stays even without groups, since a new desk counts on its leases being as old as the census.
                all.insert(grantors.rings.clone(), Arc::clone(grantors));
            } else if now < desk.sends_until {
                wanted.insert(Grantors::rings_for(census, &grantors.rings));
            }
        }
        for rings in wanted {
            all.entry(rings).or_insert_with_key(|rings| Arc::new(Grantors::of(census, rings)));
        }
        all.into_values().collect()
    }

    fn derive_desks(
        &self,
        context: &Context,
        all: &[Arc<Grantors>],
        mut former: Vec<Desk>,
        now: Time,
    ) -> Vec<Desk> {
        // No lease that a grantor does not know can be younger than its start, the census, or its predecessors' word.
        let since = self.census_since.max(self.handover.changed_at);
        let mut desks = Vec::new();
        for grantors in all {
            let position = former.iter().position(|desk| desk.context.grantors.rings == grantors.rings);
            let before = position.map(|position| former.swap_remove(position));
            let predecessors = self.predecessors_of(grantors, &context.census);
            let mut desk = Desk::new(context.narrowed_to(grantors), before, predecessors, since, now);
            desk.review_predecessors(&self.handover.adoptions, now);
            desks.push(desk);
        }
        desks
    }

    /// Returns the earlier grantors that may have given an exclusive seat. Those before its release's census cannot have.
    fn predecessors_of(&self, grantors: &Grantors, census: &Census) -> Vec<Predecessor> {
        if !census.has_own_voters() || !grantors.includes(&self.me) {
            return Vec::new();
        }
        let is_theirs = |rollout: &&Rollout| {
            rollout.replicas().is_some_and(|replicas| replicas.is_exclusive)
                && Grantors::rings_for(census, &rollout.manifest.select.rings) == grantors.rings
        };
        let pinned =
            self.rollouts.iter().filter(is_theirs).filter_map(|one| self.trust.census(one.manifest.census));
        let Some(oldest) = pinned.map(|pinned| pinned.order()).min() else { return Vec::new() };
        let mut history = self.trust.census_history();
        history.retain(|earlier| earlier.order() >= oldest);
        grantors.predecessors(&history)
    }

    /// Returns the earlier grantors that have yet to give way, and today's, which may have heard from them.
    pub(super) fn asked_about_seats(&self) -> BTreeSet<NodeId> {
        let desks = self.placing.active.iter().flat_map(|active| &active.desks);
        let barred = desks.filter(|desk| !desk.awaited.is_empty());
        barred.flat_map(|desk| desk.awaited.iter().chain(&desk.context.grantors.members)).copied().collect()
    }

    /// Call before the installs advance.
    pub(super) fn place_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        self.update_placement(now, out);
        self.run_grantors(now, out);
        self.review_replicas(now, out);
    }

    fn run_grantors(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let mut outgoing = Outgoing::new();
        for desk in &mut active.desks {
            desk.review_predecessors(&self.handover.adoptions, now);
            let Desk { context, grantor: Some(grantor), .. } = desk else { continue };
            if now < grantor.deadline {
                continue;
            }
            let clocks = (now, self.clocks.corrected(now));
            let Changes { scaled, histories } =
                grantor.run(context, clocks, &mut self.placing.histories, &mut outgoing);
            for (group, from, to) in scaled {
                let Some(component) = context.groups.get(&group).map(|group| group.component().clone())
                else {
                    continue;
                };
                let what = format!("its load asks for {to} replicas instead of {from}");
                out.report(Event::Service { component, step: ServiceStep::Scale, what });
            }
            for group in histories {
                let history = Box::new(self.placing.histories.get(&group).cloned().unwrap_or_default());
                self.writes.write(Record::Usage { group, history }, AfterWrite::Nothing, out);
            }
        }
        self.send_messages(now, outgoing, out);
    }

    /// Call after the installs have advanced.
    pub(super) fn heartbeat_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let context = &active.context;
        let reports = active.reports(now);
        for desk in &mut active.desks {
            let has_claims =
                reports.iter().any(|report| context.grantors_of(report.group).id == desk.context.grantors.id);
            if has_claims || desk.grantor.is_some() && !desk.context.groups.is_empty() {
                desk.sends_until = now + HEARTBEAT_EVERY_SLOW.times(2);
            }
        }
        let is_news =
            !reports.iter().map(|report| Report { usage: None, ..*report }).eq(active.sent.1.iter().copied());
        // A claim must succeed soon, also if a message is lost.
        let is_claiming = reports.iter().any(|report| report.seat.is_some() && !report.is_held);
        let usual_period = context.period();
        if is_news || active.desks.iter().any(|desk| desk.plans(now) != desk.told_plans) {
            active.changed_at = now;
        }
        let period = if is_claiming {
            HEARTBEAT_EVERY
        } else if active.is_at_rest(now) {
            HEARTBEAT_EVERY_SLOW
        } else {
            usual_period
        };
        let due = active.sent.0 + if is_news { HEARTBEAT_PAUSE_MIN } else { period };
        // Answers to a heartbeat from the very moment of a claim would not count.
        let due = active.claims().map(|claim| claim.since).fold(due, Time::max);
        // A retired machine claims no seat, not even from a grantor that has yet to learn of that.
        let sends = self.enrolled && self.signer.boot().is_some() && active.has_heartbeats(now);
        if sends && now >= due {
            self.send_heartbeat(now, &reports, false, out);
        }
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let context = &active.context;
        // Whether it is still at rest shows once the answers have had time to come.
        let heartbeat = sends.then(|| if now < due { due } else { now + period.min(usual_period) });
        let replicas = active.replicas.values().filter_map(|replica| replica.deadline(context, now));
        let next = replicas.chain(heartbeat).chain(active.grantors().map(|grantor| grantor.deadline)).min();
        // Answers to itself may have made more work due.
        let again = self
            .schedule
            .has_passes_left()
            .then_some(now + HEARTBEAT_PAUSE_MIN)
            .filter(|_| sends && now >= due);
        active.deadline = next.into_iter().chain(again).min().map(|at| at.max(Time(now.0 + 1)));
    }

    fn send_heartbeat(&mut self, now: Time, reports: &[Report], is_last: bool, out: &mut impl Outbox) {
        let (Some(active), Some(boot)) = (self.placing.active.as_deref_mut(), self.signer.boot()) else {
            return;
        };
        let is_at_rest = !is_last && active.is_at_rest(now);
        let sent = now.max(Time(active.sent.0.0 + 1));
        active.sent = (sent, reports.iter().map(|report| Report { usage: None, ..*report }).collect());
        let mut outgoing = Outgoing::new();
        for desk in &mut active.desks {
            desk.told_plans = desk.plans(now);
            if now >= desk.sends_until {
                continue;
            }
            let grantors = &desk.context.grantors;
            let is_theirs = |report: &&Report| active.context.grantors_of(report.group).id == grantors.id;
            let heartbeat = Heartbeat {
                round: Round { boot, sent },
                grantors: grantors.id,
                reports: reports.iter().filter(is_theirs).copied().collect(),
                is_last,
                plans: desk.told_plans.clone(),
            };
            let says_nothing = is_at_rest
                && heartbeat.reports.is_empty()
                && heartbeat.plans.as_ref().is_some_and(Vec::is_empty);
            for to in &grantors.members {
                let is_answered = |own: &Grantor| own.keeps_answering(&desk.context, now, to);
                if !(says_nothing && desk.grantor.as_ref().is_some_and(is_answered)) {
                    outgoing.push((*to, Message::Heartbeat(heartbeat.clone())));
                }
            }
        }
        self.send_messages(now, outgoing, out);
    }

    /// Its seats are kept for longer. Returns without a word if it has none.
    pub(super) fn send_last_heartbeat(&mut self, now: Time, out: &mut impl Outbox) {
        if !self.enrolled {
            return;
        }
        let Some(active) = self.placing.active.as_deref().filter(|active| active.has_heartbeats(now)) else {
            return;
        };
        let reports = active.reports(now);
        self.send_heartbeat(now, &reports, true, out);
    }

    fn send_messages(&mut self, now: Time, outgoing: Outgoing, out: &mut impl Outbox) {
        for (to, message) in outgoing {
            if to == self.me {
                self.handle_placement_message(now, to, message, out);
            } else {
                out.send(to, Frame::Placement(message).encode());
            }
        }
    }

    pub(super) fn handle_placement_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
        out: &mut impl Outbox,
    ) {
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let context = &active.context;
        let mut outgoing = Outgoing::new();
        let grants = |group: GroupId| context.grantors_of(group).includes(&from);
        match message {
            Message::Heartbeat(heartbeat) if context.census.member(&from).is_some() => {
                let desk =
                    active.desks.iter_mut().find(|desk| desk.context.grantors.id == heartbeat.grantors);
                if let Some(Desk { context, grantor: Some(grantor), .. }) = desk {
                    grantor.answer(context, now, from, heartbeat, &mut outgoing);
                }
            }
            Message::Offer(offer) => active.take_offer(now, from, offer),
            Message::Answer { round, verdicts } => {
                let is_own = Some(round.boot) == self.signer.boot() && round.sent <= active.sent.0;
                for desk in &mut active.desks {
                    let is_theirs = |verdict: &Verdict| desk.context.groups.contains_key(&verdict.group);
                    if verdicts.iter().any(is_theirs)
                        && let Some(grantor) = &mut desk.grantor
                    {
                        grantor.take_answer(now, &from);
                    }
                }
                for verdict in verdicts.into_iter().filter(|verdict| is_own && grants(verdict.group)) {
                    let claim = match context.groups.get(&verdict.group) {
                        Some(group) => {
                            let replica = active.replicas.get_mut(group.component());
                            replica.and_then(|replica| replica.claim_in(verdict.group))
                        }
                        None => {
                            active.replicas.values_mut().find_map(|replica| replica.claim_in(verdict.group))
                        }
                    };
                    if claim.is_some_and(|claim| claim.take_verdict(context, now, from, round.sent, verdict))
                    {
                        self.schedule.mark_changed();
                    }
                }
            }
            Message::Vacate { group } if grants(group) => {
                active
                    .replicas
                    .values_mut()
                    .filter(|one| one.group == group)
                    .for_each(|one| one.make_way(now));
                self.schedule.mark_changed();
            }
            Message::AskOffer if active.desks.iter().any(|desk| desk.context.grantors.includes(&from)) => {
                outgoing.extend(self.offer(now).map(|one| (from, Message::Offer(one))));
            }
            Message::Invite { group, seat } if grants(group) => {
                if !self.accept_replica(now, group, Phase::Invited(now + CLAIM_WITHIN.times(2)), Some(seat)) {
                    outgoing.extend(self.offer(now).map(|offer| (from, Message::Offer(offer))));
                }
                self.schedule.mark_changed();
            }
            _ => {}
        }
        if let Some(active) = self.placing.active.as_deref_mut()
            && let Some(due) = active.grantors().map(|grantor| grantor.deadline).min()
            && active.deadline.is_none_or(|at| due < at)
        {
            active.deadline = Some(due);
            self.schedule.mark_timers_changed();
        }
        self.send_messages(now, outgoing, out);
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.placing.active.iter().flat_map(|active| active.context.groups.values())
    }

    /// Returns a number that changes with the groups, the members and the directives.
    pub fn placement_fingerprint(&self) -> Option<u64> {
        self.placing.active.as_ref().map(|active| active.fingerprint)
    }

    /// Only a grantor knows where the replicas are.
    pub fn placement(&self, now: Time) -> PlacementStatus {
        let directives = self.directives().cloned().collect();
        let Some(Active { context, desks, .. }) = self.placing.active.as_deref() else {
            return PlacementStatus { directives, ..PlacementStatus::default() };
        };
        let mut groups: Vec<GroupStatus> = Vec::new();
        for desk in desks {
            for group in desk.context.groups.values() {
                groups.push(desk.status(group, self.placing.histories.get(&group.id), now));
            }
        }
        groups.sort_by(|one, other| {
            (&one.component, one.order, one.id).cmp(&(&other.component, other.order, other.id))
        });
        let told_by = desks.iter().any(|desk| desk.grantor.is_some()).then_some(self.me);
        PlacementStatus { grantors: context.grantors.members.clone(), told_by, groups, directives }
    }
}
