//! Decides whether the watch of a release may roll it back. The core knows of migrations, hooks and urgent releases
//! itself.

use groundswell_protocol::trust::plan::Plan;
use groundswell_release::definition::{Completes, Definition, Hook};
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets;

use super::inputs::Inputs;
use super::{Purpose, Readers};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::surroundings::Surroundings;

/// Leaves the watch only its alarm, unless the version before could take over again at any time.
pub(super) fn limit(
    plan: &mut Plan,
    inputs: &Inputs<'_>,
    surroundings: &Surroundings<'_>,
    readers: &Readers,
) {
    let Some(watch) = &mut plan.watch else { return };
    let draft = inputs.draft;
    let none = Definition::default();
    let before = surroundings.definitions_before(&draft.component, &inputs.select);
    watch.rolls_back &= !draft.is_final
        && !draft.purpose.is_first()
        && is_reversible(inputs.definition().unwrap_or(&none), &before)
        && readers.iter().all(|(_, reader)| may_switch_unasked(reader))
        && !may_replace_secret(inputs, surroundings);
}

/// Whether settings may give a secret another value, whose old one may be revoked by then. The draft of variables says
/// that itself.
fn may_replace_secret(inputs: &Inputs<'_>, surroundings: &Surroundings<'_>) -> bool {
    let Inputs { draft, select, fleet, .. } = inputs;
    if !inputs.is_settings() || matches!(draft.purpose, Purpose::Variables) {
        return false;
    }
    // A folder that cannot be read is refused later.
    let Ok(new) = Folder::read_source(draft.tree()) else { return false };
    if secrets::hidden_names(&new).is_empty() {
        return false;
    }
    let before = Predecessors::find(&draft.component, select, fleet, surroundings.holders(), &draft.from);
    let has_same_secrets = |release| {
        let old = before.holders.open(release).and_then(|files| files.folder());
        old.is_some_and(|old| secrets::replaced(&old, &new).is_empty())
    };
    before.in_force.is_empty() || !before.in_force.iter().all(has_same_secrets)
}

/// Whether machines may go back from `new` to any of the definitions `before`, which is empty if they are not known.
fn is_reversible(new: &Definition, before: &[Definition]) -> bool {
    let is_for_rollback = |hook: &Hook| matches!(hook, Hook::BeforeRollback | Hook::AfterRollback);
    // Such a hook may undo what a day of requests has written.
    if new.hooks.commands.keys().any(is_for_rollback) {
        return false;
    }
    if before.is_empty() {
        return new.state.is_none() && may_switch_unasked(new);
    }
    may_switch_unasked(new) && before.iter().all(|old| old.state == new.state && !old.is_removal())
}

/// False where a switch loses data, moves a writer, restarts a database with a log to replay, or runs a job again.
fn may_switch_unasked(service: &Definition) -> bool {
    let is_job = service.container().is_some_and(|container| container.completes == Completes::Must);
    !service.restores_state() && service.failover().is_none() && service.replayed_log().is_none() && !is_job
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_state_and_a_database_are_not_rolled_back_later() {
        let parse = |keys: &str| Definition::parse(&format!("run = 's'\n{keys}")).unwrap();
        let database = "hooks.replay = ['r']\nstate.log = 'wal'";
        let restoring = "state.restore_on_rollback = true";
        for (before, new, expected) in [
            (Some(""), "", true),
            (None, "", true),
            (Some("[state]"), "[state]", true),
            (None, "[state]", false),
            (Some(""), "[state]", false),
            (Some("[state]"), "", false),
            (Some("state.folders = ['a']"), "state.folders = ['b']", false),
            (Some(restoring), restoring, false),
            (Some(database), database, false),
            (Some(""), "hooks.before_rollback = ['undo']", false),
        ] {
            let known = Vec::from_iter(before.map(parse));
            assert_eq!(is_reversible(&parse(new), &known), expected, "{before:?} to {new:?}");
        }
    }
}
