//! Follows a rollout that an earlier command has published.

use groundswell_application::may_be_process_of;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::problem::Problem;

use super::find::{RolloutMatch, RolloutSelector, records};
use crate::catalog::tracked_rollout;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::following::{Followed, Naming, Outcome, Until, follow};

/// Returns at once for a rollout of which only the record is left.
pub fn wait(which: &RolloutSelector, until: Until, context: &Context) -> Result<Followed, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    match which.find(&status, || records(context))? {
        RolloutMatch::Tracked(rollout) => follow_with_processes(daemon, rollout, until, context),
        RolloutMatch::Past(record) => Ok(Followed::of_record(&record, &status)),
    }
}

/// In a rollback, an application's main process is done before the others.
fn follow_with_processes(
    daemon: Daemon,
    main: &RolloutStatus,
    until: Until,
    context: &Context,
) -> Result<Followed, Problem> {
    let followed = follow(daemon, &[main.rollout], until, Naming::InBundles, context)?;
    let parts = main.gates.bundle.iter().filter(|part| may_be_process_of(&part.component, &main.component));
    let mut others: Vec<_> = parts.filter_map(|part| part.rollout).collect();
    if followed.outcome != Outcome::Done || others.is_empty() {
        return Ok(followed);
    }

    let daemon = context.daemon()?;
    let status = daemon.status()?.node;
    others.retain(|id| tracked_rollout(&status, *id).is_some_and(|rollout| rollout.ending.is_none()));
    if others.is_empty() {
        return Ok(followed);
    }
    let rest = follow(daemon, &others, until, Naming::Always, context)?;
    Ok(if rest.outcome == Outcome::Done { followed } else { rest })
}
