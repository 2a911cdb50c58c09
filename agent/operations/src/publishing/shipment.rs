//! Takes signed releases into the fleet, and follows them.

use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::review::SignatureReview;

use super::{Publication, PublishError};
use crate::catalog::file_stem;
use crate::context::Context;
use crate::following::{self, Followed, Naming, Outcome, Until};
use crate::rollout::steer::abort_failed;

/// How far a release or bundle has come.
pub enum Shipment {
    /// It lies in the working directory, for the other signers.
    Unsigned {
        directory: PathBuf,
        signatures: Box<SignatureReview>,
    },
    /// These rollouts go on, in this order. There are none if nothing had to be released.
    UnderWay(Vec<RolloutId>),
    Followed(Box<Followed>),
}

impl Publication {
    /// Publishes the releases once they are signed, or leaves them in the working directory if more people must sign.
    pub(crate) fn ship(&mut self, context: &Context) -> Result<Shipment, Problem> {
        if let Some(signatures) = self.lacking.clone() {
            let stem = self.set.manifests().last().map(|last| file_stem(&last.component, &last.version));
            let directory = unused_path(&stem.unwrap_or_default());
            self.set.copy_to(&directory)?;
            return Ok(Shipment::Unsigned { directory, signatures: Box::new(signatures) });
        }
        self.publish(context).map_err(with_retry_hint)?;
        Ok(Shipment::UnderWay(self.rollouts()))
    }
}

/// Follows rollouts that go live in this order, and stops one that has failed. An earlier run may have published them.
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

impl Shipment {
    /// Waits for the rollouts that are under way. Where no request is served, it is no news that rules had no data.
    pub fn follow(&mut self, serves_nothing: bool, context: &Context) -> Result<(), Problem> {
        let Self::UnderWay(rollouts) = self else { return Ok(()) };
        let mut followed = follow(rollouts, Until::Wait, Naming::InBundles, context)?;
        if serves_nothing {
            followed.unwatched = None;
        }
        *self = Self::Followed(Box::new(followed));
        Ok(())
    }

    pub(crate) fn last_under_way(&self) -> Option<RolloutId> {
        let Self::UnderWay(rollouts) = self else { return None };
        rollouts.last().copied()
    }

    pub fn followed(&self) -> Option<&Followed> {
        let Self::Followed(followed) = self else { return None };
        Some(followed)
    }

    /// Returns where it waits for more signatures.
    pub fn directory(&self) -> Option<&PathBuf> {
        let Self::Unsigned { directory, .. } = self else { return None };
        Some(directory)
    }

    /// Returns the kind of problem that it is, if it has been stopped or waits.
    pub fn failure(&self) -> Option<ProblemKind> {
        match self {
            Self::Unsigned { .. } => Some(ProblemKind::Waiting),
            Self::Followed(followed) if followed.outcome != Outcome::Done => followed.failure(),
            Self::Followed(_) | Self::UnderWay(_) => None,
        }
    }
}

/// Returns `STEM.release`, or `STEM-2.release` and so on if that exists.
fn unused_path(stem: &str) -> PathBuf {
    let names = (1..=1_000).map(|number| match number {
        1 => format!("{stem}.release"),
        _ => format!("{stem}-{number}.release"),
    });
    names.map(PathBuf::from).find(|path| !path.exists()).unwrap_or_default()
}

fn with_retry_hint(error: PublishError) -> Problem {
    match error {
        PublishError::Upload(mut error) if error.kind == ProblemKind::Unreachable => {
            error.todo += "; then run the command again: what has arrived is not sent twice";
            error
        }
        other => other.into(),
    }
}
