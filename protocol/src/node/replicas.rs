//! Ties this machine's replicas to its installs: a release with replicas runs here only while the machine has one.

use std::collections::BTreeSet;

use super::Node;
use super::event::{Event, ServiceStep, Stage};
use super::install::Install;
use super::outbox::Outbox;
use super::placing::Active;
use super::record::{Installed, SlotRecord};
use super::rollout::Rollout;
use super::upgrades::UpgradePhase;
use crate::bounds::{REBOOT_DRAIN_MAX, REVERT_RETRY, SWITCH_TIMEOUT};
use crate::facts::health::Health;
use crate::identity::NodeId;
use crate::placement::fit::{Obstacle, Offer, check_labels};
use crate::placement::holder::{Phase, Replica, Situation};
use crate::placement::message::{ReplicaState, Usage};
use crate::placement::{Group, REPLICA_HAS_MOVED};
use crate::time::Time;
use crate::trust::directive::GroupId;
use crate::trust::names::ComponentName;
use crate::trust::placement::{Replicas, Resources};

/// What a component with a replica is waiting for from the driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReplicaStep {
    #[default]
    None,
    /// Its installed version has not been started since the agent has.
    Resume,
    /// The driver is stopping it, and is asked again at that time.
    Stop(Time),
    /// The same for a component of this machine's former environment, which need not have a replica.
    Evict { again_at: Time, has_failed: bool },
}

impl ReplicaStep {
    /// When the driver is next asked to evict the component, if that is being evicted.
    pub(super) fn evicts_at(self) -> Option<Time> {
        match self {
            Self::Evict { again_at, .. } => Some(again_at),
            Self::None | Self::Resume | Self::Stop(_) => None,
        }
    }
}

impl Rollout {
    pub(super) fn replicas(&self) -> Option<&Replicas> {
        self.manifest.placement.as_ref().map(|placement| &placement.replicas)
    }
}

impl Node {
    fn replica(&self, name: &ComponentName) -> Option<&Replica> {
        self.placing.active.as_ref()?.replicas.get(name)
    }

    pub(super) fn replica_mut(&mut self, name: &ComponentName) -> Option<&mut Replica> {
        self.placing.active.as_mut()?.replicas.get_mut(name)
    }

    fn own_group(&self, name: &ComponentName) -> Option<&Group> {
        let active = self.placing.active.as_ref()?;
        active.context.groups.get(active.own_groups.get(name)?)
    }

    /// Whether what it takes of this machine is counted here rather than by the driver.
    pub fn has_replica(&self, name: &ComponentName) -> bool {
        self.replica(name).is_some()
    }

    /// The number of the seat that this machine holds, from 0.
    pub fn seat(&self, name: &ComponentName) -> Option<u16> {
        self.replica(name)?.seat()
    }

    fn is_removal(&self, slot: &SlotRecord) -> bool {
        self.rollouts.get(slot.rollout).is_some_and(|rollout| rollout.manifest.removes)
    }

    fn is_installed(&self, name: &ComponentName) -> bool {
        let slots = self.components.get(name).map(|one| [&one.installed.trial, &one.installed.active]);
        slots.into_iter().flatten().flatten().any(|slot| !self.is_removal(slot))
    }

    /// Whether the release has replicas, and none is here.
    pub(super) fn is_elsewhere(&self, rollout: &Rollout) -> bool {
        rollout.replicas().is_some() && !self.has_replica(&rollout.manifest.component)
    }

    /// Whether the component has replicas, and none is here.
    pub(super) fn runs_elsewhere(&self, name: &ComponentName) -> bool {
        !self.has_replica(name)
            && !self.is_installed(name)
            && self.rollouts.of_component(name).any(|rollout| rollout.replicas().is_some())
    }

    /// Whether this machine should have the release's files.
    pub(super) fn needs_files_of(&self, rollout: &Rollout) -> bool {
        let is_spare = || {
            let group = self.own_group(&rollout.manifest.component)?;
            let census = self.trust.newest_census()?.1;
            Some(
                group.is_spare(&self.me)
                    && check_labels(group.replicas(), census, census.member(&self.me)?).is_ok(),
            )
        };
        !self.is_elsewhere(rollout)
            || rollout.my_rank.is_some() && !rollout.ended()
            || is_spare() == Some(true)
    }

