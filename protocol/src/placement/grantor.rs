//! A grantor: answers heartbeats from its book, and plans and scales when it is its turn.

use std::collections::BTreeMap;

use super::book::{Book, Entry};
use super::context::{Context, Group};
use super::fit::{Obstacles, Offer};
use super::message::{Heartbeat, Message, Outgoing, Plan, ReplicaState, SeatAnswer, Usage, Verdict};
use super::planner::{Pass, Planner};
use super::scaling::{Autoscaler, Load};
use super::status::{GroupStatus, ReplicaStatus};
use super::usage::History;
use crate::bounds::USAGE_EVERY;
use crate::identity::NodeId;
use crate::time::{Span, Time, UnixSeconds};
use crate::trust::directive::GroupId;

pub(crate) struct Grantor {
    book: Book,
    planner: Planner,
    grantors_id: u64,
    /// When each other grantor was last heard, and whether it could plan.
    peers: BTreeMap<NodeId, (Time, bool)>,
    /// When this one last answered each other grantor that could plan.
    answered: BTreeMap<NodeId, Time>,
    /// The planner's latest word on each group.
    plans: BTreeMap<GroupId, Plan>,
    autoscalers: BTreeMap<GroupId, Autoscaler>,
    sampled_at: Time,
    pub(crate) deadline: Time,
}

/// What a pass has done, for the node to record.
#[derive(Default)]
pub(crate) struct Changes {
    /// From and to.
    pub(crate) scaled: Vec<(GroupId, u16, u16)>,
    pub(crate) histories: Vec<GroupId>,
}

impl Grantor {
    /// `since`: when its agent started, or the census came if that is later.
    pub(crate) fn new(context: &Context, since: Time) -> Self {
        Self {
            book: Book::new(since),
            planner: Planner::default(),
            grantors_id: context.grantors.id,
            peers: BTreeMap::new(),
            answered: BTreeMap::new(),
            plans: BTreeMap::new(),
            autoscalers: BTreeMap::new(),
            sampled_at: since,
            deadline: since,
        }
    }

    pub(crate) fn follow(&mut self, context: &Context, now: Time) {
        if std::mem::replace(&mut self.grantors_id, context.grantors.id) != self.grantors_id {
            self.book.grantors_since = now;
            self.peers.clear();
            self.answered.clear();
        }
        self.plans.retain(|group, _| context.groups.contains_key(group));
        self.autoscalers.retain(|group, _| context.groups.contains_key(group));
        self.planner.start_afresh(context);
        self.deadline = now;
    }

    /// Says whether earlier grantors may still give exclusive seats. The last of their leases begins when that ends.
    pub(crate) fn set_barred(&mut self, is_barred: bool, now: Time) {
        if self.book.is_barred && !is_barred {
            self.book.grantors_since = now;
        }
        self.book.is_barred = is_barred;
    }

    pub(crate) fn awaits_offer(&self, from: &NodeId) -> bool {
        self.planner.awaits_offer(from)
    }

    pub(crate) fn machines(&self) -> usize {
        self.book.machines()
    }

    fn entries(&self, group: GroupId) -> impl Iterator<Item = (&NodeId, &Entry)> + Clone {
        self.book.groups.get(&group).into_iter().flat_map(|seats| &seats.entries)
    }

    /// Without the planner's word, as after a restart of all, the replicas that run are the number.
    fn wanted(&self, group: &Group) -> u16 {
        let running = || {
            let staying = self.entries(group.id).filter(|(_, entry)| !entry.report.is_leaving);
            u16::try_from(staying.count()).unwrap_or(u16::MAX)
        };
        match (group.replicas().autoscaling, self.plans.get(&group.id)) {
            (None, _) => group.wanted(0),
            (_, plan) => group.wanted(plan.map_or_else(running, |plan| plan.by_load)),
        }
    }

