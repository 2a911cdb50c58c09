//! Finds all that would make a move fail or lose data, before anything is stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use groundswell_api::calls::request;
use groundswell_api::components::ComponentState;
use groundswell_explain::health::{environment_of, member};
use groundswell_explain::replicas::describe_obstacle_on;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::fit::{Choice, Offer};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::Current;
use groundswell_terminal::progress::spinner;

use super::party::{Bound, Whereabouts, whereabouts};
use super::{Cargo, POLL_INTERVAL, Relocation, Request, SILENCE_TIMEOUT, directive_for, poll};
use crate::catalog::model::present_releases;
use crate::catalog::{definition_of, rollouts_of};
use crate::copies::undone;
use crate::datasets::Datasets;
use crate::incomplete;
use crate::members::may_answer;
use crate::replicas::homes::{all_holders, volume_owners};
use crate::replicas::offers_of;
use crate::risks::Risk;

/// For so long the new machine may still be ending a replica that has just left it.
const ENDING_TIMEOUT: Duration = Duration::from_secs(120);

impl Request<'_> {
    /// Fails if placement names the new machine, although the data is on another and no move is bringing it.
    pub(super) fn check_data_has_arrived(&self) -> Result<(), Problem> {
        if directive_for(self.group, self.agent.node).is_some() {
            return Ok(());
        }
        let datasets = self.ask_for_datasets(self.group, self.to.node)?;
        match self.find_data(&datasets, self.group, self.to.node) {
            Whereabouts::Elsewhere(owner) => Err(self.not_the_owner(self.group, self.to.node, owner)),
            Whereabouts::Source | Whereabouts::Target => Ok(()),
        }
    }

    fn ask_for_datasets(&self, group: &GroupStatus, from: NodeId) -> Result<Datasets, Problem> {
        Datasets::ask(
            self.agent,
            &group.component,
            &group.audience.rings,
            &BTreeSet::from([from, self.to.node]),
        )
    }

    fn find_data(&self, datasets: &Datasets, group: &GroupStatus, from: NodeId) -> Whereabouts {
        let status = self.agent.node;
        let owners = datasets.owners(status, &group.audience);
        let mut idle = &(&owners.within | &owners.outside) | &owners.retired;
        for (holder, _) in all_holders(status, &group.component) {
            idle.remove(&holder);
        }
        whereabouts(datasets, &idle, from, self.to.node)
    }

    fn not_the_owner(&self, group: &GroupStatus, placed: NodeId, owner: NodeId) -> Problem {
        let component = &group.component;
        let wording = self.context.wording(self.agent.node);
        let why = format!(
            "the data of {component} is on {}, not on {}",
            wording.machine(&owner),
            wording.machine(&placed)
        );
        let todo = if member(self.agent.node, &owner).is_some() {
            let owner = wording.names.argument(&owner);
            format!("run `swell component move {component} --to {owner}` first, which transfers no data")
        } else {
            format!(
                "that machine has left the fleet: run `swell snapshot restore {component} --at now` first"
            )
        };
        self.refusal(&why, &todo)
    }
}

