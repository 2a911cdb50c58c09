//! Read-only queries for drivers, above all the status.

mod gates;

use std::collections::BTreeSet;

use super::Node;
use super::event::Hold;
use super::record::Installed;
use super::rollout::Rollout;
use super::status::{
    BallotStatus, ComponentStatus, EndedStatus, EnvironmentStatus, MemberStatus, PlanStatus,
    RequirementStatus, RolloutProgress, RolloutStatus, Status, VoteStatus,
};
use crate::bounds::{COPIES_ENOUGH, SITE_SILENCE};
use crate::digest::Digest;
use crate::facts::health::HealthNumbers;
use crate::facts::{BallotKind, BallotValue, Key, RolloutId, SignedFact, Statement, Vote, VoteState};
use crate::identity::NodeId;
use crate::measure::panel::Summary;
use crate::rollout::derived::{Derived, ballot_of};
use crate::rollout::quorum::Quorum;
use crate::time::Time;
use crate::transfer::locality::SITE_MEMBERS_MAX;
use crate::trust::census::Census;
use crate::trust::directive::{Demand, GroupId};
use crate::trust::lane::Lane;
use crate::trust::limits::{OutsideLimits, ReleaseLimits};
use crate::trust::manifest::{Manifest, Requirement};
use crate::trust::names::ComponentName;

impl Node {
    /// Unlike [`Node::status`], it costs no more in a large fleet.
    pub fn component_statuses(&self, now: Time) -> Vec<ComponentStatus> {
        let statuses = self.components.iter().map(|(name, component)| ComponentStatus {
            component: name.clone(),
            installed: component.installed.clone(),
            health: component.report.clone(),
            condition: self.condition(name, component, now),
        });
        statuses.collect()
    }

    fn environment_statuses(&self) -> Vec<EnvironmentStatus> {
        let Some((_, census)) = self.trust.newest_census() else { return Vec::new() };
        let status = |(name, voters): (&String, &Vec<NodeId>)| EnvironmentStatus {
            name: name.clone(),
            voters: voters.clone(),
            quorum: Quorum::among(voters.len()),
        };
        census.rings.iter().zip(&self.members.voters_by_ring).map(status).collect()
    }

    pub fn status(&self, now: Time) -> Status {
        let policy = self.trust.newest_policy();
        Status {
            fleet: self.fleet,
            fleet_name: policy.map(|p| p.name.clone()).unwrap_or_default(),
            node: self.me,
            boot: self.signer.boot().unwrap_or(0),
            signing: self.signing(),
            policy: policy.map_or(0, |p| p.version),
            policy_expires: policy.map_or(0, |p| p.expires),
            census: self.trust.newest_census().map_or(0, |(_, census)| census.version),
            conflict: self.trust.conflict().is_some(),
            quorum: self.electors(),
            environments: self.environment_statuses(),
            members: self.member_statuses(now),
            components: self.component_statuses(now),
            rollouts: self.rollout_statuses(now),
            ended: self.ended_statuses(),
            facts: self.registers.len() as u64,
            takes_all: self.takes_all,
            needs_agent: self
                .versions
                .newer()
                .iter()
                .filter(|newer| !self.is_overtaken(&newer.name))
                .cloned()
                .collect(),
            pins: self.pin_statuses(now),
            kills: self.kill_statuses(),
            clock: self.clock_status(now),
            behind: self.behind(now),
            placement: self.placement(now),
            check_in: self.check_in_status(now),
            watch: None,
        }
    }

    fn ended_statuses(&self) -> Vec<EndedStatus> {
        let retired = self.tombstones.iter().map(|one| EndedStatus {
            rollout: one.rollout,
            component: one.component.clone(),
            order: one.order,
            ending: one.ending,
        });
        let mut reserves: Vec<&Rollout> =
            self.rollouts.with_reserves().filter(|one| one.is_reserve).collect();
        reserves.sort_by_key(|one| one.manifest.order);
        let reserves = reserves.into_iter().filter_map(|one| {
            let component = one.manifest.component.clone();
            Some(EndedStatus { rollout: one.id, component, order: one.manifest.order, ending: one.ending()? })
        });
        retired.chain(reserves).collect()
    }

