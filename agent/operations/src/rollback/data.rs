//! Follows a rollback that restores data until that data is saved, since nothing else would tell that it is not.

use std::collections::BTreeSet;

use groundswell_explain::health::member;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::datasets::machines_using;
use crate::following::{Followed, Naming, Outcome, Until, follow};
use crate::members::{Machine, may_answer};
use crate::saving::{Saved, Start};

/// Returns how the rollout went. Data is waited for only if that is done.
pub(super) fn wait(
    rollouts: &[RolloutId],
    restored: &[(ComponentName, Select)],
    daemon: Daemon,
    context: &Context,
) -> Result<(Followed, Saved), Problem> {
    let followed = follow(daemon, rollouts, Until::Wait, Naming::InBundles, context)?;
    let mut saved = Saved::default();
    if followed.outcome != Outcome::Done {
        return Ok((followed, saved));
    }

    let daemon = context.daemon()?;
    let status = daemon.fleet_status(&*context.observer)?;
    let names = context.wording(&status.node).names;
    for (component, audience) in restored {
        for node in BTreeSet::from_iter(machines_using(&status, component)) {
            let Some(member) = member(&status.node, &node) else { continue };
            // A machine that is off restores its data when it returns.
            if audience.selects(&member.enrolment) && may_answer(member, &status.node) {
                saved.wait_for(
                    component,
                    &Machine::of(node, &names),
                    Start::IfInUse,
                    &daemon,
                    &*context.observer,
                );
            }
        }
    }
    Ok((followed, saved))
}
