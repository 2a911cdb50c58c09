//! Follows where each named component listens on this machine, and whether it should get requests.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use groundswell_components::listing::Listing;
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::connect_address;
use serde::{Deserialize, Serialize};

pub(super) type Locals = BTreeMap<ComponentName, Local>;

/// A component that has been ready here under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Local {
    pub(super) address: SocketAddr,
    pub(super) has_proxy: bool,
    pub(super) readiness: Readiness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Readiness {
    Ready,
    /// It is about to stop, or its connections queue. It gets requests only if no other instance is ready.
    Leaving,
    /// It served under the agent before, and its probes have not passed since. It counts like one that is leaving.
    Inherited,
    Unready,
}

impl Local {
    /// Returns what follows from the component's status. `is_settling` says that the agent has just started.
    pub(super) fn next(before: Option<Self>, status: &ComponentStatus, is_settling: bool) -> Option<Self> {
        if status.listing == Listing::Unlisted {
            let before = before?;
            // Its replica may have ended since, because another machine has taken its place.
            let has_ended = status.is_open && status.version.is_none();
            if before.readiness == Readiness::Inherited && is_settling && !has_ended {
                return Some(before);
            }
            return Some(Self { readiness: Readiness::Unready, ..before });
        }

        let wanted = status.traits.host_port.as_ref()?;
        let overview = status.overview.as_ref()?.borrow();
        // The version before had no host, so it may not be fit for the internet.
        if before.is_none() && (status.is_switching || overview.has_two_versions()) {
            return None;
        }
        let address = match overview.ports.iter().find(|port| port.name == wanted.name) {
            Some(port) => connect_address(port.address),
            // Between two versions no port is shown, although its socket stays open.
            None => before?.address,
        };
        let readiness = if status.listing == Listing::Ready { Readiness::Ready } else { Readiness::Leaving };
        Some(Self { address, has_proxy: wanted.has_proxy, readiness })
    }
}