    /// Much cheaper than [`Node::status`]. `None` for an unknown rollout.
    pub fn standing(&self, rollout: RolloutId) -> Option<RolloutProgress> {
        let tracked = self.rollouts.get(rollout)?;
        let Derived { open, term, .. } = tracked.derived;
        Some(RolloutProgress { open, term, stage: tracked.install.stage })
    }

    /// The policy chain and the newest census, which a new node needs to trust this fleet; then the inventory.
    pub fn trust_facts(&self) -> Vec<SignedFact> {
        let newest = self.trust.newest_census().map(|(id, census)| Key::Census(census.version, id));
        let wanted =
            |key: &Key| matches!(key, Key::Policy(..) | Key::Inventory) || Some(key) == newest.as_ref();
        let mut facts: Vec<_> = self.registers.iter().filter(|(key, _)| wanted(key)).collect();
        facts.sort_unstable_by_key(|(key, _)| *key);
        facts.into_iter().map(|(_, fact)| fact.signed.clone()).collect()
    }

    /// A rollout's manifest and the census that it pins. Empty for an unknown rollout.
    pub fn release_facts(&self, rollout: RolloutId) -> Vec<SignedFact> {
        let Some(tracked) = self.rollouts.get(rollout) else { return Vec::new() };
        let manifest = &tracked.manifest;
        let census = self.trust.census(manifest.census).map(|census| census.version);
        let keys = [
            Some(Key::Manifest(manifest.component.clone(), manifest.order, rollout)),
            census.map(|version| Key::Census(version, manifest.census)),
        ];
        let facts = keys.iter().flatten().filter_map(|key| self.registers.get(key));
        facts.map(|fact| fact.signed.clone()).collect()
    }

    /// The census that a rollout's manifest pins.
    pub fn census_of(&self, rollout: RolloutId) -> Option<&Census> {
        self.trust.census(self.rollouts.get(rollout)?.manifest.census).map(AsRef::as_ref)
    }

    /// The facts that prove to another node how a rollout ended, in the order in which it can accept them.
    pub fn outcome_facts(&self, rollout: RolloutId) -> Vec<SignedFact> {
        let decides = |key: &Key| matches!(key, Key::Command(id, _) | Key::Ballot(id, ..) if *id == rollout);
        let decisions =
            self.registers.iter().filter(|(key, _)| decides(key)).map(|(_, fact)| fact.signed.clone());
        self.release_facts(rollout).into_iter().rev().chain(decisions).chain(self.move_of(rollout)).collect()
    }

    /// The order that has moved a release's replicas. Without it, a restored fleet would start them on what they left behind.
    fn move_of(&self, rollout: RolloutId) -> Option<SignedFact> {
        let manifest = &self.rollouts.get(rollout)?.manifest;
        let id = GroupId::of(&manifest.component, &manifest.select);
        let found = self.placing.directives.values().find(|fact| {
            let Statement::Directive(directive) = &fact.statement else { return false };
            matches!(directive.demand, Demand::Move { group, order, .. } if group == id && order == manifest.order)
        });
        found.map(|fact| fact.signed.clone())
    }

    /// `Normal` for an unknown rollout.
    pub fn lane_of(&self, rollout: RolloutId) -> Lane {
        self.rollouts.get(rollout).map(|tracked| tracked.manifest.plan.lane).unwrap_or_default()
    }

    pub fn is_done(&self, rollout: RolloutId) -> bool {
        self.rollouts.get(rollout).is_some_and(Rollout::is_done)
    }

    /// Whether its key is enrolled and in use here alone, and enough electors have answered since the start.
    pub fn can_vote(&self) -> bool {
        self.may_sign()
    }

