//! Carries a move out: stops all, transfers each one's state, and hands all over. Until the hand-over, it can go back.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request::{self, Obey};
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_api::reports::{ComponentReport, MachineReport};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::state::Claim;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::copies::holders_for;
use groundswell_state::restore_points::{Current, current_copy};
use groundswell_terminal::progress::spinner;
use groundswell_units::formatting::literal;

use super::party::Bound;
use super::{Cargo, POLL_INTERVAL, Relocation, Request, SILENCE_TIMEOUT, names, poll};
use crate::copies::{FoundCopy, Survey};
use crate::incomplete;
use crate::members::Machine;
use crate::orders;
use crate::replicas::directive::DirectiveRequest;
use crate::replicas::homes::definition_of_group;
use crate::risks::Risk;

const HOLDERS_ASKED: usize = 16;
/// A problem that its machine shows for so long is not that of an earlier copy.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(30);
/// A standby that is ready lacks only the latest changes.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(120);
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

impl Relocation<'_> {
    /// Returns for each of the party when the state that was transferred had been saved.
    pub(super) fn carry_out(&self, cargos: &[Cargo]) -> Result<Vec<Option<u64>>, Problem> {
        let followers = self.followers();
        let mut stopped = Vec::new();
        if cargos.iter().any(|cargo| matches!(cargo, Cargo::Live)) {
            self.wait_for_trials()?;
            self.check_known_gaps(cargos)?;
            self.unpack_ahead(cargos)?;
            // One that has no version there yet cannot be stopped, and writes nothing.
            let report = self.report_of_source()?;
            let runs = |one: &&Bound<'_>| one.has_process() && report.component(one.name()).is_some();
            stopped.extend(self.party.iter().chain(&followers).filter(runs));
        }
        self.stop_and_move(&stopped, cargos).map_err(|mut error| {
            error.todo += &self.recover(&stopped, cargos);
            error
        })
    }

    /// Spares the service a stop if its last copy was incomplete. A new snapshot decides, since the cause may have gone.
    fn check_known_gaps(&self, cargos: &[Cargo]) -> Result<(), Problem> {
        let daemon = self.request.agent.daemon;
        for (one, _) in self.party.iter().zip(cargos).filter(|(_, cargo)| matches!(cargo, Cargo::Live)) {
            if !self.request.context.accepts(Risk::LostData)
                && incomplete::latest_gap(daemon, self.from.node, one.name()).is_some()
            {
                self.save(one.name())?;
            }
        }
        Ok(())
    }

    /// Fails if data would stay behind on the old machine, since its snapshot of that time lacks it.
    fn refuse_incomplete(&self, component: &ComponentName, unix_ms: u64) -> Result<(), Problem> {
        let Request { context, agent, what, .. } = self.request;
        if context.accepts(Risk::LostData) {
            return Ok(());
        }
        let from = &self.from;
        let ask = || agent.daemon.ask(from.node, &request::Snapshots { component: component.clone() });
        let answer = poll(SILENCE_TIMEOUT, || ask().ok()).map_or_else(ask, Ok);
        let all = answer.map_err(|error| orders::call_error_with_name(what, &error, &from.to_string()))?;
        if !all.iter().any(|snapshot| snapshot.unix_ms == unix_ms && snapshot.left_out.is_some()) {
            return Ok(());
        }

        let gap = incomplete::latest_gap(agent.daemon, from.node, component);
        let lacks = gap.map_or_else(|| incomplete::UNNAMED.to_owned(), |(lacks, _)| literal(&lacks));
        let why = format!("the snapshot of {component} on {from} is incomplete: it lacks {lacks}");
        let todo = format!("fix that, or leave that part behind with {}", Risk::LostData);
        Err(self.request.refusal(&why, &todo))
    }

    /// Has a standby do most of its restore while the service still runs.
    fn unpack_ahead(&self, cargos: &[Cargo]) -> Result<(), Problem> {
        if !self.is_to_standby() {
            return Ok(());
        }
        let to = &self.request.to;
        for (one, _) in self.party.iter().zip(cargos).filter(|(_, cargo)| matches!(cargo, Cargo::Live)) {
            let label = format!("unpacking the state of {} on {to}", one.name());
            match self.order::<()>(to, Order::UnpackStandbyCopy { component: one.name().clone() }, &label) {
                // An agent of 0.5.0 cannot read the order, and unpacks all after the stop.
                Err(error) if error.kind == ProblemKind::Refused => return Ok(()),
                unpacked => unpacked?,
            }
        }
        Ok(())
    }

    /// Returns the processes with replicas that share the party's state. The fleet places them beside it again, but what
    /// they wrote after the last snapshot would stay behind.
    fn followers(&self) -> Vec<Bound<'_>> {
        let Request { agent, fleet, .. } = self.request;
        let mut followers = Vec::new();
        for group in &agent.node.placement.groups {
            let is_on_source = group.replicas.iter().any(|replica| replica.node == self.from.node);
            if group.fixed.is_some() || !is_on_source {
                continue;
            }
            let Some(definition) = definition_of_group(group, *agent, fleet) else { continue };
            if self.party.iter().any(|one| definition.state_owner() == Some(one.name())) {
                followers.push(Bound { group, definition: Some(definition) });
            }
        }
        followers
    }

    fn stop_and_move(&self, to_stop: &[&Bound<'_>], cargos: &[Cargo]) -> Result<Vec<Option<u64>>, Problem> {
        if !to_stop.is_empty() {
            self.request.stopped_at.set(Some(Instant::now()));
        }
        for one in to_stop.iter().rev() {
            self.act_on_source(one.name(), Action::Stop, &format!("stopping {}", one.name()))?;
        }
        let mut snapshots_ms = BTreeMap::new();
        for (one, cargo) in self.party.iter().zip(cargos) {
            if matches!(cargo, Cargo::Live) {
                snapshots_ms.insert(one.name(), self.save(one.name())?);
            }
        }
        let mut times = Vec::new();
        for (one, cargo) in self.party.iter().zip(cargos) {
            times.push(match cargo {
                Cargo::Stateless | Cargo::AtTarget => None,
                Cargo::Live if self.is_to_standby() => {
                    Some(self.update_standby(one.name(), snapshots_ms[one.name()])?)
                }
                Cargo::Live => Some(self.transfer(&self.await_copy(one.name(), snapshots_ms[one.name()])?)?),
                Cargo::Copy(found) => Some(self.transfer(found)?),
            });
        }
        for one in &self.party {
            self.hand_over(one)?;
        }
        Ok(times)
    }

    /// Returns the time of a new snapshot that may be moved.
    fn save(&self, component: &ComponentName) -> Result<u64, Problem> {
        let label = format!("saving the state of {component}");
        let Some(snapshot_ms) = self.act_on_source(component, Action::Snapshot, &label)?.snapshot_unix_ms
        else {
            let why = format!("{} does not say which snapshot of {component} it has made", self.from);
            return Err(self.request.refusal(&why, "check `swell snapshot list` there, and try again"));
        };

        self.refuse_incomplete(component, snapshot_ms)?;
        Ok(snapshot_ms)
    }

    pub(super) fn is_to_standby(&self) -> bool {
        self.request
            .group
            .failover
            .as_ref()
            .is_some_and(|record| record.ready.contains(&self.request.to.node))
    }

    /// Waits until the standby has fetched this snapshot, as it does each one, and has it restored there.
    fn update_standby(&self, component: &ComponentName, unix_ms: u64) -> Result<u64, Problem> {
        let Request { context, agent, to, .. } = self.request;
        let sending = spinner(&format!("sending the last changes of {component} to {to}"), context.screen);
        let has_arrived = poll(STANDBY_TIMEOUT, || {
            let all = agent.daemon.ask(to.node, &request::Snapshots { component: component.clone() }).ok()?;
            all.into_iter().find(|snapshot| snapshot.is_standby_copy && snapshot.unix_ms == unix_ms)
        });
        drop(sending);
        let order = Order::UseStandbyCopy { component: component.clone(), unix_ms };
        let label = format!("restoring the state of {component} on {to}");
        if has_arrived.is_none() || !self.order::<bool>(to, order, &label)? {
            let why = format!("the last snapshot of {component} has not reached {to}");
            return Err(self.request.refusal(&why, "see why in `swell status`"));
        }
        Ok(unix_ms)
    }

    fn await_copy(&self, component: &ComponentName, snapshot_ms: u64) -> Result<FoundCopy, Problem> {
        let _spinner = spinner(&format!("copying the state of {component}"), self.request.context.screen);
        let mut last_without_problem = Instant::now();
        loop {
            match self.look_for_copy(component, snapshot_ms) {
                Ok(Some(found)) => return Ok(found),
                Ok(None) => last_without_problem = Instant::now(),
                Err(why) if last_without_problem.elapsed() >= PROBLEM_TIMEOUT => {
                    let why = format!("the state of {component} was not copied: {why}");
                    return Err(self.request.refusal(&why, "fix that"));
                }
                Err(_) => {}
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the copy of exactly this snapshot, since a later time may be that of a clock that was ahead. Returns
    /// `None` while it is being sent, and otherwise what is in the way.
    fn look_for_copy(
        &self,
        component: &ComponentName,
        snapshot_ms: u64,
    ) -> Result<Option<FoundCopy>, String> {
        let from = &self.from;
        let views = self.request.agent.daemon.ask(from.node, &request::State);
        let views = views.map_err(|error| error.text_with_name(&from.to_string()))?;
        let Some(view) = views.into_iter().find(|view| view.component == *component) else {
            return Err(format!("{from} has not begun to copy it"));
        };

        // A scheduled snapshot may have followed, so the view need not show this one.
        if !view.holders.is_empty() {
            let mut copies = self.copies_of(component, from.node).into_iter();
            if let Some(found) = copies.find(|found| found.copy.head.unix_ms == snapshot_ms) {
                return Ok(Some(found));
            }
            if view.unix_ms == Some(snapshot_ms) {
                return Err("the members that keep its copy do not answer".to_owned());
            }
        }
        match view.problem {
            Some(why) if view.is_failing => Err(why),
            _ => Ok(None),
        }
    }

    /// Asks the members that keep a machine's copies for those of the component.
    fn copies_of(&self, component: &ComponentName, owner: NodeId) -> Vec<FoundCopy> {
        let Request { agent, fleet, .. } = self.request;
        let holders = fleet.census().into_iter().flat_map(|census| holders_for(owner, census));
        let mut copies = Survey::of(agent.daemon, &holders.take(HOLDERS_ASKED).collect::<Vec<_>>()).copies;
        copies.retain(|found| found.copy.head.owner == owner && found.copy.head.component == *component);
        copies
    }

    /// Until a machine that has taken over sends its first copy, the current one is that of the owner before it.
    pub(super) fn current_copy(
        &self,
        component: &ComponentName,
        claims: &[Claim],
    ) -> Option<Current<FoundCopy>> {
        let mut owners = vec![self.from.node];
        owners.extend(self.former_owner());
        let copies = Vec::from_iter(owners.into_iter().flat_map(|owner| self.copies_of(component, owner)));
        let Current { point, is_undone } = current_copy(&copies, claims)?;
        Some(Current { point: point.clone(), is_undone })
    }

    /// Returns the machine from which the old one has taken over in a failover.
    pub(super) fn former_owner(&self) -> Option<NodeId> {
        let record = self.request.group.failover.as_ref()?;
        if record.owner.node != self.from.node {
            return None;
        }
        record.takeover.map(|takeover| takeover.from)
    }

    /// Has the new machine fetch the copy, and returns the time of its snapshot.
    fn transfer(&self, found: &FoundCopy) -> Result<u64, Problem> {
        let Request { to, recovery, .. } = self.request;
        let head = &found.copy.head;
        let label = format!("transferring the state of {}", head.component);
        self.order::<u64>(to, recovery.order(found, &to.node)?, &label)?;
        Ok(head.unix_ms)
    }

    /// Gives the replica to the new machine.
    fn hand_over(&self, one: &Bound<'_>) -> Result<(), Problem> {
        let Request { args, context, agent, to, what, .. } = self.request;
        let machines =
            one.holders().iter().map(|&node| if node == self.from.node { to.node } else { node }).collect();
        let group = one.group;
        let demand = Demand::Move {
            group: group.id,
            component: group.component.clone(),
            order: group.order,
            machines,
        };
        let request = DirectiveRequest { demand, is_lifted: false, reason: "" };
        request.submit(agent.daemon, &args.own, what, context)?;
        Ok(())
    }

    /// Starts what was `stopped` again after a failure, if that is safe. Returns the words that end the error's hint.
    fn recover(&self, stopped: &[&Bound<'_>], cargos: &[Cargo]) -> String {
        let from = &self.from;
        // On the old machine, the others would write to files that are no longer the current ones.
        let has_data_left =
            self.is_partly_done || cargos.iter().any(|cargo| matches!(cargo, Cargo::AtTarget));
        if has_data_left || !self.is_still_on_source() {
            return "; the move is unfinished: repeat this command".to_owned();
        }
        if stopped.is_empty() {
            return String::new();
        }

        let label = format!("starting it on {from} again");
        let mut has_started = true;
        for one in stopped {
            has_started &= self.act_on_source(one.name(), Action::Start, &label).is_ok();
        }
        let _spinner = spinner(&label, self.request.context.screen);
        let are_ready = || {
            let (report, _) = self.request.agent.daemon.ask(from.node, &request::Report).ok()?;
            let is_ready =
                |one: &&Bound<'_>| report.component(one.name()).is_some_and(ComponentReport::is_ready);
            stopped.iter().all(is_ready).then_some(())
        };
        let all = names(stopped.iter().map(|one| one.group));
        if has_started && poll(RESTART_TIMEOUT, are_ready).is_some() {
            return format!("; {from} runs {all} again");
        }
        format!("; {all} may be down on {from}: see `swell status`, and use `swell component start`")
    }

    /// Whether it is certain that nothing has been handed over.
    fn is_still_on_source(&self) -> bool {
        let Ok(status) = self.request.agent.daemon.status() else { return false };
        let groups = &status.node.placement.groups;
        self.party
            .iter()
            .all(|one| groups.iter().any(|group| group.id == one.group.id && group.fixed == one.group.fixed))
    }

    pub(super) fn report_of_source(&self) -> Result<MachineReport, Problem> {
        let Request { agent, what, .. } = self.request;
        let name = self.from.to_string();
        let ask = || agent.daemon.ask(self.from.node, &request::Report);
        // Its time limit is shorter than a restart may take.
        let answer = poll(SILENCE_TIMEOUT, || ask().ok()).map_or_else(ask, Ok);
        let (report, _) = answer.map_err(|error| orders::call_error_with_name(what, &error, &name))?;
        Ok(report)
    }

    fn act_on_source(
        &self,
        component: &ComponentName,
        action: Action,
        label: &str,
    ) -> Result<ActionOutcome, Problem> {
        self.order(&self.from, Order::Act { component: component.clone(), action }, label)
    }

    /// Signs an order for the machine, and shows `label` until its answer has come.
    fn order<A>(&self, machine: &Machine, order: Order, label: &str) -> Result<A, Problem>
    where
        Obey<A>: groundswell_api::calls::Request<Answer = A>,
    {
        let Request { context, agent, what, .. } = self.request;
        let keys = context.keys(RoleName::Operator)?;
        let command = orders::Command::of_operators(agent.daemon, machine, order, "", what, &keys)?;
        command.give(agent.daemon, label, &*context.observer)
    }
}
