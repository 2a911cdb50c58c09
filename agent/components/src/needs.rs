//! Starts a component after those that it needs.

use std::time::Duration;

use groundswell_release::definition::Need;
use tokio::time::{Instant, sleep};

use crate::status::Statuses;

/// After this an optional need is passed over, and a required one is reported and waited for again.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) async fn wait_until_up(needs: &[Need], statuses: &Statuses) -> Result<(), String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for need in needs {
        loop {
            let status = statuses.get(&need.component).map(|status| status.borrow().clone());
            if status.as_ref().is_some_and(crate::status::ComponentStatus::is_up) {
                break;
            }
            let is_coming = status.is_some_and(|status| {
                !status.is_open || status.version.is_some() && status.stopped.is_none() && !status.is_removed
            });
            match is_coming && Instant::now() < deadline {
                true => sleep(POLL_INTERVAL).await,
                false if need.optional => break,
                false => return Err(format!("it needs {}, which does not run", need.component)),
            }
        }
    }
    Ok(())
}
