//! Refuses a release with `failover` in a fleet that could not carry one out.

use groundswell_protocol::committee::Committee;
use groundswell_protocol::failover::GRANTORS_MIN;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::fit::check_labels;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::placement::Placement;
use groundswell_terminal::failure::{CliError, Code};

pub(super) fn check(
    placement: Option<&Placement>,
    audience: &Select,
    census: &Census,
) -> Result<(), CliError> {
    let unbound = || refusal("it is not bound to exactly one machine", "write replicas = 1");
    let placement = placement.ok_or_else(unbound)?;
    let is_home =
        |node: &NodeId| census.index_of(node).is_some_and(|index| placement.members.contains(index));
    let homes = Vec::from_iter(census.members.iter().filter(|member| is_home(&member.node)));
    let [home] = homes[..] else { return Err(unbound()) };

    let voters = Committee::SeatGrantors.members(census);
    if voters.len() < GRANTORS_MIN {
        let why = format!(
            "it takes {GRANTORS_MIN} voters to tell a lost machine from a broken link, and the fleet has {}",
            voters.len()
        );
        return Err(refusal(
            &why,
            "add machines, or remove `failover`; the third may be a small one in any environment",
        ));
    }

    let mut neighbours =
        census.always_on().filter(|member| member.ring == home.ring && member.node != home.node);
    let has_standby = neighbours.any(|member| {
        audience.includes(census, member) && check_labels(&placement.replicas, census, member).is_ok()
    });
    if !has_standby {
        let why = "the release is for no other machine of its environment, which could be its standby";
        return Err(refusal(
            why,
            "deploy it to labels that a second machine there has too, or remove `failover`",
        ));
    }
    Ok(())
}

fn refusal(why: &str, todo: &str) -> CliError {
    CliError::new(Code::Refused, "it cannot have failover", why, todo)
}
