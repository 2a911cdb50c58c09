//! Passes the key of a secret on to a member that was not among its recipients.

use std::io;

use groundswell_api::calls::message::refusal;
use groundswell_application::{Fleet, variables};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::envelope::Binding;
use groundswell_settings::variables::sealing::owner_of;

use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;

const REFUSAL: &str = "this key is not for both machines";

/// Returns the key as it is sealed for `caller`. An application's secret goes only to a machine that may run it.
pub(crate) async fn grant(
    membership: &Membership,
    mailbox: &Mailbox,
    caller: NodeId,
    header: &str,
    sealed: Option<&str>,
) -> io::Result<String> {
    let key = membership.keyring.grant(&caller, header, sealed).ok_or_else(|| refusal(REFUSAL))?;
    if let Some(owner) = Binding::parse(header).and_then(|binding| owner_of(&binding.header))
        && variables::has_readers(&owner)
        && !mailbox.ask(|answer| Request::MayRead(owner, caller, answer)).await?
    {
        return Err(refusal(REFUSAL));
    }
    tracing::info!(node = caller.short(), "Passed a key on to a member that joined after its sealing.");
    Ok(key)
}

pub(crate) fn may_read(owner: &ComponentName, caller: NodeId, node: &Node, membership: &Membership) -> bool {
    let Some(bundle) = membership.bundle() else { return false };
    let Some(census) = bundle.census() else { return false };
    let Some(machine) = census.member(&caller).and_then(|member| census.enrolment(member)) else {
        return false;
    };
    variables::may_read(&Fleet::of_node(node, census, [owner]), owner, &machine)
}
