//! Whether a service with `failover` can have a standby where it is, by the member list alone.

use std::collections::BTreeSet;

use groundswell_protocol::committee::Committee;
use groundswell_protocol::failover::GRANTORS_MIN;
use groundswell_protocol::placement::fit::check_labels;
use groundswell_protocol::trust::census::{Census, Member};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::placement::Replicas;

/// Why no standby could take a service over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoStandby {
    #[error(
        "it takes {GRANTORS_MIN} voters to tell a lost machine from a broken link, and the fleet has {0}"
    )]
    TooFewVoters(usize),
    #[error("the release is for no other machine of its environment, which could be its standby")]
    NoOtherMachine,
    /// Another environment has several machines, so the definition may well be meant for that one.
    #[error("its environment has only that machine")]
    Alone,
}

/// Returns the machines that could be standbys for a service on `home`. There is at least one.
pub fn possible_standbys<'a>(
    home: &Member,
    audience: &Select,
    rules: &Replicas,
    census: &'a Census,
) -> Result<Vec<&'a Member>, NoStandby> {
    let voters = Committee::SeatGrantors.members(census).len();
    if voters < GRANTORS_MIN {
        return Err(NoStandby::TooFewVoters(voters));
    }

    let mut neighbours = Vec::from_iter(
        census.always_on().filter(|member| member.ring == home.ring && member.node != home.node),
    );
    if neighbours.is_empty() && has_environment_of_several(census) {
        return Err(NoStandby::Alone);
    }
    neighbours
        .retain(|member| audience.includes(census, member) && check_labels(rules, census, member).is_ok());
    if neighbours.is_empty() {
        return Err(NoStandby::NoOtherMachine);
    }
    Ok(neighbours)
}

fn has_environment_of_several(census: &Census) -> bool {
    let mut seen = BTreeSet::new();
    census.always_on().any(|member| !seen.insert(member.ring))
}
