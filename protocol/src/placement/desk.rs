//! A machine's dealings with one set of grantors, of which it may be one.
//!
//! Each set of environments that an audience names has a desk. Desks share nothing, so one whose grantors are off holds
//! up no other (L11).

use std::collections::BTreeSet;

use super::context::{Context, Group};
use super::grantor::Grantor;
use super::message::Plan;
use super::status::GroupStatus;
use super::usage::History;
use crate::committee::handover::{Adoptions, Predecessor};
use crate::identity::NodeId;
use crate::time::Time;

pub(crate) struct Desk {
    /// It has only the groups of these grantors.
    pub(crate) context: Context,
    pub(crate) grantor: Option<Grantor>,
    /// Heartbeats go on until then, so that giving the last seat back arrives.
    pub(crate) sends_until: Time,
    /// What its grantor has said in the latest heartbeat.
    pub(crate) told_plans: Option<Vec<Plan>>,
    /// The earlier grantors of its exclusive replicas, as far as they may still grant.
    predecessors: Vec<Predecessor>,
    /// Those of their members that have yet to give way.
    pub(crate) awaited: BTreeSet<NodeId>,
}

impl Desk {
    /// `before` is the desk for the same environments under the documents so far. No lease that a new grantor does not
    /// know can be younger than `since`.
    pub(crate) fn new(
        context: Context,
        before: Option<Self>,
        predecessors: Vec<Predecessor>,
        since: Time,
        now: Time,
    ) -> Self {
        let sends_until = before.as_ref().map_or(Time(0), |before| before.sends_until);
        let mut grantor = None;
        if context.grantors.includes(&context.me) {
            let kept = before.and_then(|before| before.grantor);
            grantor.insert(kept.unwrap_or_else(|| Grantor::new(&context, since))).follow(&context, now);
        }
        Self { context, grantor, sends_until, told_plans: None, predecessors, awaited: BTreeSet::new() }
    }

    /// Bars its grantor for as long as a predecessor may grant.
    pub(crate) fn review_predecessors(&mut self, adoptions: &Adoptions, now: Time) {
        let Some(grantor) = &mut self.grantor else { return };
        self.awaited.clear();
        for predecessor in &self.predecessors {
            self.awaited.extend(predecessor.awaited(adoptions, &self.context.census));
        }
        grantor.set_barred(!self.awaited.is_empty(), now);
        if self.awaited.is_empty() {
            self.predecessors.clear();
        }
    }

    pub(crate) fn plans(&self, now: Time) -> Option<Vec<Plan>> {
        self.grantor.as_ref()?.plans(&self.context, now)
    }

    /// Only a grantor knows where the replicas are.
    pub(crate) fn status(&self, group: &Group, history: Option<&History>, now: Time) -> GroupStatus {
        let Some(grantor) = &self.grantor else { return GroupStatus::of(group, &self.context.grantors) };
        let mut status = grantor.status(&self.context, now, group, history);
        if group.replicas().is_exclusive {
            status.awaited.extend(&self.awaited);
        }
        status
    }
}