impl Relocation<'_> {
    /// Returns where the state of each of the party comes from.
    pub(super) fn check(&self) -> Result<Vec<Cargo>, Problem> {
        let _spinner = spinner("asking the machines", self.request.context.screen);
        for one in &self.party {
            self.check_release(one)?;
        }
        self.check_room()?;

        let is_source_on = self.party.iter().any(Bound::has_state) && self.does_source_answer();
        let cargos = self.party.iter().map(|one| self.find_cargo(one, is_source_on));
        let cargos = cargos.collect::<Result<Vec<_>, _>>()?;
        if cargos.iter().any(|cargo| matches!(cargo, Cargo::Live)) {
            self.refuse_unbound_sharers()?;
        }
        Ok(cargos)
    }

    /// Waits while the old machine tries the release, as it does after an earlier move. A stop would fail that trial, and
    /// the machine would then refuse the release.
    pub(super) fn wait_for_trials(&self) -> Result<(), Problem> {
        let _spinner =
            spinner(&format!("waiting for the trial on {}", self.from), self.request.context.screen);
        loop {
            let report = self.report_of_source()?;
            let is_on_trial =
                |one: &Bound<'_>| report.component(one.name()).is_some_and(|own| own.is_on_trial);
            if !self.party.iter().any(is_on_trial) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Fails during a rollout, and unless the release is for the new machine.
    fn check_release(&self, one: &Bound<'_>) -> Result<(), Problem> {
        let request = self.request;
        if let Some(rollout) =
            rollouts_of(request.agent.node, one.name()).find(|rollout| rollout.ending.is_none())
        {
            let why = format!("{} {} is being rolled out", one.name(), rollout.version);
            let todo =
                format!("wait for that, or stop it with `swell rollout abort {}`", rollout.rollout.0.short());
            return Err(request.refusal(&why, &todo));
        }
        if !request.is_for_target(one.group) {
            let why = format!("the release of {} is not for {}", one.name(), request.to);
            return Err(request.refusal(&why, "name another machine"));
        }
        self.refuse_later_release_on_target(one)
    }

    /// A machine keeps what it got in its former environment, until a later release is for it.
    fn refuse_later_release_on_target(&self, one: &Bound<'_>) -> Result<(), Problem> {
        let Request { agent, to, .. } = self.request;
        if rollouts_of(agent.node, one.name()).all(|rollout| rollout.order <= one.group.order) {
            return Ok(());
        }
        let datasets =
            Datasets::ask(*agent, one.name(), &one.group.audience.rings, &BTreeSet::from([to.node]))?;
        if !datasets.has_other_environment(&to.node, environment_of(agent.node, &to.node)) {
            return Ok(());
        }
        let why =
            format!("{to} has had {} in another environment, and may keep that later release", one.name());
        Err(self.request.refusal(&why, "deploy it again first, with --force if it has not changed"))
    }

    /// Fails unless all of the party fit on the new machine together.
    fn check_room(&self) -> Result<(), Problem> {
        let Request { fleet, to, .. } = self.request;
        let Some(census) = fleet.census() else { return Ok(()) };
        let mut offers = self.settled_offers();
        for one in &self.party {
            let mut rules = one.group.rules.clone();
            rules.beside.retain(|needed| self.party.iter().all(|other| other.name() != needed));
            let choice = Choice {
                group: one.group.id,
                component: one.name(),
                replicas: &rules,
                census,
                doubted: &BTreeSet::new(),
            };
            // A single candidate has at most one obstacle.
            let (_, obstacles) = choice.choose(1, &[], &[to.node], &mut offers);
            if let Some((obstacle, _)) = obstacles.first() {
                let why = describe_obstacle_on(&to.to_string(), *obstacle, &rules);
                return Err(self
                    .request
                    .refusal(&format!("for {}, {why}", one.name()), "name another machine"));
            }
        }
        Ok(())
    }

    /// Returns what the new machine offers, once it has ended the replicas that an earlier move took from it.
    fn settled_offers(&self) -> BTreeMap<NodeId, Offer> {
        let Request { agent, to, .. } = self.request;
        let ask = || {
            let attempt = || Some(offers_of(agent.daemon, &[to.node])).filter(|offers| !offers.is_empty());
            poll(self.patience_with(to.node), attempt).unwrap_or_default()
        };
        let is_ending = |offer: &Offer| {
            self.party.iter().any(|one| offer.runs.contains(one.name()) && !one.holders().contains(&to.node))
        };
        poll(ENDING_TIMEOUT, || Some(ask()).filter(|offers| !offers.values().any(is_ending)))
            .unwrap_or_else(ask)
    }

    /// One failed call is no reason to take an older copy.
    fn does_source_answer(&self) -> bool {
        let daemon = self.request.agent.daemon;
        let from = self.from.node;
        poll(self.patience_with(from), || daemon.ask(from, &request::State).ok()).is_some()
    }

    /// Returns for how long calls are repeated. A machine that has long been silent gets one.
    fn patience_with(&self, node: NodeId) -> Duration {
        let status = self.request.agent.node;
        let is_heard = member(status, &node).is_some_and(|member| may_answer(member, status));
        if is_heard { SILENCE_TIMEOUT } else { Duration::ZERO }
    }

    fn find_cargo(&self, one: &Bound<'_>, is_source_on: bool) -> Result<Cargo, Problem> {
        let Self { request, from, .. } = self;
        if !one.has_state() {
            return Ok(Cargo::Stateless);
        }
        let datasets = request.ask_for_datasets(one.group, from.node)?;
        match request.find_data(&datasets, one.group, from.node) {
            Whereabouts::Source => {}
            Whereabouts::Target => return Ok(Cargo::AtTarget),
            Whereabouts::Elsewhere(owner) => return Err(request.not_the_owner(one.group, from.node, owner)),
        }

        let is_live = is_source_on && !self.has_failed_to_take_over(one)?;
        if is_live && self.is_to_standby() {
            return Ok(Cargo::Live);
        }
        // A rehearsal must never lose writes, even with --yes.
        if request.args.to.is_none() {
            return Err(
                request.refusal(&format!("{from} does not run it"), "wait for its standby to take over")
            );
        }
        let current = self.current_copy(one.name(), datasets.claims());
        if let Some(Current { point: found, .. }) = &current {
            // This finds a missing or wrong recovery key before anything is stopped.
            request.recovery.secret(&found.copy.head)?;
        }
        if is_live && !one.is_copied() {
            let why = format!("the state of {} is not copied to other machines", one.name());
            return Err(request.refusal(&why, "remove copies = 0 from [state], and deploy that"));
        }
        if is_live {
            return Ok(Cargo::Live);
        }
        let Some(Current { point: found, is_undone }) = current else {
            let why = format!(
                "{from} cannot send its state, and no member that answers has a copy of {}",
                one.name()
            );
            let todo = "bring it back, or see `swell fleet replace --backup`";
            return Err(Problem::not_found(&request.what, why, todo));
        };
        if is_undone && !request.context.accepts(Risk::LostData) {
            let time = request.context.wording(request.agent.node).time(found.copy.head.unix_ms / 1000);
            let todo = format!("bring {from} back, or take that copy anyway with {}", Risk::LostData);
            return Err(request.refusal(&undone(one.name(), &time), &todo));
        }
        incomplete::check_copy(&request.what, &found.copy.head, request.context)?;
        Ok(Cargo::Copy(Box::new(found)))
    }

    /// Whether the old machine was elected, but has no version with which it could make a snapshot.
    fn has_failed_to_take_over(&self, one: &Bound<'_>) -> Result<bool, Problem> {
        if self.former_owner().is_none() {
            return Ok(false);
        }
        Ok(self.report_of_source()?.component(one.name()).is_none())
    }

    /// Fails if a container that cannot move would go on writing to a volume that has.
    fn refuse_unbound_sharers(&self) -> Result<(), Problem> {
        let Self { request, from, party, .. } = self;
        let mut definitions = party.iter().filter_map(|one| one.definition.as_ref());
        if definitions.all(|definition| definition.container().is_none()) {
            return Ok(());
        }
        let is_moving = |name| party.iter().any(|one| one.name() == name);
        let report = self.report_of_source()?;
        for running in &report.components {
            let name = &running.component;
            if is_moving(name) || running.state == ComponentState::Stopped {
                continue;
            }
            let releases = present_releases(name, &Select::default(), request.agent)?;
            let release = releases.iter().find(|release| release.rollout == running.rollout);
            let Some(definition) = release.and_then(|release| definition_of(&release.manifest)) else {
                continue;
            };
            let owners = volume_owners(&definition);
            if let Some(owner) = party.iter().find(|one| owners.contains(&one.name())) {
                let why = format!("{name} mounts a volume of {}, and is not bound to {from}", owner.name());
                let machine = request.context.wording(request.agent.node).names.argument(&from.node);
                let todo = format!("run `swell component stop {name} --machine {machine}` first");
                return Err(request.refusal(&why, &todo));
            }
        }
        Ok(())
    }
}