    /// The manifests of a component's tracked rollouts.
    pub fn manifests_of<'a>(
        &'a self,
        component: &'a ComponentName,
    ) -> impl Iterator<Item = (RolloutId, &'a Manifest)> {
        self.rollouts.of_component(component).map(|rollout| (rollout.id, &*rollout.manifest))
    }

    /// The manifests of the tracked rollouts that are done.
    pub fn done_manifests(&self) -> impl Iterator<Item = (RolloutId, &Manifest)> {
        let done = self.rollouts.iter().filter(|rollout| rollout.is_done());
        done.map(|rollout| (rollout.id, &*rollout.manifest))
    }

    /// Those that are configured, or that this machine has taken since.
    pub fn components(&self) -> impl Iterator<Item = &ComponentName> {
        self.components.keys()
    }

    pub fn takes_all(&self) -> bool {
        self.takes_all
    }

    /// Whether it is known, and has not ended.
    pub fn is_under_way(&self, rollout: RolloutId) -> bool {
        self.rollouts.get(rollout).is_some_and(|rollout| !rollout.ended())
    }

    pub fn installed(&self, component: &ComponentName) -> Option<&Installed> {
        self.components.get(component).map(|component| &component.installed)
    }

    pub fn release_limits(&self) -> Option<&ReleaseLimits> {
        self.trust.newest_policy()?.limits.as_ref()
    }

    /// The tree indexes and deltas that tracked rollouts refer to.
    pub fn named_blobs(&self) -> BTreeSet<Digest> {
        let mut blobs = BTreeSet::new();
        for rollout in self.rollouts.with_reserves() {
            blobs.extend(rollout.manifest.trees());
            blobs.extend(rollout.manifest.all_deltas().iter().map(|delta| delta.blob));
        }
        blobs
    }

    /// This node's site, as the newest census names it, and its other members that were heard within
    /// [`SITE_SILENCE`] or are linked; none where it is enrolled in no zone. In a large fleet only the linked count,
    /// and a large release goes by [`Node::site_tree`].
    pub fn site(&self, now: Time) -> (String, Vec<NodeId>) {
        let none = || (String::new(), Vec::new());
        let Some((_, census)) = self.trust.newest_census() else { return none() };
        let Some(me) = census.member(&self.me) else { return none() };
        if let Some(all) = &self.check_ins {
            let mut neighbours: Vec<NodeId> = all.neighbours.iter().copied().take(SITE_MEMBERS_MAX).collect();
            neighbours.sort_unstable();
            return (self.own_labels().0.to_owned(), neighbours);
        }
        let Some(zone) = census.zones.get(usize::from(me.zone)).filter(|zone| !zone.is_empty()) else {
            return none();
        };
        let lately = self.freshness.heard().filter(|(_, at)| now.since(*at) <= SITE_SILENCE);
        let there = lately.map(|(node, _)| *node).chain(self.links.iter().copied());
        // Starts from the nodes heard from, to avoid scanning a large census for each fetch.
        let of_site = |node: &NodeId| {
            census.member(node).is_some_and(|other| other.zone == me.zone && !census.is_device(other))
        };
        let mut members: Vec<NodeId> = there.filter(|node| *node != self.me && of_site(node)).collect();
        members.sort_unstable();
        members.dedup();
        // A fetch dials its site. Those heard in a large fleet are its jurors, whom everybody would dial.
        if self.is_routed() && self.is_large() {
            members.retain(|node| self.links.contains(node));
        }
        members.truncate(SITE_MEMBERS_MAX);
        (zone.clone(), members)
    }

    /// Trees of live releases with fewer than [`COPIES_ENOUGH`] known holders, so local bytes may be the last copy.
    /// Where only the jury counts, holders are unknown, and every tree counts as scarce. So does the build for another
    /// platform, for as long as its release stands: all its machines may be off.
    pub fn scarce_trees(&self) -> BTreeSet<Digest> {
        let is_scarce = |rollout: &&Rollout| {
            let others = (rollout.roster.count() as usize).saturating_sub(1);
            !rollout.ended() && self.holders(rollout).len() < COPIES_ENOUGH.min(others.max(1))
        };
        let holders_unknown = |rollout: &&Rollout| rollout.only_jury_counts() && !rollout.ended();
        let scarce = self.rollouts.iter().filter(|rollout| holders_unknown(rollout) || is_scarce(rollout));
        let standing = self.rollouts.iter().filter(|rollout| !rollout.is_stopped());
        let of_others = standing.flat_map(|rollout| rollout.manifest.other_builds()).map(|build| build.tree);
        let own = self.rollouts.iter().filter(|one| !one.ended() && !one.manifest.other_builds().is_empty());
        scarce.chain(own).map(|rollout| rollout.manifest.tree).chain(of_others).collect()
    }

    /// The releases that a device may still come for, as they were signed. Empty on a device.
    pub fn releases_for_devices(&self) -> Vec<(RolloutId, &Manifest)> {
        let Some((_, census)) = self.trust.newest_census().filter(|_| !self.is_device()) else {
            return Vec::new();
        };
        let is_wanted = |one: &&Rollout| {
            let mut devices = self.members.devices.iter().filter_map(|node| census.member(node));
            !one.is_stopped()
                && one.manifest.placement.is_none()
                && devices.any(|device| one.manifest.select.includes(census, device))
        };
        self.rollouts.iter().filter(is_wanted).map(|one| (one.id, &*one.manifest)).collect()
    }

    fn member_statuses(&self, now: Time) -> Vec<MemberStatus> {
        let Some((_, census)) = self.trust.newest_census() else { return Vec::new() };
        let status = |enrolment: crate::trust::census::Enrolment| {
            let node = enrolment.node;
            let linked = self.links.contains(&enrolment.node);
            if let Some((report, ago, device)) =
                self.last_report(&node, now).filter(|_| enrolment.is_device())
            {
                let silent_ms = Some(ago.0);
                let installed = report.installed.clone();
                let agent = Some(report.agent);
                let addresses = Vec::new();
                let device = Some(device);
                return MemberStatus { enrolment, silent_ms, linked, installed, addresses, agent, device };
            }
            let beacon = match self.newest_beacon(&node, |_| true).map(|fact| &fact.statement) {
                Some(Statement::Beacon(beacon)) => Some(beacon),
                _ => None,
            };
            MemberStatus {
                enrolment,
                silent_ms: if node == self.me {
                    Some(0)
                } else {
                    self.freshness.last(&node).map(|at| now.since(at).0)
                },
                linked,
                device: None,
                installed: beacon.map(|b| self.installed_at(b)).unwrap_or_default(),
                addresses: beacon.map(|b| b.addresses.clone()).unwrap_or_default(),
                agent: if node == self.me { Some(self.versions.own()) } else { self.versions.of(&node) },
            }
        };
        census.enrolments().into_iter().map(status).collect()
    }

    fn rollout_statuses(&self, now: Time) -> Vec<RolloutStatus> {
        let mut rollouts: Vec<&Rollout> = self.rollouts.iter().collect();
        rollouts.sort_by(|a, b| {
            (&a.manifest.component, a.manifest.order, a.id).cmp(&(
                &b.manifest.component,
                b.manifest.order,
                b.id,
            ))
        });
        rollouts.into_iter().map(|t| self.rollout_status(t, now)).collect()
    }

    fn rollout_status(&self, rollout: &Rollout, now: Time) -> RolloutStatus {
        let manifest = &rollout.manifest;
        let derived = &rollout.derived;
        let roster = &rollout.roster;
        let plan = &manifest.plan;
        let ending = rollout.ending();
        let hold_left = plan.hold_time().0.saturating_sub(rollout.timers.stalled_for.0);
        RolloutStatus {
            rollout: rollout.id,
            component: manifest.component.clone(),
            kind: manifest.kind,
            version: manifest.version.clone(),
            order: manifest.order,
            select: manifest.select.clone(),
            migrates: manifest.migrates,
            note: manifest.note.clone(),
            bytes: manifest.bytes,
            ending,
            stopped_why: rollout.why_stopped(),
            paused: derived.paused,
            next_flow_counter: derived.flow_counter.map_or(1, |counter| counter.saturating_add(1)),
            members: roster.count(),
            targets: roster.targets.clone(),
            open: derived.open,
            term: derived.term,
            leader: roster.leader(derived.term).unwrap_or(self.me),
            proposed: rollout.proposal(&self.registers).map(|propose| propose.open),
            quorum: roster.quorum,
            tally: rollout.tally,
            allowed: rollout.allowed.open,
            hold: if ending.is_some() { Hold::Ended } else { rollout.timers.hold },
            signed_by: self.release_signers(rollout),
            outside_limits: rollout
                .policy_check
                .as_ref()
                .and_then(|review| review.outside_limits.as_ref())
                .map(OutsideLimits::to_string),
            hold_left_ms: (ending.is_none() && rollout.view.clock_runs() && !rollout.timers.waits)
                .then_some(hold_left),
            my_rank: rollout.my_rank,
            my_stage: rollout.install.stage,
            trial_wait: self.trial_wait(rollout),
            local_error: rollout.install.local_error(rollout.is_stopped(), now),
            requires: self.requirement_statuses(rollout),
            trial_left_ms: rollout.install.trial_ends().map(|at| at.since(now).0),
            votes: roster
                .members
                .iter()
                .zip(0..)
                .map(|(node, rank)| self.vote_status(rollout, *node, rank))
                .collect(),
            ballots: roster.jury.iter().map(|juror| self.ballot_status(rollout, *juror, now)).collect(),
            plan: PlanStatus {
                trial_s: plan.trial_s,
                bake_s: plan.bake_s,
                stage_s: plan.stage_s,
                hold_s: plan.hold_s,
            },
            needs_agent: rollout.needs,
            left_out: self.left_out(manifest),
            measured: self.summary(rollout, now),
            gates: self.gates(rollout, now),
            watch: self.watch_status(rollout, now),
            is_recalled: rollout.is_recalled(),
        }
    }

    fn summary(&self, rollout: &Rollout, now: Time) -> Option<Summary> {
        let panel = rollout.panel.as_ref()?;
        let open = rollout.roster.open_members(rollout.derived.open);
        let votes = open.iter().filter_map(|node| rollout.vote_of(&self.registers, *node));
        let tried =
            votes.filter(|vote| vote.effective_state() != VoteState::Staged && rollout.counts_votes());
        let tried: Vec<_> = tried.filter_map(|vote| vote.readings.as_deref()).collect();
        Some(panel.summary(&tried, rollout.counts_votes(), now))
    }

    fn requirement_statuses(&self, rollout: &Rollout) -> Vec<RequirementStatus> {
        let status = |required: &Requirement| RequirementStatus {
            component: required.component.clone(),
            min_sequence: required.min_sequence,
            done: self.is_met(rollout, required),
        };
        rollout.manifest.requires.iter().map(status).collect()
    }

    fn left_out(&self, manifest: &Manifest) -> Vec<NodeId> {
        let Some(census) = self.trust.census(manifest.census) else { return Vec::new() };
        let members = manifest.left_out.indexes().filter_map(|index| census.members.get(index));
        members.map(|member| member.node).collect()
    }

    fn vote_status(&self, rollout: &Rollout, node: NodeId, rank: u32) -> VoteStatus {
        let vote = rollout.vote_of(&self.registers, node);
        let only_asks = |vote: &Vote| {
            let has_place = !rollout.is_juror || rollout.devices.view.has_place(rank);
            vote.is_announcement() && rollout.roster.is_device(rank) && !has_place
        };
        VoteStatus {
            rank,
            node,
            state: vote.map(|vote| if only_asks(vote) { VoteState::Staged } else { vote.effective_state() }),
            attempt: vote.map_or(0, |v| v.attempt),
            numbers: vote.map_or(HealthNumbers::default(), |v| v.numbers),
            note: vote.map(|v| v.note.clone()).unwrap_or_default(),
            readings: vote.and_then(|v| v.readings.as_deref().cloned()),
            trial: vote.and_then(|v| v.trial),
        }
    }

    fn ballot_status(&self, rollout: &Rollout, juror: NodeId, now: Time) -> BallotStatus {
        let number = |kind| rollout.ballot_number(&self.registers, juror, kind);
        let period = rollout.roster.juror_period(&rollout.manifest.plan);
        BallotStatus {
            juror,
            term: number(BallotKind::Term),
            open: number(BallotKind::Open),
            stop: match ballot_of(&self.registers, rollout.id, juror, BallotKind::Stop) {
                Some(BallotValue::Stop(reason)) => Some(reason),
                _ => None,
            },
            fresh: juror == self.me || self.freshness.is_fresh(&juror, now, period),
        }
    }
}
