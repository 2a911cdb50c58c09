//! Passes the key of a secret on to a member that was not among its recipients, and that of a plain variable to somebody
//! who may deploy its application.

use std::io;

use groundswell_api::calls::message::refusal;
use groundswell_api::calls::plain_values::{PlainKey, ReplyKey};
use groundswell_application::Fleet;
use groundswell_application::secret_keys::may_have_key;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::encryption::envelope::Binding;
use groundswell_settings::variables::plain;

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

/// Returns the key of a plain variable, as it is sealed for the key that a deployer has named.
pub(crate) fn grant_to_deployer(membership: &Membership, asked: &PlainKey) -> io::Result<String> {
    let refused = || refusal("only a key that may deploy the application gets the key of a plain variable");
    let (reply_to, signers) = asked.reply_to.open::<ReplyKey>().ok_or_else(refused)?;
    let binding = Binding::parse(&asked.header).ok_or_else(refused)?;
    let bundle = membership.bundle().ok_or_else(refused)?;
    // The key opens only under its own header, so what that says is true.
    let deployers = plain::deployers(&binding.header, bundle.newest_policy());
    if binding.header.fleet != bundle.fleet() || !deployers.iter().any(|key| signers.include(key)) {
        return Err(refused());
    }
    membership.keyring.pass_on(&binding, asked.sealed.as_deref(), &reply_to.public).ok_or_else(refused)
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