    /// The other machines that keep the files of a release with replicas in case they get one.
    pub(super) fn spares_of(&self, rollout: &Rollout) -> Vec<NodeId> {
        let Some(group) = self.own_group(&rollout.manifest.component) else { return Vec::new() };
        let Some((_, census)) = self.trust.newest_census() else { return Vec::new() };
        let drawn =
            census.members.iter().filter(|member| member.node != self.me && group.is_spare(&member.node));
        let addressed = drawn
            .filter(|member| !census.is_device(member) && rollout.manifest.select.includes(census, member));
        let fitting = addressed.filter(|member| check_labels(group.replicas(), census, member).is_ok());
        fitting.map(|member| member.node).collect()
    }

    /// Whether a trial may begin as far as replicas go.
    pub(super) fn has_place_for(&self, rollout: &Rollout, now: Time) -> bool {
        let name = &rollout.manifest.component;
        match (rollout.replicas(), self.placing.active.as_deref(), self.replica(name)) {
            (Some(replicas), Some(active), Some(replica)) => {
                replica.may_run(&active.context, now)
                    && !replica.awaits_second_seat(&active.context, now)
                    && replica.reserved.covers(&replicas.needs)
            }
            (Some(_), ..) => false,
            // The replica may be of a later release, whose rollout has just begun.
            (None, ..) => self.components.get(name).is_none_or(|one| one.replica_step == ReplicaStep::None),
        }
    }

    /// Why jurors need not wait for this member, and whether its machine is at fault.
    pub(super) fn why_without_place(&self, rollout: &Rollout) -> Option<(&'static str, bool)> {
        let needs = &rollout.replicas()?.needs;
        match self.replica(&rollout.manifest.component) {
            None if !self.is_added(rollout) => Some((REPLICA_HAS_MOVED, false)),
            Some(replica) if replica.reserved.covers(needs) => None,
            _ => self.placing.capacity.as_ref().map(|_| ("this machine has no room for it", true)),
        }
    }

    /// Whether an operator wants no replica of the release to run, not even for its trial.
    pub(super) fn is_scaled_to_zero(&self, rollout: &Rollout) -> bool {
        rollout.replicas().is_some_and(|replicas| !replicas.has_state)
            && self.own_group(&rollout.manifest.component).is_some_and(|group| group.scaled_to == Some(0))
    }

    fn is_added(&self, rollout: &Rollout) -> bool {
        if self.is_scaled_to_zero(rollout) {
            return false;
        }
        let index = self.trust.census(rollout.manifest.census).and_then(|census| census.index_of(&self.me));
        let added = rollout.manifest.placement.as_ref().zip(index);
        !rollout.ended() && added.is_some_and(|(placement, index)| placement.added.contains(index))
    }

    /// `None` until the driver has said what the machine has.
    pub fn offer(&self, now: Time) -> Option<Offer> {
        let mut offer = Offer {
            capacity: self.placing.capacity.as_deref()?.clone(),
            uptime_s: now.since(self.placing.started_at).0 / 1000,
            runs: self.components.keys().filter(|name| self.is_installed(name)).cloned().collect(),
            is_drained: self.is_drained(),
            ..Offer::default()
        };
        for needs in self.components.keys().filter_map(|name| self.needs_of_leftover(name)) {
            offer.capacity.taken.add(needs);
        }
        let Some(active) = self.placing.active.as_deref() else { return Some(offer) };
        for (name, replica) in &active.replicas {
            offer.capacity.taken.add(&replica.reserved);
            offer.replicas += 1;
            offer.runs.extend((!offer.runs.contains(name)).then(|| name.clone()));
            let group = active.context.groups.get(&replica.group);
            offer.avoids.extend(group.into_iter().flat_map(|group| group.replicas().apart.clone()));
        }
        for name in active.own_groups.keys() {
            match self.own_done_release(name) {
                Some(release) if self.refuses(release) => offer.refuses.push(name.clone()),
                Some(release) if release.install.stage == Stage::Staged => offer.staged.push(name.clone()),
                _ => {}
            }
        }
        Some(offer)
    }

    /// A first release that was stopped keeps running without a replica, and the driver does not count it either.
    fn needs_of_leftover(&self, name: &ComponentName) -> Option<&Resources> {
        if self.has_replica(name) {
            return None;
        }
        let installed = &self.components.get(name)?.installed;
        let slot = installed.active.as_ref().or(installed.trial.as_ref())?;
        Some(&self.rollouts.get(slot.rollout)?.replicas()?.needs)
    }

