//! Which machines lack the newest done release that is for them, and why. Nothing is decided by this.
//!
//! A machine says so in its beacons. For one that is off, or whose agent is older, it is read from its vote and from
//! what it last ran.

use std::collections::BTreeMap;

use super::Node;
use super::rollout::Rollout;
use super::status::BehindStatus;
use crate::bounds::BEACON_IDLE;
use crate::facts::{Beacon, BeaconBehind, BehindReason, RolloutId, SkipReason, Statement, VoteState};
use crate::identity::NodeId;
use crate::time::Time;
use crate::trust::manifest::ReleaseOrder;
use crate::trust::names::ComponentName;

/// What is known of another member.
struct Heard<'a> {
    node: NodeId,
    beacon: Option<&'a Beacon>,
    /// From its newest beacon that can hold them.
    reasons: &'a [BeaconBehind],
    runs: BTreeMap<&'a ComponentName, ReleaseOrder>,
    /// `runs` has all that it runs. An empty list may be from before its services started.
    is_list_known: bool,
    is_silent: bool,
}

impl Node {
    /// Whether a done release of a component that this machine takes has yet to pass its trial here.
    pub fn lacks(&self, name: &ComponentName) -> bool {
        self.lacking_of(name).is_some()
    }

    /// The newest done release that is for this machine, unless that or a later one has passed its trial here.
    pub(super) fn lacking_of(&self, name: &ComponentName) -> Option<&Rollout> {
        self.components.get(name)?;
        let reached = self.order_reached(name);
        let lacking = self.rollouts.of_component(name).filter(|rollout| {
            reached.is_none_or(|order| order < rollout.manifest.order)
                && rollout.is_done()
                && self.is_for_me(rollout)
        });
        let newest = lacking.max_by_key(|rollout| rollout.manifest.order);
        newest.filter(|rollout| !self.is_elsewhere(rollout) && !rollout.install.is_unneeded)
    }

    pub(super) fn lacking(&self) -> impl Iterator<Item = &Rollout> {
        self.components.keys().filter_map(|name| self.lacking_of(name))
    }

    /// The done releases that this machine lacks.
    pub fn own_behind(&self, now: Time) -> Vec<BehindStatus> {
        let own = |rollout: &Rollout| {
            let BeaconBehind { reason, note, .. } = self.why_lacking(rollout, now);
            let retry_in_ms = rollout.install.retry_at().map(|at| at.since(now).0);
            BehindStatus { retry_in_ms, ..status(self.me, rollout, reason, note) }
        };
        self.lacking().map(own).collect()
    }

    pub(super) fn behind(&self, now: Time) -> Vec<BehindStatus> {
        let mut all = self.own_behind(now);
        // In a large fleet no machine hears all others.
        let Some((_, census)) = self.trust.newest_census().filter(|_| !self.is_large() && !self.is_device())
        else {
            return all;
        };
        let mut done: Vec<&Rollout> = self.rollouts.iter().filter(|rollout| rollout.is_done()).collect();
        done.sort_by_key(|rollout| (&rollout.manifest.component, std::cmp::Reverse(rollout.manifest.order)));
        for member in census.always_on().filter(|member| member.node != self.me && !done.is_empty()) {
            let heard = self.heard_of(member.node, now);
            let is_for_it = |rollout: &&&Rollout| rollout.manifest.select.includes(census, member);
            for releases in done.chunk_by(|one, next| one.manifest.component == next.manifest.component) {
                let Some(target) = releases.iter().find(is_for_it) else { continue };
                let why = self.why_other_lacks(target, &heard);
                all.extend(why.map(|(reason, note)| status(member.node, target, reason, note)));
            }
        }
        all
    }

    /// `None` if the release's census does not have the node.
    fn was_left_out(&self, rollout: &Rollout, node: &NodeId) -> Option<bool> {
        let index = self.trust.census(rollout.manifest.census)?.index_of(node)?;
        Some(rollout.manifest.left_out.contains(index))
    }

