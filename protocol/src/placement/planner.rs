//! Fills free seats: asks machines for their offers, chooses, and invites.
//!
//! All groups share one round of offers, so that each choice sees the room that the ones before have taken.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::book::Book;
use super::context::{Context, Group};
use super::fit::{Choice, Obstacle, Obstacles, Offer, check_labels};
use super::message::{Message, Outgoing, ReplicaState};
use crate::backoff::Backoff;
use crate::bounds::{
    CLAIM_WITHIN, FAILING_MOVES_MAX, FAILING_MOVES_WITHIN, FAILING_TOLERATED, JURY_MAX, OFFERS_WITHIN,
    PLAN_RETRY, PLAN_RETRY_MAX, PLANNER_PATIENCE, SPARES_MIN,
};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::Time;
use crate::trust::directive::GroupId;

#[derive(Default)]
struct Search {
    vacant_since: Option<Time>,
    retry_at: Time,
    failures: u32,
    /// Where the next sample of machines begins.
    offset: usize,
    invited: BTreeMap<NodeId, (u16, Time)>,
    /// When failing replicas were asked to make way.
    moves: Vec<Time>,
}

struct Poll {
    until: Time,
    awaited: BTreeSet<NodeId>,
    offers: BTreeMap<NodeId, Offer>,
    /// The machines that were asked for each group, and the obstacles of those that need not be.
    groups: BTreeMap<GroupId, (Vec<NodeId>, Obstacles)>,
}

#[derive(Default)]
pub(super) struct Planner {
    searches: BTreeMap<GroupId, Search>,
    poll: Option<Poll>,
    pub(super) obstacles: BTreeMap<GroupId, Obstacles>,
}

/// What a group lacks.
struct Gap {
    seats: Vec<u16>,
    /// Exclusive replicas that wait to leave. They stop only once there is room elsewhere.
    leaving: Vec<NodeId>,
}

impl Gap {
    fn len(&self) -> usize {
        self.seats.len() + self.leaving.len()
    }
}

/// What one pass of the planner works on.
pub(super) struct Pass<'a> {
    pub(super) context: &'a Context,
    pub(super) book: &'a mut Book,
    pub(super) wanted: &'a BTreeMap<GroupId, u16>,
    pub(super) now: Time,
    /// How many live grantors go before this one. Each steps in later than the one before.
    pub(super) rank: u64,
    pub(super) out: &'a mut Outgoing,
}

impl Pass<'_> {
    fn wanted(&self, group: &Group) -> u16 {
        self.wanted.get(&group.id).copied().unwrap_or(0)
    }

    fn holders(&self, group: GroupId) -> impl Iterator<Item = &NodeId> {
        self.book.groups.get(&group).into_iter().flat_map(|seats| seats.entries.keys())
    }

    /// Without those that wait to leave.
    fn staying(&self, group: GroupId) -> impl Iterator<Item = &NodeId> {
        let entries = self.book.groups.get(&group).into_iter().flat_map(|seats| &seats.entries);
        entries.filter(|(_, entry)| !entry.report.is_leaving).map(|(node, _)| node)
    }

    fn gap(&self, group: &Group, search: &Search) -> Gap {
        let wanted = self.wanted(group);
        let none = Default::default();
        let seats = self.book.groups.get(&group.id).unwrap_or(&none);
        let promised: BTreeSet<u16> = search.invited.values().map(|(seat, _)| *seat).collect();
        let leaving = seats.entries.iter().filter(|(_, entry)| {
            entry.report.is_leaving
                && entry.report.is_exclusive
                && entry.report.state != ReplicaState::Stopping
        });
        Gap {
            seats: seats.vacant(wanted).filter(|seat| !promised.contains(seat)).collect(),
            leaving: leaving.map(|(node, _)| *node).collect(),
        }
    }

    /// In a large fleet a sample, which begins with the spares.
    fn candidates(&self, group: &Group, count: usize, offset: &mut usize) -> (Vec<NodeId>, Obstacles) {
        if let Some(fixed) = &group.fixed {
            return (fixed.clone(), Vec::new());
        }
        let census = &self.context.census;
        let mut all = Vec::new();
        let mut obstacles = BTreeMap::<Obstacle, u32>::new();
        // One that is leaving is asked, so that it says why.
        let holders: BTreeSet<&NodeId> = self.staying(group.id).collect();
        for member in census.always_on().filter(|member| group.is_for(census, member)) {
            match check_labels(group.replicas(), census, member) {
                Ok(()) if holders.contains(&member.node) => {
                    *obstacles.entry(Obstacle::HasOne).or_default() += 1;
                }
                Ok(()) => all.push(member.node),
                Err(obstacle) => *obstacles.entry(obstacle).or_default() += 1,
            }
        }
        let size = 3 * count + usize::try_from(SPARES_MIN).unwrap_or(0);
        if all.len() > size.max(JURY_MAX) {
            let is_beside = |other: &&Group| group.replicas().beside.contains(other.component());
            let beside = self.context.groups.values().filter(is_beside);
            let beside: BTreeSet<&NodeId> = beside.flat_map(|other| self.holders(other.id)).collect();
            all.sort_by_cached_key(|node| (!beside.contains(node), group.id.draw(node)));
            // Each failed try looks at other machines.
            let start = *offset % all.len();
            all.rotate_left(start);
            all.truncate(size);
            *offset = start + size;
        }
        (all, obstacles.into_iter().collect())
    }
}

