//! What a rollback does to an application's further processes: it leaves those that the target version had.

use std::collections::BTreeMap;
use std::path::Path;

use groundswell_api::reports::Downtime;
use groundswell_application::plan::ProcessChanges;
use groundswell_application::plan::removal::Removal;
use groundswell_explain::health::effects::of_switch;
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_list;

use super::step::Step;
use crate::catalog::Agent;
use crate::catalog::predecessors::{Encrypted, Predecessors};
use crate::daemon::Daemon;
use crate::deploy::removal::prepare;
use crate::release::build::Draft;
use crate::secrets_key::SecretsKey;

const NAMES_SHOWN: usize = 12;

pub(super) struct Processes<'a> {
    /// The processes of the target version.
    pub(super) steps: Vec<Step<'a>>,
    /// Those of them that were dropped since.
    pub(super) returning: Vec<ComponentName>,
    /// These were added since.
    pub(super) ending: Vec<ComponentName>,
}

impl<'a> Processes<'a> {
    pub(super) fn among(steps: &[Step<'a>], changes: ProcessChanges) -> Self {
        let mut steps = steps.to_vec();
        steps.retain(|step| changes.wanted().any(|name| *name == step.name));
        Self { steps, returning: changes.added, ending: changes.ending }
    }

    /// Returns the processes that the switch interrupts, by the way in which it does.
    pub(super) fn interrupted(&self) -> BTreeMap<Downtime, Vec<&ComponentName>> {
        let mut interrupted: BTreeMap<Downtime, Vec<&ComponentName>> = BTreeMap::new();
        // One that returns does not run now.
        for step in self.steps.iter().filter(|step| !self.returning.contains(&step.name)) {
            if let Some(downtime) = step.interruption() {
                interrupted.entry(downtime).or_default().push(&step.name);
            }
        }
        interrupted
    }

    pub(super) fn add_effects(&self, outline: &mut Outline) {
        let names: Vec<_> = self.steps.iter().map(|step| &step.name).collect();
        if !names.is_empty() {
            outline
                .steps
                .push(format!("its other processes follow: {}", truncated_list(&names, NAMES_SHOWN)));
        }
        for (downtime, names) in self.interrupted() {
            let names = truncated_list(&names, NAMES_SHOWN);
            outline.downtime.push(format!("downtime of {names}: {}", of_switch(downtime)));
        }
        if !self.ending.is_empty() {
            let names = truncated_list(&self.ending, NAMES_SHOWN);
            outline.downtime.push(format!("it removes {names}, which that version does not have"));
        }
    }
}

/// Writes the unsigned removal of a process into `scratch`.
pub(super) fn draft_ending(
    process: &ComponentName,
    main: &Step<'_>,
    secrets_key: &SecretsKey,
    daemon: &Daemon,
    scratch: &Path,
) -> Result<ReleaseDirectory, Problem> {
    let Step { fleet, node, .. } = *main;
    let mut context = fleet.context.clone();
    if !fleet.has_local_bundle {
        // A fleet directory that happens to be here is not this fleet's.
        context.directory = FleetDirectory::at(scratch);
    }
    let before = Predecessors::at(Agent { daemon, node }, process, &main.audience, &fleet.bundle);
    let removal = Removal::of_process(process, &main.name, &main.audience);
    let build = Draft {
        // The parts of a bundle share their lane, and this is that of a rollback.
        lane: Some(Lane::High),
        out: Some(scratch.join(format!("{process}.release"))),
        encrypt: matches!(before.encrypted(|_| None), Encrypted::Yes(_)),
        secrets_key: secrets_key.clone(),
        ..Draft::new(process.clone(), String::new(), scratch.join(format!("{process}.tree")))
    };
    Ok(prepare(&removal, build)?.build(Some(daemon), &context)?.output.release)
}