    fn heard_of(&self, node: NodeId, now: Time) -> Heard<'_> {
        let newest =
            |is_later: bool| match &self.newest_beacon(&node, |v| !is_later || !v.is_first())?.statement {
                Statement::Beacon(beacon) => Some(beacon),
                _ => None,
            };
        let beacon = newest(false);
        let later = newest(true).filter(|later| beacon.is_some_and(|beacon| beacon.boot == later.boot));
        let installed = beacon.map(|beacon| self.installed_at(beacon)).unwrap_or_default();
        let is_recent = |at: Time| now.since(at) <= BEACON_IDLE.times(2);
        Heard {
            node,
            beacon,
            reasons: later.map_or(&[], |beacon| &beacon.behind),
            runs: installed.iter().filter_map(|one| self.place_of(one.rollout)).collect(),
            is_list_known: !installed.is_empty()
                && installed.iter().all(|one| self.place_of(one.rollout).is_some()),
            is_silent: !self.links.contains(&node) && !self.freshness.last(&node).is_some_and(is_recent),
        }
    }

    fn place_of(&self, id: RolloutId) -> Option<(&ComponentName, ReleaseOrder)> {
        let kept = self.rollouts.get(id).map(|rollout| (&rollout.manifest.component, rollout.manifest.order));
        kept.or_else(|| self.tombstones.find(id).map(|tombstone| (&tombstone.component, tombstone.order)))
    }

    /// `None` if it runs the release, or has no such component.
    fn why_other_lacks(&self, target: &Rollout, heard: &Heard<'_>) -> Option<(BehindReason, String)> {
        let says = |all: &[BeaconBehind]| {
            all.iter().find(|one| one.rollout == target.id).map(|one| (one.reason, one.note.clone()))
        };
        let vote = target.vote_of(&self.registers, heard.node);
        let state = vote.map(|vote| vote.state);
        let runs = heard.runs.get(&target.manifest.component);
        let said = heard.beacon.and_then(|beacon| says(&beacon.behind));
        // A beacon also lists a release that is only on trial.
        if said.is_none() && runs.is_some_and(|order| *order >= target.manifest.order) {
            return None;
        }
        let said = said.or_else(|| says(heard.reasons));
        let is_at_work = |beacon: &Beacon| {
            beacon.active.iter().any(|one| one.rollout == target.id && one.open > target.roster.count())
        };
        let wants_it = match state {
            Some(VoteState::Healthy | VoteState::Skip(SkipReason::Newer)) => false,
            Some(VoteState::Skip(SkipReason::NoComponent)) => {
                runs.is_some() || heard.beacon.is_some_and(is_at_work)
            }
            // What it runs may be too old to be known here, so nothing shows that a silent one has no such component.
            None => {
                runs.is_some()
                    || heard.beacon.is_some_and(is_at_work)
                    || heard.is_silent && !heard.is_list_known
            }
            Some(_) => true,
        };
        // Only a machine itself knows whether it has a replica, or anything to upgrade.
        let needs_its_word = target.manifest.placement.is_some() || target.manifest.is_upgrade();
        if said.is_none() && !wants_it || needs_its_word && (said.is_none() || heard.is_silent) {
            return None;
        }
        let note = vote.map(|vote| vote.note.clone()).unwrap_or_default();
        Some(match (said, state) {
            _ if heard.is_silent => (BehindReason::Silent, String::new()),
            (Some(said), _) => said,
            (_, Some(VoteState::Failed(_))) => (BehindReason::Failed, note),
            (_, Some(VoteState::Skip(SkipReason::NoSpace))) => (BehindReason::Blocked, note),
            _ if self.was_left_out(target, &heard.node) == Some(true) => (BehindReason::AgentTooOld, note),
            _ => (BehindReason::Unknown, String::new()),
        })
    }
}

fn status(node: NodeId, rollout: &Rollout, reason: BehindReason, note: String) -> BehindStatus {
    let component = rollout.manifest.component.clone();
    let version = rollout.manifest.version.clone();
    BehindStatus { node, component, version, rollout: rollout.id, reason, note, retry_in_ms: None }
}