impl Planner {
    /// After a change of the documents, what did not fit may.
    pub(super) fn start_afresh(&mut self, context: &Context) {
        self.searches.retain(|group, _| context.groups.contains_key(group));
        self.obstacles.retain(|group, _| context.groups.contains_key(group));
        self.searches.values_mut().for_each(|search| (search.retry_at, search.failures) = (Time(0), 0));
    }

    pub(super) fn awaits_offer(&self, from: &NodeId) -> bool {
        self.poll.as_ref().is_some_and(|poll| poll.awaited.contains(from))
    }

    /// Returns whether a pass is due.
    pub(super) fn take_offer(&mut self, from: NodeId, offer: Offer) -> bool {
        if let Some(poll) = self.poll.as_mut().filter(|poll| poll.awaited.contains(&from)) {
            poll.awaited.remove(&from);
            poll.offers.insert(from, offer);
            return poll.awaited.is_empty();
        }
        // It declines. Its invitations end now, and it is doubted.
        let invitations = self.searches.values_mut().filter_map(|search| search.invited.get_mut(&from));
        invitations.map(|(_, until)| *until = Time(0)).count() > 0
    }

    /// Returns when the next pass is due, if that is before the next heartbeat.
    pub(super) fn run(&mut self, pass: &mut Pass<'_>) -> Option<Time> {
        let context = pass.context;
        let now = pass.now;
        for group in context.groups.values().filter(|group| group.is_done) {
            self.review(pass, group);
        }
        if let Some(poll) = self.poll.take_if(|poll| poll.awaited.is_empty() || now >= poll.until) {
            self.decide(pass, poll);
        }
        if self.poll.is_none() {
            self.begin_poll(pass);
        }
        self.poll.as_ref().map(|poll| poll.until)
    }

    fn review(&mut self, pass: &mut Pass<'_>, group: &Group) {
        let search = self.searches.entry(group.id).or_default();
        let now = pass.now;
        let entries = pass.book.groups.get(&group.id).map(|seats| &seats.entries);
        search.invited.retain(|node, _| entries.is_none_or(|entries| !entries.contains_key(node)));
        for (node, _) in search.invited.extract_if(.., |_, (_, until)| now >= *until) {
            pass.book.doubt(node, now);
        }
        if pass.gap(group, search).len() > 0 {
            search.vacant_since.get_or_insert(now);
        } else if search.invited.is_empty() {
            search.vacant_since = None;
            search.retry_at = Time(0);
            search.failures = 0;
            search.offset = 0;
            self.obstacles.remove(&group.id);
            move_failing(pass, group, search);
        }
    }

