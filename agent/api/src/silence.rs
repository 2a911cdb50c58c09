//! When a member counts as silent, from one agent's status.

use groundswell_protocol::bounds::{BEACON_IDLE, DIRECT_FLEET_MAX, JURY_MAX};
use groundswell_protocol::node::status::{MemberStatus, Status, Watched};

/// A member is silent after the time in which an idle machine sends two beacons, its signs of life.
pub const SILENT_AFTER_MS: u64 = 2 * BEACON_IDLE.0;

/// Whether this agent would hear every member that runs.
///
/// A device does not. In a large fleet a member may be neither heard nor linked, and yet at work, so there it takes the
/// word of a collector.
pub fn hears_all(status: &Status) -> bool {
    let is_device = status.check_in.is_some();
    !is_device && (status.watch == Some(Watched::All) || !lacks_beacons(status))
}

/// Whether the fleet is so large that beacons go to juries only.
pub fn lacks_beacons(status: &Status) -> bool {
    let mut always_on = status.members.iter().filter(|member| !member.enrolment.is_device());
    always_on.nth(DIRECT_FLEET_MAX).is_some() || has_drawn_jury(status)
}

/// Whether the agent has no link, although other members are always on.
pub fn is_alone(status: &Status) -> bool {
    let is_other =
        |member: &&MemberStatus| member.enrolment.node != status.node && !member.enrolment.is_device();
    let others: Vec<&MemberStatus> = status.members.iter().filter(is_other).collect();
    !others.is_empty() && others.iter().all(|member| !member.linked)
}

fn has_drawn_jury(status: &Status) -> bool {
    let is_jury_full = status.quorum.jurors as usize >= JURY_MAX;
    let mut electors = status.members.iter().filter(|member| member.enrolment.elector);
    is_jury_full && electors.nth(JURY_MAX).is_some()
}

/// Returns for how long a member has been silent, or `None` if the agent cannot tell. One that was never heard has been
/// silent for the `running_ms` of the agent.
pub fn silent_for_ms(status: &Status, member: &MemberStatus, running_ms: u64) -> Option<u64> {
    if status.watch.is_none() && !hears_all(status) {
        return None;
    }
    // A device may be off, so it is never silent.
    if member.linked || member.enrolment.is_device() || member.enrolment.node == status.node {
        return Some(0);
    }
    if status.watch.is_some() {
        return member.silent_ms;
    }
    Some(member.silent_ms.unwrap_or(running_ms))
}

/// Whether a member is known to have been silent for longer than `ms`, or was never heard.
pub fn is_silent(status: &Status, member: &MemberStatus, ms: u64) -> bool {
    silent_for_ms(status, member, u64::MAX).is_some_and(|silent| silent > ms)
}
