//! Passes the key of a secret on to a member that was not among its recipients.

use std::io;

use groundswell_api::calls::message::refusal;
use groundswell_application::Fleet;
use groundswell_application::secret_keys::may_have_key;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::encryption::envelope::Binding;

use crate::mailbox::{KeyClaim, Mailbox, Request};
use crate::membership::Membership;

const REFUSAL: &str = "this key is not for both machines";

/// Returns the key as it is sealed for `caller`.
pub(crate) async fn grant(
    membership: &Membership,
    mailbox: &Mailbox,
    caller: NodeId,
    header: &str,
    sealed: Option<&str>,
) -> io::Result<String> {
    let key = membership.keyring.grant(&caller, header, sealed).ok_or_else(|| refusal(REFUSAL))?;
    let binding = Binding::parse(header).ok_or_else(|| refusal(REFUSAL))?;
    if !is_entitled(membership, mailbox, caller, &binding).await? {
        return Err(refusal(REFUSAL));
    }
    tracing::info!(node = caller.short(), "Passed a key on to a member that joined after its sealing.");
    Ok(key)
}

async fn is_entitled(
    membership: &Membership,
    mailbox: &Mailbox,
    caller: NodeId,
    binding: &Binding,
) -> io::Result<bool> {
    let Some(caller) = enrolment_of(caller, membership) else { return Ok(false) };
    let mut held_in = None;
    if binding.header.environments().is_empty() {
        let Some(own) = membership.enrolment() else { return Ok(false) };
        held_in = Some(own.ring);
    }

    let owners = match binding.header.owner() {
        Some(owner) => vec![owner],
        // Within its environments, the audience of an envelope from 0.4.0 is that of its release.
        None if held_in.as_ref().is_none_or(|own| *own == caller.ring) => return Ok(true),
        None => mailbox.ask(|answer| Request::Shippers(binding.id(), answer)).await?,
    };
    let claim = Box::new(KeyClaim { owners, caller, held_in });
    mailbox.ask(|answer| Request::MayRead(claim, answer)).await
}

fn enrolment_of(node: NodeId, membership: &Membership) -> Option<Enrolment> {
    let bundle = membership.bundle()?;
    let census = bundle.census()?;
    census.enrolment(census.member(&node)?)
}

pub(crate) fn may_read(claim: &KeyClaim, node: &Node, membership: &Membership) -> bool {
    let Some(bundle) = membership.bundle() else { return false };
    let Some(census) = bundle.census() else { return false };
    let fleet = Fleet::of_node(node, census, &claim.owners);
    claim.owners.iter().any(|owner| may_have_key(&fleet, owner, &claim.caller, claim.held_in.as_deref()))
}