    fn begin_poll(&mut self, pass: &mut Pass<'_>) {
        let context = pass.context;
        let now = pass.now;
        let mut groups = BTreeMap::new();
        for (id, search) in &mut self.searches {
            let Some((group, since)) = context.groups.get(id).zip(search.vacant_since) else { continue };
            let is_informed = now >= pass.book.informed_at(context, group.replicas().is_exclusive);
            let count = pass.gap(group, search).len();
            if is_informed
                && count > 0
                && now >= search.retry_at.max(since + PLANNER_PATIENCE.times(pass.rank))
            {
                groups.insert(*id, pass.candidates(group, count, &mut search.offset));
            }
        }
        if !groups.is_empty() {
            let awaited: BTreeSet<NodeId> = groups.values().flat_map(|(asked, _)| asked).copied().collect();
            pass.out.extend(awaited.iter().map(|node| (*node, Message::AskOffer)));
            let until = now + OFFERS_WITHIN.times(if context.is_large() { 5 } else { 1 });
            self.poll = Some(Poll { until, awaited, offers: BTreeMap::new(), groups });
        }
    }

    fn decide(&mut self, pass: &mut Pass<'_>, mut poll: Poll) {
        let context = pass.context;
        let now = pass.now;
        let doubted = pass.book.doubted();
        let mut groups: Vec<&Group> = poll.groups.keys().filter_map(|id| context.groups.get(id)).collect();
        // Large ones first, while there is room for them.
        groups.sort_by_key(|group| {
            let replicas = group.replicas();
            (replicas.beside.len(), Reverse((replicas.needs.gpus, replicas.needs.memory_bytes)))
        });
        for group in groups {
            let (Some(search), Some((asked, known))) =
                (self.searches.get_mut(&group.id), poll.groups.get(&group.id))
            else {
                continue;
            };
            let gap = pass.gap(group, search);
            let holders: Vec<NodeId> = pass.staying(group.id).chain(search.invited.keys()).copied().collect();
            let asked: Vec<NodeId> =
                asked.iter().filter(|node| !search.invited.contains_key(node)).copied().collect();
            let component = group.component();
            let replicas = group.replicas();
            let choice =
                Choice { group: group.id, component, replicas, census: &context.census, doubted: &doubted };
            let (chosen, obstacles) = choice.choose(gap.len(), &holders, &asked, &mut poll.offers);
            for (node, seat) in chosen.iter().zip(&gap.seats) {
                search.invited.insert(*node, (*seat, now + CLAIM_WITHIN.times(2)));
                pass.out.push((*node, Message::Invite { group: group.id, seat: *seat }));
            }
            for node in gap.leaving.iter().take(chosen.len().saturating_sub(gap.seats.len())) {
                pass.out.push((*node, Message::Vacate { group: group.id }));
            }
            let has_failed = chosen.len() < gap.len();
            let pause = Backoff::new(PLAN_RETRY, PLAN_RETRY_MAX).after(search.failures);
            search.retry_at = now + pause.times(1 + 2 * pass.rank);
            search.failures = search.failures.saturating_add(1);
            let mut all = BTreeMap::<Obstacle, u32>::new();
            for (obstacle, count) in known.iter().chain(&obstacles).filter(|_| has_failed) {
                *all.entry(*obstacle).or_default() += count;
            }
            self.obstacles.insert(group.id, all.into_iter().collect());
        }
    }
}

/// Moves a replica that fails while others are ready. Few moves are allowed, in case it fails on every new machine.
fn move_failing(pass: &mut Pass<'_>, group: &Group, search: &mut Search) {
    let now = pass.now;
    let wanted = pass.wanted(group);
    search.moves.retain(|at| now < *at + FAILING_MOVES_WITHIN);
    let Some(seats) = pass.book.groups.get(&group.id) else { return };
    let seated = || seats.entries.iter().filter(|(_, entry)| entry.is_seated(wanted));
    let failing = seated().find(|(_, entry)| {
        must_move(entry.report.state == ReplicaState::Failing) && now >= entry.state_since + FAILING_TOLERATED
    });
    let may_move = pass.rank == 0
        && group.fixed.is_none()
        && !group.is_changing
        && search.moves.len() < FAILING_MOVES_MAX
        && search.moves.last().is_none_or(|at| now >= *at + FAILING_TOLERATED)
        // Also one that waits for this very replacement.
        && seats.entries.values().any(|entry| entry.report.state == ReplicaState::Ready);
    if let Some(node) = failing.map(|(node, _)| *node).filter(|_| may_move) {
        search.moves.push(now);
        pass.book.doubt(node, now);
        pass.out.push((node, Message::Vacate { group: group.id }));
    }
}

pub(super) fn must_move(is_failing: bool) -> bool {
    swappable!(must_move());
    is_failing
}