    fn is_drained(&self) -> bool {
        let is_for_reboot = self.placing.active.as_ref().is_some_and(|active| active.reboot_since.is_some());
        let is_for_upgrade = self.leasing.upgrade_phase == UpgradePhase::OutOfService;
        is_for_reboot || is_for_upgrade || self.drained().any(|node| node == self.me)
    }

    fn own_done_release(&self, name: &ComponentName) -> Option<&Rollout> {
        let done = self.rollouts.of_component(name).filter(|one| one.is_done() && self.is_for_me(one));
        done.max_by_key(|one| one.manifest.order)
    }

    /// A failure counts until its pause is over.
    fn refuses(&self, release: &Rollout) -> bool {
        let is_unknown = !self.takes_all && self.components.get(&release.manifest.component).is_none();
        is_unknown || release.install.is_blocked() || release.install.stage == Stage::Failed
    }

    fn check_room(&self, now: Time, name: &ComponentName, replicas: &Replicas) -> Result<(), Obstacle> {
        let census = self.trust.newest_census().map(|(_, census)| census).ok_or(Obstacle::Silent)?;
        check_labels(replicas, census, census.member(&self.me).ok_or(Obstacle::Silent)?)?;
        self.offer(now).ok_or(Obstacle::Silent)?.check(name, replicas)
    }

    /// The machine has the last word, so an outdated offer never overcommits it.
    pub(super) fn accept_replica(&mut self, now: Time, id: GroupId, phase: Phase, seat: Option<u16>) -> bool {
        let Some(group) = self.placing.active.as_ref().and_then(|active| active.context.groups.get(&id))
        else {
            return false;
        };
        let name = group.component().clone();
        let may_have = self.own_group(&name).is_some_and(|own| own.id == id)
            && group.fixed.as_ref().is_none_or(|fixed| fixed.contains(&self.me))
            && self.check_room(now, &name, group.replicas()).is_ok();
        let replica = Replica::new(group, phase, seat, now);
        let active = self.placing.active.as_mut().filter(|_| may_have);
        active.map(|active| active.replicas.insert(name, replica)).is_some()
    }

    /// At the start: an installed replica waits for the grantors, since it may have been replaced meanwhile.
    pub(super) fn defers_resume(&mut self, name: &ComponentName, now: Time) -> bool {
        let own = self.own_group(name).filter(|group| self.is_installed(name) && !self.has_outgrown(group));
        let group = match own {
            // Until the new group's first release is done, the exclusive seat in the old one counts.
            Some(own) if !own.is_done && own.replicas().is_exclusive => {
                self.running_group(name).or(Some(own))
            }
            Some(own) => Some(own),
            None if self.own_done_release(name).is_none() => self.running_group(name),
            None => None,
        };
        let Some(replica) = group.map(|group| Replica::restored(group, now)) else { return false };
        self.placing.active.iter_mut().zip([replica]).for_each(|(active, replica)| {
            active.replicas.insert(name.clone(), replica);
        });
        self.set_step(name, ReplicaStep::Resume);
        true
    }

    /// Whether this machine runs a later release, which has no replicas and is not done yet.
    fn has_outgrown(&self, group: &Group) -> bool {
        let slots =
            self.components.get(group.component()).map(|one| [&one.installed.trial, &one.installed.active]);
        let mut releases =
            slots.into_iter().flatten().flatten().filter_map(|slot| self.rollouts.get(slot.rollout));
        releases.any(|one| one.replicas().is_none() && one.manifest.order > group.manifest.order)
    }

    /// The group of the release that runs here, even if this machine's labels have changed.
    fn running_group(&self, name: &ComponentName) -> Option<&Group> {
        let running = self.rollouts.get(self.components.get(name)?.installed.active.as_ref()?.rollout)?;
        let group =
            self.placing.active.as_ref()?.context.groups.get(&GroupId::of(name, &running.manifest.select));
        group.filter(|group| group.is_done && running.replicas().is_some())
    }

    pub(super) fn set_step(&mut self, name: &ComponentName, step: ReplicaStep) {
        self.components.get_mut(name).into_iter().for_each(|component| component.replica_step = step);
    }

