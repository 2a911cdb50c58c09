//! Whom a fetch asks for a release's files, in a fleet without a full mesh.
//!
//! It asks its neighbours, who pass on each piece as they get it. If the release is for few machines, or nothing arrives,
//! it names a few others in each round, which the driver then dials:
//!
//! - the [publisher](crate::node::publishers);
//! - a member of a lower rank, so that the members form a tree;
//! - later any member of the release or spare of its replicas. Those follow from signed documents, so they are still
//!   known after a restart of all;
//! - at last any machine.
//!
//! In a large fleet, the driver also gets the machine's place in its [`SiteTree`].

use std::collections::BTreeSet;

use super::{Installer, Node};
use crate::bounds::{
    HOLDERS_MAX, NO_HOLDER_TIMEOUT, SOURCE_FAN_OUT, SOURCE_PAUSE_MAX, SOURCE_PAUSE_MIN, SOURCE_STALL,
};
use crate::facts::RolloutId;
use crate::identity::NodeId;
use crate::node::event::Stage;
use crate::node::outbox::{Outbox, Recipe, Work};
use crate::time::{Span, Time};
use crate::transfer::locality::WHOLE_SITE_BYTES_MIN;
use crate::transfer::site_tree::{FRONT, SiteTree};
use crate::wire::frame::Frame;

/// Unlinked members of a small fleet that are named at a time. They may have to share one free link.
const UNLINKED_PER_TURN: usize = 2;

#[derive(Debug, Default)]
pub(super) struct SourceSearch {
    next_at: Time,
    pause: Span,
    /// The juror that was asked for the publisher, until it answers.
    asked: Option<NodeId>,
    publishers: Vec<NodeId>,
    guesses: Vec<NodeId>,
    /// When the next guess is due. The one before needs time to be dialled.
    guesses_at: Time,
    /// What the driver was last told.
    named: Option<Vec<NodeId>>,
}

impl<O: Outbox> Installer<'_, O> {
    pub(super) fn begin_search(&mut self, work: &Work) {
        let mut search =
            SourceSearch { next_at: self.now, pause: SOURCE_PAUSE_MIN, ..SourceSearch::default() };
        if !self.is_for_few() && !self.goes_first_for_sites(work) {
            search.next_at = self.now + SOURCE_STALL;
            search.pause = SOURCE_STALL;
        }
        self.state_mut().search = Some(Box::new(search));
        self.enter(Stage::Fetching, None, "");
        self.search_sources(work);
    }

    /// Whether neighbours are unlikely to fetch it too. The size of its roster says nothing of those who joined since.
    fn is_for_few(&self) -> bool {
        let rollout = self.rollout();
        if rollout.replicas().is_none() && rollout.manifest.select.is_everybody() {
            return false;
        }
        rollout.roster.members.len() * 2 < self.node.members.always_on().len()
    }

    /// Only a site's front fetches a large release from outside, and the publisher may have no such neighbour. So the
    /// first ranks, who are in their sites' fronts, look for it at once.
    fn goes_first_for_sites(&self, work: &Work) -> bool {
        let bytes = match &work.recipe {
            Recipe::Present => 0,
            Recipe::Deltas { steps, .. } => steps.iter().map(|step| step.bytes).fold(0, u64::saturating_add),
            Recipe::Chunks => work.bytes,
        };
        let is_first = self.rollout().my_rank.is_some_and(|rank| FRONT > rank as usize);
        is_first && bytes >= WHOLE_SITE_BYTES_MIN && self.node.site_tree(work.rollout).is_some()
    }

    /// Runs a round if one is due, and tells the driver if the sources have changed.
    pub(super) fn search_sources(&mut self, work: &Work) {
        let mut search = self.state_mut().search.take().unwrap_or_default();
        if let Some(at) = self.rollout().timers.received_at {
            search.next_at = search.next_at.max(at + SOURCE_STALL);
        }
        if self.now >= search.next_at {
            search.next_at = self.now + search.pause.max(SOURCE_PAUSE_MIN);
            search.pause = search.pause.times(2).clamp(SOURCE_PAUSE_MIN, SOURCE_PAUSE_MAX);
            self.ask_for_publisher(&mut search);
            self.guess_sources(&mut search);
        }
        let linked = self.node.links.iter().filter(|peer| !self.node.members.is_device(peer));
        let mut sources = Vec::new();
        for node in search.publishers.iter().chain(&search.guesses).chain(linked) {
            if *node != self.node.me && sources.len() < HOLDERS_MAX && !sources.contains(node) {
                sources.push(*node);
            }
        }
        if search.named.as_ref() != Some(&sources) {
            self.out.fetch(work, &sources);
            search.named = Some(sources);
        }
        self.state_mut().deadline = Some(search.next_at);
        self.state_mut().search = Some(search);
    }

    fn ask_for_publisher(&mut self, search: &mut SourceSearch) {
        let keepers = self.node.keepers_of(self.rollout());
        let Some(keeper) = self.draw_from(&keepers) else { return };
        if keeper == self.node.me {
            search.publishers = self.rollout().publishers.known().to_vec();
            return;
        }
        search.asked = Some(keeper);
        let question = Frame::PublisherRequest { rollout: self.rollout().id };
        self.out.send(keeper, question.encode());
    }

    fn guess_sources(&mut self, search: &mut SourceSearch) {
        if self.now < search.guesses_at {
            return;
        }
        search.guesses_at = self.now + Span(SOURCE_STALL.0 / 2);
        let rollout = self.rollout();
        let is_able = |node: &NodeId| *node != self.node.me && self.node.is_always_on(node);
        let parent =
            rollout.my_rank.and_then(|rank| rollout.roster.members.get((rank / SOURCE_FAN_OUT) as usize));
        if search.guesses.is_empty()
            && let Some(parent) = parent.copied().filter(is_able)
        {
            search.guesses.push(parent);
            return;
        }
        let members: Vec<NodeId> = rollout.roster.members.iter().copied().filter(is_able).collect();
        let spares = self.node.spares_of(rollout);
        search.guesses.clear();
        search.guesses.extend(self.draw_from(&members));
        search.guesses.extend(self.draw_from(&spares));
        if search.pause == SOURCE_PAUSE_MAX {
            search.guesses.extend(self.node.draw_member());
        }
    }

    fn draw_from(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        nodes.get(self.node.draw(nodes.len())).copied()
    }
}

