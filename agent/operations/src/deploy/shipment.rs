//! Takes signed releases into the fleet, and follows them.

use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::review::SignatureReview;

use crate::context::Context;
use crate::following::{Followed, Naming, Outcome, Until};
use crate::publishing::follow::follow;
use crate::publishing::{Publication, PublishError, Signatures};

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

impl Shipment {
    /// Publishes the releases, unless they lack signatures.
    pub(super) fn begin(
        publication: &mut Publication,
        signatures: Signatures,
        context: &Context,
    ) -> Result<Self, Problem> {
        if let Signatures::Lacking(signatures) = signatures {
            return Ok(Self::Unsigned {
                directory: publication.leave_for_signers()?,
                signatures: signatures.into(),
            });
        }
        publication.publish(context).map_err(with_retry_hint)?;
        Ok(Self::UnderWay(publication.rollouts()))
    }

    /// Waits for the rollouts that are under way. Where no request is served, it is no news that rules had no data.
    pub(super) fn follow(&mut self, serves_nothing: bool, context: &Context) -> Result<(), Problem> {
        let Self::UnderWay(rollouts) = self else { return Ok(()) };
        let mut followed = follow(rollouts, Until::Wait, Naming::InBundles, context)?;
        if serves_nothing {
            followed = followed.without_rules();
        }
        *self = Self::Followed(Box::new(followed));
        Ok(())
    }

    pub fn last_under_way(&self) -> Option<RolloutId> {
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

fn with_retry_hint(error: PublishError) -> Problem {
    match error {
        PublishError::Upload(mut error) if error.kind == ProblemKind::Unreachable => {
            error.todo += "; then run the command again: what has arrived is not sent twice";
            error
        }
        other => other.into(),
    }
}
