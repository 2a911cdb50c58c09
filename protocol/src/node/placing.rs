//! Connects [placement](crate::placement) to the node: derives its context from the documents, passes its messages, and
//! runs its timers. `replicas.rs` ties this machine's replicas to its installs.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Node;
use super::event::{Event, ServiceStep};
use super::outbox::Outbox;
use super::record::Record;
use super::rollout::Rollout;
use super::writes::AfterWrite;
use crate::bounds::{CLAIM_WITHIN, COMPONENTS_MAX, GROUPS_MAX, HEARTBEAT_EVERY, HEARTBEAT_PAUSE_MIN};
use crate::committee::Committee;
use crate::digest::{Digest, prefix_u64};
use crate::facts::{Fact, Statement};
use crate::failover::{self, Binding};
use crate::identity::NodeId;
use crate::placement::context::{Context, Group};
use crate::placement::fit::Capacity;
use crate::placement::grantor::Grantor;
use crate::placement::holder::{Phase, Replica};
use crate::placement::message::{Heartbeat, Message, Outgoing, Report, Round};
use crate::placement::status::{GroupStatus, PlacementStatus};
use crate::placement::usage::History;
use crate::time::Time;
use crate::trust::directive::{Demand, Directive, GroupId};
use crate::trust::names::ComponentName;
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
    pub(super) grantor: Option<Grantor>,
    /// The latest heartbeat's time and reports, without their usage.
    sent: (Time, Vec<Report>),
    /// Heartbeats go on until then, so that giving the last seat back arrives.
    sends_until: Time,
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
        let known = before.as_ref().filter(|before| before.census == census_id);
        let context = Context {
            me: self.me,
            census: Arc::clone(census),
            grantors: known.map_or_else(
                || Committee::SeatGrantors.members(census),
                |known| known.context.grantors.clone(),
            ),
            groups: self.derive_groups(),
            drained: self.drained().collect(),
        };
        let own_groups = self.derive_own_groups(&context);
        let (replicas, mut grantor, sent, sends_until, reboot_since) = match before {
            Some(before) => {
                (before.replicas, before.grantor, before.sent, before.sends_until, before.reboot_since)
            }
            None => Default::default(),
        };
        if context.grantors.contains(&self.me) {
            // No lease that it does not know can be younger than its start or the census.
            grantor.get_or_insert_with(|| Grantor::new(&context, self.census_since)).follow(&context, now);
        } else {
            grantor = None;
        }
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
            grantor,
            sent,
            sends_until,
            reboot_since,
            deadline,
        }));
    }

    /// Call before the installs advance.
    pub(super) fn place_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        self.update_placement(now, out);
        self.run_grantor(now, out);
        self.review_replicas(now, out);
    }

    fn run_grantor(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(Active { context, grantor: Some(grantor), .. }) = self.placing.active.as_deref_mut() else {
            return;
        };
        if now < grantor.deadline {
            return;
        }
        let mut outgoing = Outgoing::new();
        let changes = grantor.run(
            context,
            (now, self.clocks.corrected(now)),
            &mut self.placing.histories,
            &mut outgoing,
        );
        for (group, from, to) in changes.scaled {
            let Some(component) = context.groups.get(&group).map(|group| group.component().clone()) else {
                continue;
            };
            let what = format!("its load asks for {to} replicas instead of {from}");
            out.report(Event::Service { component, step: ServiceStep::Scale, what });
        }
        for group in changes.histories {
            let history = Box::new(self.placing.histories.get(&group).cloned().unwrap_or_default());
            self.writes.write(Record::Usage { group, history }, AfterWrite::Nothing, out);
        }
        self.send_messages(now, outgoing, out);
    }

    /// Call after the installs have advanced.
    pub(super) fn heartbeat_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let context = &active.context;
        let reports = active.reports(now);
        if !reports.is_empty() || active.grantor.is_some() && !context.groups.is_empty() {
            active.sends_until = now + context.period().times(2);
        }
        let is_news =
            !reports.iter().map(|report| Report { usage: None, ..*report }).eq(active.sent.1.iter().copied());
        // A claim must succeed soon, also if a message is lost.
        let is_claiming = reports.iter().any(|report| report.seat.is_some() && !report.is_held);
        let period = if is_claiming { HEARTBEAT_EVERY } else { context.period() };
        let due = active.sent.0 + if is_news { HEARTBEAT_PAUSE_MIN } else { period };
        // Answers to a heartbeat from the very moment of a claim would not count.
        let due = active.claims().map(|claim| claim.since).fold(due, Time::max);
        // A retired machine claims no seat, not even from a grantor that has yet to learn of that.
        let sends = self.enrolled && self.signer.boot().is_some() && now < active.sends_until;
        if sends && now >= due {
            self.send_heartbeat(now, reports, false, out);
        }
        let Some(active) = self.placing.active.as_deref_mut() else { return };
        let context = &active.context;
        let heartbeat = sends.then(|| if now < due { due } else { now + period });
        let replicas = active.replicas.values().filter_map(|replica| replica.deadline(context, now));
        let next =
            replicas.chain(heartbeat).chain(active.grantor.as_ref().map(|grantor| grantor.deadline)).min();
        // Answers to itself may have made more work due.
        let again = self
            .schedule
            .has_passes_left()
            .then_some(now + HEARTBEAT_PAUSE_MIN)
            .filter(|_| sends && now >= due);
        active.deadline = next.into_iter().chain(again).min().map(|at| at.max(Time(now.0 + 1)));
    }

    fn send_heartbeat(&mut self, now: Time, reports: Vec<Report>, is_last: bool, out: &mut impl Outbox) {
        let (Some(active), Some(boot)) = (self.placing.active.as_deref_mut(), self.signer.boot()) else {
            return;
        };
        let context = &active.context;
        let sent = now.max(Time(active.sent.0.0 + 1));
        active.sent = (sent, reports.iter().map(|report| Report { usage: None, ..*report }).collect());
        let plans = active.grantor.as_ref().and_then(|grantor| grantor.plans(context, now));
        let heartbeat = Heartbeat {
            round: Round { boot, sent },
            grantors: context.grantors_id(),
            reports,
            is_last,
            plans,
        };
        let outgoing =
            context.grantors.iter().map(|to| (*to, Message::Heartbeat(heartbeat.clone()))).collect();
        self.send_messages(now, outgoing, out);
    }

    /// Its seats are kept for longer. Returns without a word if it has none.
    pub(super) fn send_last_heartbeat(&mut self, now: Time, out: &mut impl Outbox) {
        if !self.enrolled {
            return;
        }
        let Some(active) = self.placing.active.as_deref().filter(|active| now < active.sends_until) else {
            return;
        };
        let reports = active.reports(now);
        self.send_heartbeat(now, reports, true, out);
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
        let is_grantor = context.grantors.contains(&from);
        match (message, &mut active.grantor) {
            (Message::Heartbeat(heartbeat), Some(grantor)) if context.census.member(&from).is_some() => {
                grantor.answer(context, now, from, heartbeat, &mut outgoing);
            }
            (Message::Offer(offer), Some(grantor)) => grantor.take_offer(now, from, offer),
            (Message::Answer { round, verdicts }, _) if is_grantor => {
                let is_own = Some(round.boot) == self.signer.boot() && round.sent <= active.sent.0;
                for verdict in verdicts.into_iter().filter(|_| is_own) {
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
            (Message::Vacate { group }, _) if is_grantor => {
                active
                    .replicas
                    .values_mut()
                    .filter(|one| one.group == group)
                    .for_each(|one| one.make_way(now));
                self.schedule.mark_changed();
            }
            (Message::AskOffer, _) if is_grantor => {
                outgoing.extend(self.offer(now).map(|one| (from, Message::Offer(one))));
            }
            (Message::Invite { group, seat }, _) if is_grantor => {
                if !self.accept_replica(now, group, Phase::Invited(now + CLAIM_WITHIN.times(2)), Some(seat)) {
                    outgoing.extend(self.offer(now).map(|offer| (from, Message::Offer(offer))));
                }
                self.schedule.mark_changed();
            }
            _ => {}
        }
        if let Some(Active { grantor: Some(grantor), deadline, .. }) = self.placing.active.as_deref_mut()
            && deadline.is_none_or(|at| grantor.deadline < at)
        {
            *deadline = Some(grantor.deadline);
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
        let Some(Active { context, grantor, .. }) = self.placing.active.as_deref() else {
            return PlacementStatus { directives, ..PlacementStatus::default() };
        };
        let status = |group: &Group| match grantor {
            Some(grantor) => grantor.status(context, now, group, self.placing.histories.get(&group.id)),
            None => GroupStatus::of(group),
        };
        let mut groups: Vec<GroupStatus> = context.groups.values().map(status).collect();
        groups.sort_by(|one, other| (&one.component, one.order).cmp(&(&other.component, other.order)));
        let told_by = grantor.as_ref().map(|_| self.me);
        PlacementStatus { grantors: context.grantors.clone(), told_by, groups, directives }
    }
}