impl Node {
    /// This machine's place among those of its zone that take a release. `None` in a small fleet, whose machines know
    /// who is alive, and where there is no uplink to share. It scans the census.
    pub fn site_tree(&self, rollout: RolloutId) -> Option<SiteTree> {
        if !self.searches_sources() || !self.is_large() {
            return None;
        }
        let rollout = self.rollouts.get(rollout)?;
        let census = self.trust.newest_census()?.1;
        let me = census.member(&self.me)?;
        let has_zone = census.zones.get(usize::from(me.zone)).is_some_and(|zone| !zone.is_empty());
        if !has_zone || census.always_on().all(|member| member.zone == me.zone) {
            return None;
        }
        let site = census.always_on().filter(|member| member.zone == me.zone);
        let members: BTreeSet<NodeId> = site.clone().map(|member| member.node).collect();
        let mut order: Vec<NodeId> =
            rollout.roster.members.iter().copied().filter(|node| members.contains(node)).collect();
        if rollout.my_rank.is_none() {
            // No roster lists those who take it later, such as a new site. Machines like this one probably do.
            let is_for_all = rollout.manifest.select.is_everybody();
            let alike =
                site.filter(|member| is_for_all || member.class == me.class && member.ring == me.ring);
            order.extend(alike.map(|member| member.node).filter(|node| rollout.roster.rank(node).is_none()));
        }
        SiteTree::new(self.me, &order, members)
    }

    pub(super) fn searches_sources(&self) -> bool {
        self.is_routed() && !self.is_device()
    }

    /// A few unlinked members of a small fleet, and others after each [`NO_HOLDER_TIMEOUT`]. Its mesh has gaps where
    /// machines allow themselves few links, and no juror is told of the publisher.
    pub(super) fn unlinked_in_turn(&self, now: Time) -> Vec<NodeId> {
        let members = self.members.always_on();
        if members.is_empty() || self.is_routed() || self.is_device() {
            return Vec::new();
        }
        let turn = usize::try_from(now.0 / NO_HOLDER_TIMEOUT.0).unwrap_or(0) % members.len();
        let in_turn = members.iter().copied().cycle().skip(turn * UNLINKED_PER_TURN).take(members.len());
        in_turn
            .filter(|node| *node != self.me && !self.links.contains(node))
            .take(UNLINKED_PER_TURN)
            .collect()
    }

    pub(in crate::node) fn handle_publishers(&mut self, from: NodeId, rollout: RolloutId, nodes: &[NodeId]) {
        let Some(tracked) = self.rollouts.get_mut(rollout) else { return };
        let Some(search) = &mut tracked.install.search else { return };
        if search.asked.take_if(|asked| *asked == from).is_some() {
            search.publishers = nodes.to_vec();
            self.schedule.mark_changed();
        }
    }
}
