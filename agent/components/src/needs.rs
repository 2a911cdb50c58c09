//! Waits for the components that a version needs, so that it starts after them. Whether they have the right versions
//! was checked earlier, in `dependencies`.

use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Need;
use tokio::time::{Instant, sleep};

use crate::status::{ComponentStatus, Statuses};
use crate::unfit::Unfit;

/// After this an optional need is passed over, and a required one is reported and waited for again.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) async fn wait_until_up(needs: &[Need], statuses: &Statuses) -> Result<(), Unfit> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for need in needs {
        let is_up = wait_for(need, statuses, deadline).await;
        if !is_up && !need.optional {
            return Err(Unfit::NeedDown(need.component.clone()));
        }
    }
    Ok(())
}

/// Waits until an application's variables are in place, if this machine has any. After a start of the agent, a service
/// would otherwise be replaced by one without them.
pub(crate) async fn wait_for_variables(source: &ComponentName, statuses: &Statuses) -> Result<(), Unfit> {
    let Some(status) = statuses.get(source) else { return Ok(()) };
    let are_known =
        |status: &ComponentStatus| status.is_open && (status.has_files || status.version.is_none());
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !are_known(&status.borrow()) {
        if Instant::now() >= deadline {
            return Err(Unfit::AwaitsVariables(source.clone()));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Waits for as long as the needed component may still come up. Returns whether it has.
async fn wait_for(need: &Need, statuses: &Statuses, deadline: Instant) -> bool {
    loop {
        let Some(receiver) = statuses.get(&need.component) else { return false };
        let status = receiver.borrow().clone();
        if status.is_up() {
            return true;
        }
        if !may_come_up(&status) || Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn may_come_up(status: &ComponentStatus) -> bool {
    let is_meant_to_run = status.version.is_some() && status.stopped.is_none() && !status.is_removed;
    !status.is_open || is_meant_to_run
}