    pub(super) fn review_replicas(&mut self, now: Time, out: &mut impl Outbox) {
        self.review_reboot();
        let Some(active) = self.placing.active.as_deref() else {
            let waiting = self.components.iter().filter(|(_, one)| one.replica_step == ReplicaStep::Resume);
            let waiting: Vec<ComponentName> = waiting.map(|(name, _)| name.clone()).collect();
            return waiting.iter().for_each(|name| self.resume_replica(name, now, out));
        };
        let own =
            active.own_groups.keys().filter(|name| self.is_installed(name) || self.is_elected_for(name));
        let added =
            self.rollouts.unfinished().filter(|one| one.my_rank.is_some() && one.replicas().is_some());
        let names = active.replicas.keys().chain(own).chain(added.map(|one| &one.manifest.component));
        for name in names.cloned().collect::<BTreeSet<_>>() {
            if self.is_evicting(&name) {
                continue;
            }
            self.adopt(&name, now);
            self.review_replica(&name, now, out);
        }
    }

    fn is_elected_for(&self, name: &ComponentName) -> bool {
        self.own_group(name).is_some_and(|group| group.is_owned_by(&self.me))
    }

    /// Gives a replica to a component that runs here already, or that a rollout or an election adds here.
    fn adopt(&mut self, name: &ComponentName, now: Time) {
        let Some(group) =
            self.own_group(name).filter(|group| !self.has_replica(name) && !self.has_outgrown(group))
        else {
            return;
        };
        let adds = self.rollouts.of_component(name).find(|rollout| self.is_added(rollout));
        let has_room = |replicas: &Replicas| self.check_room(now, name, replicas).is_ok();
        let is_elected = group.is_owned_by(&self.me) && has_room(group.replicas());
        if self.is_installed(name) || is_elected || adds.and_then(Rollout::replicas).is_some_and(has_room) {
            // Members of a first release claim different seats from the start.
            let seat =
                adds.filter(|_| !group.is_done).and_then(|rollout| u16::try_from(rollout.my_rank?).ok());
            let mut replica = Replica::new(group, Phase::Running, seat, now);
            if let Some(replicas) = adds.and_then(Rollout::replicas) {
                replica.reserved.clone_from(&replicas.needs);
            }
            self.placing.active.iter_mut().zip([replica]).for_each(|(active, replica)| {
                active.replicas.insert(name.clone(), replica);
            });
        }
    }

    /// What the done release and those under way here need, if the machine has that much.
    fn reserve(&mut self, name: &ComponentName, now: Time) {
        let Some(reserved) = self.replica(name).map(|replica| replica.reserved.clone()) else { return };
        let coming = self.rollouts.of_component(name).filter(|one| one.my_rank.is_some() && !one.ended());
        let running = self.components.get(name).and_then(|one| self.rollouts.get(one.running()?.rollout));
        let mut needs = Resources::default();
        let releases = coming.chain(self.own_done_release(name)).chain(running);
        releases.filter_map(Rollout::replicas).for_each(|replicas| needs.widen(&replicas.needs));
        let fits = || {
            let mut offer = self.offer(now)?;
            offer.remove(name, &reserved);
            offer.capacity.check(&needs).ok()
        };
        if needs != reserved && (reserved.covers(&needs) || fits().is_some()) {
            self.replica_mut(name).into_iter().for_each(|replica| replica.reserved.clone_from(&needs));
        }
    }

