//! When a member counts as silent, from one agent's status.

use groundswell_protocol::bounds::{BEACON_IDLE, JURY_MAX};
use groundswell_protocol::node::status::{MemberStatus, Status};

/// Two beacons of an idle machine.
pub const SILENT_AFTER_MS: u64 = 2 * BEACON_IDLE.0;

/// False on a device, and with a drawn jury, where a machine may be neither heard nor linked, and yet at work.
pub fn hears_all(status: &Status) -> bool {
    let mut electors = status.members.iter().filter(|member| member.enrolment.elector);
    status.check_in.is_none()
        && ((status.quorum.jurors as usize) < JURY_MAX || electors.nth(JURY_MAX).is_none())
}

/// For how long a member has been silent: not at all while it is linked, and for the `running_ms` of the agent if it was
/// never heard. A device may be off, and is never silent. `None` if the agent cannot tell.
pub fn silent_for_ms(status: &Status, member: &MemberStatus, running_ms: u64) -> Option<u64> {
    let is_here = member.linked || member.enrolment.is_device() || member.enrolment.node == status.node;
    hears_all(status).then(|| if is_here { 0 } else { member.silent_ms.unwrap_or(running_ms) })
}

/// Whether it is known to have been silent for longer than `ms`, or was never heard.
pub fn is_silent(status: &Status, member: &MemberStatus, ms: u64) -> bool {
    silent_for_ms(status, member, u64::MAX).is_some_and(|silent| silent > ms)
}
