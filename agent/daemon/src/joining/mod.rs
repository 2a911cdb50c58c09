//! Joining a fleet with a token.
//!
//! A new machine runs an ordinary agent that has no documents yet. It sends its request to any agent that it can find
//! (`asking`). That one lists it for `swell fleet admit` (`hearing`), and answers with the fleet's documents once a
//! census has the machine. Agents that are waiting themselves hear requests too, which is how a fleet is founded.

mod answer;
pub(crate) mod asking;
pub(crate) mod hearing;
pub mod identity;
pub mod record;

use std::net::IpAddr;
use std::sync::Arc;

use groundswell_protocol::identity::NodeId;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::signed::Signed;
use serde::{Deserialize, Serialize};

/// The fleet's newest documents; `None` until this machine has any.
pub(crate) type Documents = tokio::sync::watch::Receiver<Option<Arc<FleetBundle>>>;

/// A request that waits for `swell fleet admit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    pub request: Signed,
    pub from: Option<IpAddr>,
}

/// Where a machine stands that has a token and is not enrolled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JoinView {
    pub guest: bool,
    /// An agent that has taken the request; a member, if any has.
    pub heard_by: Option<NodeId>,
    pub heard_by_member: bool,
    /// Why an agent of this fleet turned the request down.
    pub refused: Option<String>,
    /// What went wrong with the peers that were named.
    pub problems: Vec<String>,
}

/// Members that collect all requests, since in a large fleet the operator's agent has links to only a few.
pub(crate) fn collectors(documents: &Documents) -> Vec<NodeId> {
    documents
        .borrow()
        .iter()
        .filter_map(|bundle| bundle.census())
        .flat_map(|census| census.electors())
        .take(3)
        .collect()
}
