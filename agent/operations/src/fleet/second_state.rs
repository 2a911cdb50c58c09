//! Refuses a change of members by which a component that has its state on one machine would start on a second.
//!
//! `swell deploy` binds such a component to its machine. This guards the releases that were made without that.

use clap::Args;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;

use crate::catalog::{definition_of, is_under_way_or_done, rollouts_of};
use crate::daemon::Daemon;

#[derive(Args, Debug)]
pub(super) struct SecondStateArgs {
    /// Continue even if a stateful component that runs on one machine would also start on these machines, with separate
    /// data
    #[arg(long)]
    separate_state: bool,
}

impl SecondStateArgs {
    /// Checks the entries of the census that are new or changed.
    pub(super) fn check(&self, coming: &[Enrolment], daemon: &Daemon) -> Result<(), Problem> {
        if self.separate_state {
            return Ok(());
        }
        let status = daemon.status()?.node;
        for rollout in status.rollouts.iter().filter(|rollout| is_under_way_or_done(rollout)) {
            let audience = &rollout.select;
            let members: Vec<&Enrolment> = audiences::members(&status, audience).take(2).collect();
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

            let facts = daemon.request(async |client| client.release(rollout.rollout).await)?;
            let fleet = daemon.bundle()?;
            let Some(release) = facts.into_iter().find_map(|fact| PastRelease::of(fact, &fleet)) else {
                continue;
            };
            let Some(definition) = definition_of(&release.manifest) else { continue };
            if release.manifest.placement.is_some()
                || definition.state.is_none()
                || definition.is_on_each_machine
            {
                continue;
            }
            let is_replaced = rollouts_of(&status, &rollout.component).any(|later| {
                later.ending == Some(Ending::Done)
                    && later.order > rollout.order
                    && later.select.covers(audience)
            });
            if is_replaced {
                continue;
            }

            let component = &rollout.component;
            let why = format!(
                "{component} is for {}, so it would start on a further machine, without the state that it has so far",
                audiences::describe(&audiences::as_named(&status, audience))
            );
            let todo = format!(
                "run `swell deploy` for {component} first, which keeps it on its machine; use `swell fleet replace` if that \
                 is lost; or add --separate-state"
            );
            return Err(Problem::refused("the members were not changed", why, todo));
        }
        Ok(())
    }
}
