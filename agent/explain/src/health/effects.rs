//! What clients notice of a switch.

use groundswell_api::reports::Downtime;

/// Returns the words that complete "on each machine, ".
pub fn of_switch(downtime: Downtime) -> &'static str {
    match downtime {
        Downtime::None => "the old processes serve until the new ones are ready, so this causes no downtime",
        Downtime::ConnectionsWait => {
            "it stops before it starts again, and connections to its ports wait meanwhile"
        }
        Downtime::Down => "it stops before it starts again, and is down until it is ready",
    }
}
