//! Follows the rollouts of a publication.

use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::Problem;

use crate::context::Context;
use crate::following::{self, Followed, Naming, Until};
use crate::rollout::steer::abort_failed;

/// Follows rollouts that go live in this order. An earlier run of the command may have published them.
pub fn follow(
    rollouts: &[RolloutId],
    until: Until,
    naming: Naming,
    context: &Context,
) -> Result<Followed, Problem> {
    let mut followed = following::follow(context.daemon()?, rollouts, until, naming, context)?;
    followed.stop_if_failed(|rollout| abort_failed(rollout, context));
    Ok(followed)
}