    fn situation(&self, name: &ComponentName, replica: &Replica, group: &Group) -> Situation {
        let component = self.components.get(name);
        let is_removed = component.and_then(|one| one.running()).is_some_and(|slot| self.is_removal(slot));
        let health =
            component.and_then(|one| one.report.as_ref()).filter(|_| !is_removed).map(|report| report.health);
        let lacking = self.lacking_of(name);
        let has_failed = lacking.is_some_and(|one| one.install.has_failed() && !self.is_installed(name));
        let state = match health {
            Some(Health::Healthy) => ReplicaState::Ready,
            _ if is_removed && self.has_outgrown(group) => ReplicaState::Stopping,
            _ if has_failed || health == Some(Health::Unhealthy) => ReplicaState::Failing,
            _ if component.is_some_and(|one| one.restart_at.is_some()) => ReplicaState::Failing,
            _ if self.is_installed(name) => ReplicaState::Starting,
            _ => ReplicaState::Waiting,
        };
        let releases =
            || self.rollouts.of_component(name).filter(|one| !one.ended() && one.my_rank.is_some());
        let suits = || {
            let census = self.trust.newest_census()?.1;
            let replicas = group.replicas();
            check_labels(replicas, census, census.member(&self.me)?).ok()?;
            let is_here = |other| self.is_installed(other) || self.has_replica(other);
            Some(
                self.own_group(name).is_some()
                    && replicas.beside.iter().all(is_here)
                    && !replicas.apart.iter().any(is_here)
                    && replica.reserved.covers(&replicas.needs)
                    && !lacking.is_some_and(|one| one.install.is_blocked()),
            )
        };
        Situation {
            state,
            is_exclusive: group.replicas().is_exclusive
                || releases().filter_map(Rollout::replicas).any(|replicas| replicas.is_exclusive),
            must_leave: group.fixed.is_none()
                && group.is_done
                && (self.is_drained() || suits() != Some(true)),
            is_added: releases().any(|rollout| self.is_added(rollout))
                || self.has_outgrown(group)
                || group.is_owned_by(&self.me)
                || self.judges_upgrade(name, group),
        }
    }

    /// If its replicas ended, a machine would pass any upgrade for lack of applications.
    fn judges_upgrade(&self, name: &ComponentName, group: &Group) -> bool {
        let is_wanted = group.fixed.is_none() && group.scaled_to != Some(0) && !group.replicas().is_exclusive;
        self.leasing.upgrade_phase != UpgradePhase::None && is_wanted && self.is_installed(name)
    }

    /// Whether a replica that can move has yet to be replaced by one on another machine.
    pub fn has_unreplaced_replica(&self) -> bool {
        let Some(Active { context, replicas, .. }) = self.placing.active.as_deref() else { return false };
        let can_move =
            |one: &&Replica| context.groups.get(&one.group).is_some_and(|group| group.fixed.is_none());
        replicas.values().filter(can_move).any(|replica| !replica.is_replaced(context))
    }

    fn review_replica(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        if let Some(active) = self.placing.active.as_deref_mut()
            && let Some(replica) = active.replicas.get_mut(name)
        {
            let own = active.own_groups.get(name).copied().unwrap_or(replica.group);
            replica.join(own, &active.context, now);
        }
        self.reserve(name, now);
        let (Some(active), Some(replica)) = (self.placing.active.as_deref(), self.replica(name)) else {
            return;
        };
        let is_replaced = self.own_done_release(name).is_some_and(|release| release.replicas().is_none());
        let group = active.context.groups.get(&replica.group).filter(|group| !is_replaced || !group.is_done);
        let situation = group.map(|group| self.situation(name, replica, group));
        let is_moved =
            group.and_then(|group| group.fixed.as_ref()).is_some_and(|all| !all.contains(&self.me));
        let Some(Active { context, replicas, .. }) = self.placing.active.as_deref_mut() else { return };
        let Some(replica) = replicas.get_mut(name) else { return };
        match situation {
            Some(situation) => {
                replica.situation = situation;
                if is_moved && !situation.is_added {
                    replica.phase = Phase::Ending;
                }
                // Nobody will renew the lease of a retired machine, so it does not use up what is left of it (S23).
                if situation.is_exclusive && !self.enrolled {
                    replica.phase = Phase::Ending;
                }
                replica.review(context, now);
            }
            None if replica.phase == Phase::Ending => {}
            // Its first release was stopped, so nobody renews its lease. It keeps its room until it has ended.
            None if replica.situation.is_exclusive && !is_replaced => replica.phase = Phase::Ending,
            // The component has no replicas any more, and is treated like any other.
            None => {
                replicas.remove(name);
                return self.resume_replica(name, now, out);
            }
        }
        let known = (replica.seat(), replica.lease_ends(context).map(|(_, kill_at)| kill_at));
        let told = std::mem::replace(&mut replica.told, known);
        if let Some(number) = known.0.filter(|_| known.0 != told.0) {
            let what = format!("this machine has its replica {}", number + 1);
            out.report(Event::Service { component: name.clone(), step: ServiceStep::Placement, what });
        }
        if let Some(until) = known.1.filter(|_| known.1 != told.1) {
            out.run_until(name, until);
        }
        if replica.may_run(context, now) {
            self.resume_replica(name, now, out);
        } else if replica.phase == Phase::Ending {
            self.end_replica(name, now, out);
        }
    }

