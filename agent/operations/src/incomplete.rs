//! Keeps a snapshot or copy that lacks a part of the state from being taken for all of it.
//!
//! What `state.exclude` names is no part of the state, and neither are sockets and devices. They make nothing incomplete.

use groundswell_api::calls::request;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_state::copies::Head;
use groundswell_units::formatting::literal;

use crate::backups::timestamp;
use crate::daemon::Daemon;
use crate::risks::Risk;

/// A copy says only that it is incomplete, since not every member may know the names of files.
pub(crate) const UNNAMED: &str = "a part of the state, which `swell snapshot list` names on its own machine";

/// Refuses `subject`, such as "snapshot 7", for what it `lacks`.
pub fn refusal(what: &str, subject: &str, lacks: &str) -> Problem {
    let why = format!("{subject} is incomplete: it lacks {}", literal(lacks));
    let todo = format!(
        "use a complete one, or take it anyway with {}; a database may be corrupt without that part",
        Risk::LostData
    );
    Problem::refused(what, why, todo)
}

/// Refuses an incomplete copy, unless the operator accepts lost data.
pub(crate) fn check_copy(what: &str, head: &Head, accepts_loss: bool) -> Result<(), Problem> {
    if !head.is_incomplete || accepts_loss {
        return Ok(());
    }
    let subject = format!("the copy of {} from {}", head.component, timestamp(head.unix_ms));
    Err(refusal(what, &subject, UNNAMED))
}

/// Returns what a machine's latest copy of the component lacks, and the time of that copy.
pub(crate) fn latest_gap(daemon: &Daemon, owner: NodeId, component: &ComponentName) -> Option<(String, u64)> {
    let views = daemon.ask(owner, &request::State).ok()?;
    let view = views.into_iter().find(|view| view.component == *component)?;
    view.lacks.zip(view.unix_ms)
}
