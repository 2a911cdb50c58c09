//! What differs for a worker, which takes jobs instead of connections: it may be stopped through a deployment, and may
//! exit after each batch of jobs.

use std::time::Duration;

use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::{Completes, Definition, Hook};
use groundswell_running::service::{Batches, Supervisor};

use crate::installation::Installation;
use crate::status::ComponentStatus;

/// A shorter run is never a batch, so that a worker which does nothing is not restarted without pauses.
const BATCH_TIME_MIN: Duration = Duration::from_millis(500);
/// A run of this length is a batch even if the version before never exited.
const BATCH_TIME_SURE: Duration = Duration::from_secs(10);

pub(crate) fn is_worker(definition: &Definition) -> bool {
    let is_other_container = definition
        .container()
        .is_some_and(|container| !container.expose.is_empty() || container.completes != Completes::Never);
    has_own_process(definition) && definition.ports.is_empty() && !is_other_container
}

fn has_own_process(definition: &Definition) -> bool {
    definition.has_process() && definition.runs.existing_unit().is_none()
}

/// Whether a component that an operator has stopped switches to this version, without starting it.
pub(crate) fn is_taken_while_stopped(definition: &Definition, rolls_back: bool) -> bool {
    let has_state = definition.state.is_some();
    let has_hooks = definition
        .hooks
        .commands
        .keys()
        .any(|hook| !matches!(hook, Hook::Migrate | Hook::Backup | Hook::Replay));
    // It may have been stopped for work on its data, which nothing must touch meanwhile.
    if !has_own_process(definition) || definition.restores_state() || has_state && has_hooks {
        return false;
    }
    rolls_back || definition.application.is_some() || is_worker(definition) && !has_state
}

/// Whether the version replaces a worker even if it cannot start, so that the bad one takes no more jobs.
pub(crate) fn replaces_at_any_rate(definition: &Definition, manifest: Option<&Manifest>) -> bool {
    let is_part_of_rollback =
        manifest.is_some_and(|manifest| manifest.rolls_back && manifest.bundle.is_some());
    is_part_of_rollback && definition.application.is_some() && is_worker(definition)
}

/// Learns how long a worker's batches take, and holds new code and new settings to that.
#[derive(Debug, Default)]
pub(crate) struct BatchRule {
    /// The shortest batch of the processes that last ran outside a trial.
    usual: Option<Duration>,
}

impl BatchRule {
    /// Tells the running instances which of their exits are in order. Until a version has been ready, none is.
    pub(crate) fn apply(
        &mut self,
        installed: &Installation,
        definition: &Definition,
        supervisor: &Supervisor,
    ) {
        let is_restarted = definition.heal.as_ref().is_none_or(|heal| heal.restarts_max() != Some(0));
        if !is_worker(definition) || !is_restarted || !supervisor.is_ready() {
            return;
        }
        let least = if has_unproven_change(installed) {
            self.least_on_trial()
        } else {
            self.usual = supervisor.batches().filter_map(Batches::shortest).min();
            BATCH_TIME_MIN
        };
        for batches in supervisor.batches() {
            batches.allow(least);
        }
    }

    fn least_on_trial(&self) -> Duration {
        self.usual.map_or(BATCH_TIME_SURE, |usual| (usual / 2).clamp(BATCH_TIME_MIN, BATCH_TIME_SURE))
    }
}

/// Whether the component, or settings that it reads, are on trial with a release that the fleet has never completed.
fn has_unproven_change(installed: &Installation) -> bool {
    let is_unproven =
        |status: &ComponentStatus| status.demand.as_ref().is_some_and(|demand| demand.borrow().is_unproven());
    let mut names = installed.outbox().status().reads.clone();
    names.push(installed.config().name.clone());
    names.iter().filter_map(|name| installed.statuses().get(name)).any(|status| is_unproven(&status.borrow()))
}
