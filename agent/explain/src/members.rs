//! Looks a machine up in an agent's status.

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{MemberStatus, Status};

pub fn member<'a>(status: &'a Status, node: &NodeId) -> Option<&'a MemberStatus> {
    let index = status.members.binary_search_by_key(node, |member| member.enrolment.node).ok()?;
    Some(&status.members[index])
}