    pub(super) fn is_replica_ending(&self, name: &ComponentName) -> bool {
        self.replica(name).is_some_and(|replica| replica.phase == Phase::Ending)
    }

    fn resume_replica(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        if self.components.get(name).is_some_and(|one| one.replica_step == ReplicaStep::Resume) {
            self.set_step(name, ReplicaStep::None);
            self.resume(name, now, out);
        }
    }

    /// A trial ends first, since jurors wait for its vote. An exclusive process is killed on time all the same.
    fn end_replica(&mut self, name: &ComponentName, now: Time, out: &mut impl Outbox) {
        let step = self.components.get(name).map(|component| component.replica_step).unwrap_or_default();
        match step {
            ReplicaStep::Stop(again_at) if now < again_at => return,
            ReplicaStep::Stop(_) => {}
            _ if self.rollouts.trials_of(name).next().is_some() => return,
            _ if !self.is_installed(name) => return self.forget_replica(name),
            _ => {}
        }
        // The record changes once it has stopped, so that a crash before that has it stopped again.
        if let Some(component) = self.components.get_mut(name) {
            component.installed = Installed::default();
            component.running_tree = None;
            component.report = None;
            component.restart_at = None;
        }
        let releases = self.rollouts.iter_mut().filter(|rollout| rollout.manifest.component == *name);
        releases.for_each(|rollout| Install::forget_trial(&mut rollout.install));
        self.set_step(name, ReplicaStep::Stop(now + SWITCH_TIMEOUT));
        out.end_replica(name);
    }

    pub(super) fn forget_replica(&mut self, name: &ComponentName) {
        self.placing.active.iter_mut().for_each(|active| drop(active.replicas.remove(name)));
        self.set_step(name, ReplicaStep::None);
    }

    /// Returns whether the driver's answer was to [`Outbox::end_replica`].
    pub(super) fn handle_replica_ended(
        &mut self,
        now: Time,
        name: &ComponentName,
        is_ok: bool,
        out: &mut impl Outbox,
    ) -> bool {
        if !self.components.get(name).is_some_and(|one| matches!(one.replica_step, ReplicaStep::Stop(_))) {
            return false;
        }
        if is_ok {
            self.forget_replica(name);
            self.persist_installed(name, out);
            let what = "its replica here has ended".to_owned();
            out.report(Event::Service { component: name.clone(), step: ServiceStep::Placement, what });
        } else {
            self.set_step(name, ReplicaStep::Stop(now + REVERT_RETRY));
        }
        true
    }

    pub(super) fn handle_usage(&mut self, now: Time, name: &ComponentName, usage: Usage) {
        self.replica_mut(name).into_iter().for_each(|replica| replica.usage = Some((now, usage)));
    }

    pub(super) fn handle_vacate(&mut self, now: Time, name: &ComponentName) {
        let is_movable = self.own_group(name).is_some_and(|group| group.fixed.is_none());
        self.replica_mut(name).into_iter().filter(|_| is_movable).for_each(|replica| replica.vacate(now));
    }

    /// Drains this machine for a release that reboots it. Returns until when that may take, or `None` once it is over.
    pub(super) fn drain_for_reboot(&mut self, now: Time) -> Option<Time> {
        let Active { context, replicas, reboot_since, .. } = self.placing.active.as_deref_mut()?;
        if reboot_since.is_none() {
            self.schedule.mark_changed();
        }
        let until = *reboot_since.get_or_insert(now) + REBOOT_DRAIN_MAX;
        let can_move =
            |one: &Replica| context.groups.get(&one.group).is_some_and(|group| group.fixed.is_none());
        (now < until && replicas.values().any(can_move)).then_some(until)
    }

    fn review_reboot(&mut self) {
        if self.placing.active.as_ref().is_some_and(|active| active.reboot_since.is_some()) {
            let is_near = |one: &Rollout| {
                matches!(
                    one.install.stage,
                    Stage::Staged | Stage::Freshening | Stage::Announcing | Stage::Activating
                ) && one.manifest.reboots()
                    && !one.is_stopped()
                    && !one.derived.paused
                    && self.is_open_for_me(one)
            };
            if !self.rollouts.iter().any(is_near) {
                self.placing.active.iter_mut().for_each(|active| active.reboot_since = None);
            }
        }
    }
}
