//! Finds the outcomes of rollouts that a new policy would undo. A policy that was signed without an agent does not
//! record those since the last one, and they end with the keys that they rest on.

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::truncated_join;

use crate::moves::keeps_signatures;

/// How many outcomes one message names.
const NAMED_MAX: usize = 8;

/// Says, for each outcome that the bundle's newest policy would undo, what would follow.
pub(crate) fn at_risk(status: &Status, bundle: &FleetBundle) -> Vec<String> {
    let newest = bundle.newest_policy();
    // Only a policy that lists the ended rollouts makes earlier signatures void.
    if newest.ended.is_none() || status.policy >= newest.version {
        return Vec::new();
    }
    let Some(present) = bundle.policy(status.policy) else { return Vec::new() };

    let unrecorded = status.rollouts.iter().filter(|rollout| newest.ending(rollout.rollout.0).is_none());
    unrecorded.filter_map(|rollout| consequence(rollout, present, newest)).collect()
}

/// Fails if the bundle's newest policy would undo an outcome.
pub(crate) fn check(status: &Status, bundle: &FleetBundle) -> Result<(), CliError> {
    let consequences = at_risk(status, bundle);
    if consequences.is_empty() {
        return Ok(());
    }
    let what = format!("policy {} was not handed to the agent", bundle.newest_policy().version);
    let why = format!(
        "it changes keys, and does not record how the latest rollouts ended: {}",
        truncated_join(&consequences, "; ", NAMED_MAX)
    );
    let todo = "run `swell fleet rotate` while the agent answers, which records that. Without the root keys, run \
                `swell fleet sync --force`, and then abort or deploy those again";
    Err(CliError::new(Code::Refused, what, why, todo))
}

fn consequence(rollout: &RolloutStatus, present: &Policy, newest: &Policy) -> Option<String> {
    let name = format!("{} {}", rollout.component, rollout.version);
    let subject = Subject::new(&rollout.select.rings, Some(&rollout.component));
    let keeps = |role| keeps_signatures(&present.role_for(role, subject), &newest.role_for(role, subject));

    // Agents give the kind of a stop only as text.
    let is_aborted = rollout.stopped_why.as_deref() == Some(Stop::Operator.message());
    if is_aborted && !keeps(RoleName::Operator) {
        return Some(format!("{name} was aborted, and may go on"));
    }
    if rollout.ending == Some(Ending::Done) && !keeps(RoleName::Release) {
        return Some(format!("{name} is done, and new machines may refuse it"));
    }
    None
}
