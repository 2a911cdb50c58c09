//! Finds the lease under which a component may write, if its data or data that it shares has failover.
//!
//! The daemon keeps the lease files. A component without one is not fenced.

use std::path::Path;
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Source};
use groundswell_running::service::lease::LeaseFile;
use groundswell_running::service::watcher::Deadline;

/// The service is asked to stop this long before its guard kills it.
const STOP_AHEAD: Duration = Duration::from_secs(4);
const ELECTION_WAIT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(200);

pub(crate) fn lease_of(data: &Path, name: &ComponentName, definition: &Definition) -> Option<LeaseFile> {
    let mut owners = vec![name];
    owners.extend(definition.state_owner());
    for volume in definition.container().into_iter().flat_map(|container| &container.volumes) {
        if let Source::Shared(owner, _) = &volume.source {
            owners.push(owner);
        }
    }
    owners.into_iter().map(|owner| LeaseFile::of_failover(data, owner.as_str())).find(LeaseFile::exists)
}

/// Whether the component needs a lease, and has none that lasts.
pub(crate) fn lacks_lease(data: &Path, name: &ComponentName, definition: &Definition) -> bool {
    lease_of(data, name, definition).is_some_and(|lease| is_ending(&lease))
}

pub(crate) fn is_ending(lease: &LeaseFile) -> bool {
    lease.deadline() < Some(Deadline::after(STOP_AHEAD))
}

/// Waits a while for a lease, since an operator's decision on the data may have started an election.
pub(crate) async fn await_lease(data: &Path, name: &ComponentName, definition: &Definition) {
    let deadline = Deadline::after(ELECTION_WAIT);
    while lacks_lease(data, name, definition) && !deadline.has_passed() {
        tokio::time::sleep(POLL_PAUSE).await;
    }
}
