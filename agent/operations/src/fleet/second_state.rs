//! Refuses a change of members by which a component that has its state on one machine would start on a second.
//!
//! `swell deploy` binds such a component to its machine. This guards the releases that were made without that.

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;

use super::environments::Survey;
use crate::catalog::{is_under_way_or_done, rollouts_of};

/// Checks the entries of the census that are new or changed.
pub(super) fn check(coming: &[Enrolment], survey: &Survey) -> Result<(), Problem> {
    let status = &survey.node;
    for rollout in status.rollouts.iter().filter(|rollout| is_under_way_or_done(rollout)) {
        let audience = &rollout.select;
        let members: Vec<&Enrolment> = audiences::members(status, audience).take(2).collect();
        // With no member, the label was taken from one machine to be given to another.
        if members.len() > 1 {
            continue;
        }
        let enters = |machine: &Enrolment| {
            let is_new = members.iter().all(|member| member.node != machine.node);
            is_new && audience.selects(machine) && !machine.is_device()
        };
        if !coming.iter().any(enters) {
            continue;
        }

        let mut releases = survey.model.releases(&rollout.component).iter();
        let Some(release) = releases.find(|release| release.rollout == rollout.rollout) else { continue };
        let definition = &release.definition;
        if release.manifest.placement.is_some() || definition.state.is_none() || definition.is_on_each_machine
        {
            continue;
        }
        let is_replaced = rollouts_of(status, &rollout.component).any(|later| {
            later.ending == Some(Ending::Done) && later.order > rollout.order && later.select.covers(audience)
        });
        if is_replaced {
            continue;
        }

        let component = &rollout.component;
        let why = format!(
            "{component} is for {}, so it would start on a further machine, without the state that it has so far",
            audiences::describe(&audiences::as_named(status, audience))
        );
        let todo = format!(
            "run `swell deploy` for {component} first, which keeps it on its machine; use `swell fleet replace` if that \
             is lost; or add --separate-state"
        );
        return Err(Problem::refused("the members were not changed", why, todo));
    }
    Ok(())
}
