//! Finds the machines on which a release with state must run, so that it starts on its data.
//!
//! Earlier releases do not tell: a removal ends their placement, and a move lasts only as long as its signature counts.

use std::collections::BTreeSet;

use groundswell_application::homes::location::{Doubt, Evidence};
use groundswell_explain::Wording;
use groundswell_explain::health::environment_of;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::homes::{all_holders, check_state_is_within, holders, is_drained};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, is_removal};
use crate::datasets::{Datasets, Traces};

/// A release with state that is to be placed.
#[derive(Clone, Copy)]
pub(crate) struct Search<'a> {
    pub agent: Agent<'a>,
    pub component: &'a ComponentName,
    pub audience: &'a Select,
    /// Its number of replicas, or `None` if it has a home instead.
    pub replicas: Option<usize>,
}

impl Search<'_> {
    /// Returns the machines that have the data, or are bound to get it. There are none before the first release, and
    /// none while the component runs without being bound.
    pub(crate) fn run(&self, warnings: &mut Vec<String>) -> Result<BTreeSet<NodeId>, Problem> {
        let Self { agent, component, audience, .. } = *self;
        let placed = holders(agent.node, component, audience);
        let in_force = Predecessors::at(agent, component, audience, &agent.daemon.bundle()?).in_force;
        if placed.is_empty() && in_force.iter().any(|release| runs_unbound(&release.manifest)) {
            check_state_is_within(agent.node, component, audience)?;
            return Ok(placed);
        }

        let evidence = self.gather(placed, !in_force.is_empty())?;
        let machines = evidence.machines().map_err(|doubt| self.refusal(&doubt, evidence.wanted))?;
        if machines.is_empty() {
            check_state_is_within(agent.node, component, audience)?;
        }
        self.refuse_drained(machines.difference(&evidence.placed))?;
        warnings.extend(self.warnings(&evidence, &machines));
        Ok(machines)
    }

    fn gather(&self, placed: BTreeSet<NodeId>, was_released: bool) -> Result<Evidence, Problem> {
        let Self { agent, component, audience, replicas } = *self;
        let status = agent.node;
        let datasets = Datasets::ask(agent, component, &audience.rings, &placed)?;
        let mut owners = datasets.owners(status, audience);
        // While it is placed, a machine that merely has old data gets no replica.
        if placed.is_empty() {
            for node in &owners.within {
                self.refuse_other_environment(node, &datasets)?;
            }
        }
        let bound: BTreeSet<NodeId> = all_holders(status, component).iter().map(|(node, _)| *node).collect();
        owners.outside.retain(|node| !bound.contains(node));

        if !placed.is_empty() || datasets.has_claims_for(status, audience) {
            // The data of a retired owner may have been restored already, which no claim shows before its first start.
            if placed.is_empty() && owners.within.is_empty() && !owners.retired.is_empty() {
                owners.within = Traces::in_audience(agent, component, audience).found;
            }
        } else if replicas.is_some() {
            check_state_is_within(status, component, audience)?;
            owners.within = self.machines_with_files(was_released)?;
        }
        Ok(Evidence { wanted: replicas.unwrap_or(placed.len().max(1)), placed, owners })
    }

    /// A machine keeps its data when it gets another environment, but that data is not the new environment's.
    fn refuse_other_environment(&self, node: &NodeId, datasets: &Datasets) -> Result<(), Problem> {
        let status = self.agent.node;
        if !datasets.owns_only_in_other_environments(node, environment_of(status, node)) {
            return Ok(());
        }
        let component = self.component;
        let wording = Wording::of(status);
        let why = format!("{} has kept it from its former environment", wording.machine(node));
        let todo = format!(
            "deploy to a label that this machine lacks; or empty its state directory if you do not want that data, run \
             `swell component start {component} --as-is --machine {}`, and repeat this",
            node.short()
        );
        Err(Problem::refused(format!("{component} would start on another environment's data"), why, todo))
    }

    /// Finds state that was imported, or that no service has started on since claims exist.
    fn machines_with_files(&self, was_released: bool) -> Result<BTreeSet<NodeId>, Problem> {
        let Self { agent, component, audience, .. } = *self;
        let Traces { found, silent } = Traces::in_audience(agent, component, audience);
        if !was_released || silent.is_empty() {
            return Ok(found);
        }
        let silent = Wording::of(agent.node).machines(&Vec::from_iter(silent));
        let why = format!("it may be on {silent}, which did not answer");
        let todo = "start those machines, or choose the right one with an option like --label";
        Err(Problem::refused(self.cannot_tell(), why, todo))
    }

    fn cannot_tell(&self) -> String {
        format!("cannot tell which machine has the current data of {}", self.component)
    }

    fn refusal(&self, doubt: &Doubt, wanted: usize) -> Problem {
        let wording = Wording::of(self.agent.node);
        match doubt {
            Doubt::Several(machines) => {
                let why = format!(
                    "each of {} has some, and it is to run on {}",
                    wording.machines(machines),
                    count(wanted as u64, "machine")
                );
                let todo = "deploy it to a label that only the right machines have";
                Problem::refused(self.cannot_tell(), why, todo)
            }
            Doubt::Outside(owner) => {
                let machine = wording.machine(owner);
                let why = format!(
                    "{machine} is not in {}",
                    audiences::describe(&audiences::as_named(self.agent.node, self.audience))
                );
                unfit_owner(self.component, &machine, &why, &format!("give {machine} those labels"))
            }
        }
    }

    fn refuse_drained<'a>(&self, mut returning: impl Iterator<Item = &'a NodeId>) -> Result<(), Problem> {
        let status = self.agent.node;
        let Some(node) = returning.find(|node| is_drained(status, **node)) else { return Ok(()) };
        let machine = Wording::of(status).machine(node);
        let remedy = format!("run `swell fleet drain {} --lift`", node.short());
        Err(unfit_owner(self.component, &machine, &format!("{machine} is drained"), &remedy))
    }

    fn warnings(&self, evidence: &Evidence, machines: &BTreeSet<NodeId>) -> Vec<String> {
        let component = self.component;
        let wording = Wording::of(self.agent.node);
        let mut warnings = Vec::new();
        let left: Vec<NodeId> = evidence.placed.difference(machines).copied().collect();
        if !left.is_empty() {
            let owners: Vec<NodeId> = machines.difference(&evidence.placed).copied().collect();
            warnings.push(format!(
                "{component} goes from {} to {}, where its data is",
                wording.machines(&left),
                wording.machines(&owners)
            ));
        }
        if machines.len() < evidence.wanted
            && let Some(retired) = evidence.owners.retired.first()
        {
            warnings.push(format!(
                "the data of {component} was on {}, which has left the fleet, so it will stay down; first run \
                 `swell snapshot restore {component} --at now --machine MACHINE`, or start fresh with \
                 `swell component start {component} --as-is --machine MACHINE`",
                wording.machine(retired)
            ));
        }
        warnings
    }
}

fn runs_unbound(manifest: &Manifest) -> bool {
    !is_removal(manifest) && manifest.placement.as_ref().is_none_or(|placement| !placement.replicas.has_state)
}

/// Refuses a release that the owner of the data cannot take. `remedy` says how it could.
pub(super) fn unfit_owner(component: &ComponentName, owner: &str, why: &str, remedy: &str) -> Problem {
    let todo = format!(
        "{remedy} and repeat this, after which `swell component move {component} --to MACHINE` can move it; or start \
         without that data with `swell component start {component} --as-is --machine MACHINE`, and then repeat this"
    );
    Problem::refused(format!("{component} would start without its data on {owner}"), why, todo)
}
