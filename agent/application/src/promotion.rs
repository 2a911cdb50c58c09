//! Chooses the release that one environment takes over from another.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;

#[derive(Debug, PartialEq, Eq)]
pub enum NoOriginal {
    NotDone { version: String },
    Undeployed,
    Several,
}

/// Returns the one rollout that the machines `there` have, which must have ended well.
pub fn original_rollout(
    status: &Status,
    component: &ComponentName,
    there: &Select,
    is_failing: impl Fn(&RolloutStatus) -> bool,
) -> Result<RolloutId, NoOriginal> {
    match audiences::present(status, component, there)[..] {
        [only] if only.ending == Some(Ending::Done) && !is_failing(only) => Ok(only.rollout),
        [only] => Err(NoOriginal::NotDone { version: only.version.clone() }),
        [] => Err(NoOriginal::Undeployed),
        _ => Err(NoOriginal::Several),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use groundswell_release::sample::{rollout, status};

    use super::*;

    #[test]
    fn nothing_is_taken_over_while_a_later_version_is_being_tried() {
        let done = RolloutStatus { ending: Some(Ending::Done), ..rollout("web", 1) };
        let of =
            |rollouts| original_rollout(&status(rollouts), &done.component, &Select::default(), |_| false);
        assert_eq!(of(vec![done.clone()]), Ok(done.rollout));
        assert_matches!(of(vec![done.clone(), rollout("web", 2)]), Err(NoOriginal::NotDone { .. }));
    }
}