    fn live_peers<'a>(&'a self, context: &'a Context, now: Time) -> impl Iterator<Item = (&'a NodeId, bool)> {
        let silence = context.silent_after(false);
        self.peers
            .iter()
            .filter(move |(_, (at, _))| now < *at + silence)
            .map(|(node, (_, could))| (node, *could))
    }

    fn has_majority(&self, context: &Context, now: Time) -> bool {
        self.live_peers(context, now).count() + 1 >= context.grantors.majority()
    }

    fn could_plan(&self, context: &Context, now: Time) -> bool {
        now >= self.book.informed_at(context, false) && self.has_majority(context, now)
    }

    /// How many grantors that could plan go before `node`.
    fn rank(&self, context: &Context, now: Time, node: &NodeId) -> u64 {
        let could = |other: &&NodeId| match **other == context.me {
            true => self.could_plan(context, now),
            false => self.live_peers(context, now).any(|(peer, could)| peer == *other && could),
        };
        context.grantors.members.iter().take_while(|other| *other != node).filter(could).count() as u64
    }

    /// For this node's heartbeats to the other grantors.
    pub(crate) fn plans(&self, context: &Context, now: Time) -> Option<Vec<Plan>> {
        let is_planner = self.rank(context, now, &context.me) == 0;
        self.could_plan(context, now).then(|| self.plans.values().filter(|_| is_planner).cloned().collect())
    }

    pub(crate) fn answer(
        &mut self,
        context: &Context,
        now: Time,
        from: NodeId,
        heartbeat: Heartbeat,
        out: &mut Outgoing,
    ) {
        if heartbeat.grantors != self.grantors_id || !self.book.begin(now, from, &heartbeat) {
            return;
        }
        let is_peer = from != context.me && context.grantors.includes(&from);
        let could_plan = heartbeat.plans.is_some() && !heartbeat.is_last;
        if is_peer {
            self.answered.remove(&from);
            self.peers.insert(from, (now, could_plan));
            if let Some(plans) = heartbeat.plans.filter(|_| self.rank(context, now, &from) == 0) {
                // A planner that has just started knows no numbers yet.
                self.plans.values_mut().for_each(|plan| plan.obstacles.clear());
                let known = plans.into_iter().filter(|plan| context.groups.contains_key(&plan.group));
                self.plans.extend(known.map(|plan| (plan.group, plan)));
            }
        }
        let mut verdicts = Vec::new();
        for report in heartbeat.reports {
            let Some(group) = context.groups.get(&report.group) else { continue };
            let wanted = self.wanted(group);
            let answer =
                self.book.judge(context, now, (from, heartbeat.is_last), report, (wanted, !group.is_done));
            let has_seat = answer == SeatAnswer::Granted && report.seat < Some(wanted) && !report.is_leaving;
            let is_enough = |seats: &super::book::Seats| seats.is_enough(context, now, wanted, report.state);
            let is_enough = !has_seat && self.book.groups.get(&group.id).is_some_and(is_enough);
            verdicts.push(Verdict { group: group.id, answer, wanted, is_enough });
            if report.is_leaving && !is_enough {
                self.deadline = self.deadline.min(now + Span(100));
            }
        }
        if verdicts.is_empty() {
            return;
        }
        if is_peer && could_plan {
            self.answered.insert(from, now);
        }
        out.push((from, Message::Answer { round: heartbeat.round, verdicts }));
    }

    /// Whether answers keep showing `peer` that this grantor lives, so that it needs no empty heartbeat.
    pub(crate) fn keeps_answering(&self, context: &Context, now: Time, peer: &NodeId) -> bool {
        self.answered.get(peer).is_some_and(|at| now < *at + context.silent_after(false))
    }

    /// An answer shows that its grantor lives, and that it has nothing new to say.
    pub(crate) fn take_answer(&mut self, now: Time, from: &NodeId) {
        if let Some((heard_at, _)) = self.peers.get_mut(from) {
            *heard_at = now;
        }
    }

    pub(crate) fn take_offer(&mut self, now: Time, from: NodeId, offer: Offer) {
        if self.planner.take_offer(from, offer) {
            self.deadline = now;
        }
    }

    pub(crate) fn run(
        &mut self,
        context: &Context,
        (now, wall_clock): (Time, Option<UnixSeconds>),
        histories: &mut BTreeMap<GroupId, History>,
        out: &mut Outgoing,
    ) -> Changes {
        let mut changes = Changes::default();
        // Leases that end together are replaced together.
        let next_end = self.book.expire(context, now).map(|at| at + Span(context.period().0 / 10));
        self.deadline = next_end.map_or(now + context.period(), |at| at.min(now + context.period()));
        if let Some(at) = wall_clock.filter(|_| now >= self.sampled_at + USAGE_EVERY) {
            self.sampled_at = now;
            changes.histories = self.sample(context, (now, at), histories);
        }
        if !self.could_plan(context, now) {
            self.autoscalers.clear();
            return changes;
        }
        let rank = self.rank(context, now, &context.me);
        for group in context.groups.values().filter(|group| group.is_done && rank == 0) {
            let usual =
                histories.get(&group.id).zip(wall_clock).map_or(0, |(all, at)| all.usual_replicas(at));
            changes.scaled.extend(self.scale(context, now, group, usual));
        }
        let wanted = context.groups.values().map(|group| (group.id, self.wanted(group))).collect();
        let mut pass = Pass { context, book: &mut self.book, wanted: &wanted, now, rank, out };
        self.deadline = self.planner.run(&mut pass).map_or(self.deadline, |at| at.min(self.deadline));
        if rank == 0 {
            let plan = |group: &Group| {
                let obstacles: Obstacles = self.planner.obstacles.get(&group.id).cloned().unwrap_or_default();
                let plan = Plan { group: group.id, by_load: wanted.get(&group.id).copied()?, obstacles };
                (group.replicas().autoscaling.is_some() || !plan.obstacles.is_empty())
                    .then_some((group.id, plan))
            };
            self.plans = context.groups.values().filter_map(plan).collect();
        }
        changes
    }

    fn usages(&self, context: &Context, now: Time, group: GroupId) -> Vec<Usage> {
        let serving = self.entries(group).map(|(_, entry)| entry);
        let serving =
            serving.filter(|entry| entry.report.state == ReplicaState::Ready && entry.is_fresh(context, now));
        serving.filter_map(|entry| entry.report.usage).collect()
    }

    fn scale(
        &mut self,
        context: &Context,
        now: Time,
        group: &Group,
        usual: u16,
    ) -> Option<(GroupId, u16, u16)> {
        let rules =
            group.replicas().autoscaling.filter(|_| group.scaled_to.is_none() && group.fixed.is_none())?;
        let before = self.wanted(group);
        let usages = self.usages(context, now, group.id);
        let measured = usages.iter().filter(|usage| usage.load.is_some()).count();
        let is_complete = measured >= self.entries(group.id).count().max(1);
        let total = Usage::total_load(&usages).max(if rules.is_ahead { u64::from(usual) * 1000 } else { 0 });
        let load = (!group.is_changing).then_some(Load { total, is_complete });
        let after =
            group.wanted(self.autoscalers.entry(group.id).or_default().follow(now, rules, before, load));
        let obstacles = self.plans.remove(&group.id).map(|plan| plan.obstacles).unwrap_or_default();
        self.plans.insert(group.id, Plan { group: group.id, by_load: after, obstacles });
        (after != before).then_some((group.id, before, after))
    }

    /// Returns the groups whose histories are due to be saved.
    fn sample(
        &self,
        context: &Context,
        (now, at): (Time, UnixSeconds),
        histories: &mut BTreeMap<GroupId, History>,
    ) -> Vec<GroupId> {
        let add = |group: &GroupId| {
            let usages = self.usages(context, now, *group);
            !usages.is_empty() && histories.entry(*group).or_default().add(at, USAGE_EVERY.0 / 1000, &usages)
        };
        context.groups.keys().copied().filter(add).collect()
    }

    pub(crate) fn status(
        &self,
        context: &Context,
        now: Time,
        group: &Group,
        history: Option<&History>,
    ) -> GroupStatus {
        let wanted = self.wanted(group);
        let replica = |(node, entry): (&NodeId, &Entry)| ReplicaStatus {
            node: *node,
            seat: entry.report.seat.filter(|_| entry.is_seated(wanted)),
            state: entry.report.state,
            is_leaving: entry.report.is_leaving,
            is_restarting: entry.is_restarting,
            is_silent: !entry.is_fresh(context, now),
            usage: entry.report.usage,
        };
        GroupStatus {
            wanted,
            has_majority: self.has_majority(context, now),
            is_complete: now >= self.book.informed_at(context, false) || !group.is_done,
            replicas: self.entries(group.id).map(replica).collect(),
            obstacles: self.plans.get(&group.id).map(|plan| plan.obstacles.clone()).unwrap_or_default(),
            recommendation: history.map(History::recommend),
            is_unheard: false,
            ..GroupStatus::of(group, &context.grantors)
        }
    }
}
