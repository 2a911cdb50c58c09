//! Signs and publishes a rollback, and says what has come of it.

use std::path::{Path, PathBuf};

use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::{Review, review};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::truncated_list;

use super::draft::Draft;
use super::{Fleet, Rollback, RollbackPlan, data};
use crate::context::{Context, path_word};
use crate::deploy::variables::deployment::try_sending_ahead;
use crate::following::Followed;
use crate::publishing::PublishError;
use crate::rollout::find::RolloutSelector;
use crate::rollout::steer::listen_for_jurors;
use crate::saving::Saved;

const JURORS_SHOWN: usize = 5;

/// Each `review` is that of the named component's signed release.
pub enum RolledBack {
    Unchanged,
    /// It is not published, because that was asked for or because more people must sign.
    Saved {
        review: Box<Review>,
        directory: PathBuf,
        was_asked_for: bool,
    },
    /// It is on its way, beginning with the rollout `first`. `waits` says so if too few jurors are heard for it to begin.
    Published {
        review: Box<Review>,
        first: RolloutId,
        waits: Option<String>,
    },
    /// It restores data, and so was followed until that was saved.
    Restored {
        review: Box<Review>,
        followed: Box<Followed>,
        saved: Saved,
    },
}

impl RolledBack {
    /// Returns `None` if all that was asked for has happened.
    pub fn failure(&self) -> Option<ProblemKind> {
        match self {
            Self::Saved { was_asked_for: false, .. } => Some(ProblemKind::Failed),
            Self::Restored { followed, .. } if followed.failure().is_some() => followed.failure(),
            Self::Restored { saved, .. } if !saved.is_complete() => Some(ProblemKind::Failed),
            _ => None,
        }
    }
}

/// Says in one sentence whether the rollback was published.
pub fn headline(plan: &RollbackPlan, outcome: &RolledBack) -> String {
    let name = &plan.name;
    match outcome {
        RolledBack::Unchanged => plan.unchanged.clone().unwrap_or_default(),
        RolledBack::Saved { .. } => format!("the rollback to {name} is saved, not published"),
        RolledBack::Published { .. } | RolledBack::Restored { .. } => {
            format!("the rollback to {name} is published")
        }
    }
}

/// Returns the headline, and a line on what is still missing.
pub fn summary(plan: &RollbackPlan, outcome: &RolledBack, context: &Context) -> String {
    let missing = match outcome {
        RolledBack::Saved { directory, was_asked_for: false, .. } => {
            let sign = context.command_line(&format!("release sign {} --key FILE", path_word(directory)));
            format!("it needs more signatures: {sign}")
        }
        RolledBack::Published { waits: Some(waits), .. } => waits.clone(),
        RolledBack::Restored { followed, .. } if followed.failure().is_some() => {
            format!("it is not done: {}", followed.cause())
        }
        RolledBack::Restored { saved, .. } if !saved.is_complete() => {
            "it is done, but the restored data is not saved and copied yet".to_owned()
        }
        _ => return headline(plan, outcome),
    };
    format!("{}\n{missing}", headline(plan, outcome))
}

pub(super) fn release(
    request: &Rollback,
    plan: &RollbackPlan,
    draft: &mut Draft,
    fleet: &Fleet,
) -> Result<RolledBack, Problem> {
    let context = &fleet.context;
    let publication = &mut draft.publication;
    publication.sign(&draft.keys)?;
    draft.secrets_key.save(context)?;
    let review = Box::new(review_signed(plan, publication.set(), fleet)?);
    let rollouts = publication.rollouts();
    let first = rollouts[0];

    let usual = format!("{}-rollback-{}.release", request.component, first.0.short());
    let directory = request.out.clone().unwrap_or_else(|| usual.into());
    if request.out.is_some() || publication.lacks_signatures() {
        publication.set().copy_to(&directory)?;
        return Ok(RolledBack::Saved { review, directory, was_asked_for: request.out.is_some() });
    }

    let daemon = context.daemon()?;
    try_sending_ahead(publication.set(), &request.secrets_key, &daemon.status()?.node, context);
    daemon.submit_bundle(&fleet.bundle)?;
    publication.publish(context).map_err(|error| save_for_retry(error, publication.set(), &directory))?;
    if !plan.restores_state {
        return Ok(RolledBack::Published { review, first, waits: describe_absent_jurors(first, fleet) });
    }
    let (followed, saved) = data::wait(&rollouts, &plan.restored, daemon, context)?;
    Ok(RolledBack::Restored { review, followed: Box::new(followed), saved })
}

fn review_signed(plan: &RollbackPlan, set: &ReleaseSet, fleet: &Fleet) -> Result<Review, Problem> {
    let named = set.releases().iter().find(|release| release.rollout() == plan.rollout);
    let review = review(named.expect("BUG: the plan is of this draft"), &fleet.bundle, unix_seconds())?;
    Ok(Review { warnings: plan.named_warnings.clone(), ..review })
}

/// Saves a bundle whose upload has failed, since the parts that have arrived wait for exactly these others.
fn save_for_retry(error: PublishError, set: &ReleaseSet, directory: &Path) -> Problem {
    let PublishError::Upload(mut error) = error else { return error.into() };
    if set.bundle().is_some() && set.copy_to(directory).is_ok() {
        error.todo += &format!("; then send the rest with `swell release publish {}`", path_word(directory));
    }
    error
}

/// A rollback is urgent, and would wait silently if too few jurors are heard.
fn describe_absent_jurors(rollout: RolloutId, fleet: &Fleet) -> Option<String> {
    let absent = listen_for_jurors(&RolloutSelector::named(&rollout.to_string()), &fleet.context).ok()?;
    if absent.is_empty() {
        return None;
    }
    let wording = fleet.context.wording(&fleet.status.node);
    let names: Vec<String> = absent.iter().map(|node| wording.machine(node)).collect();
    let names = truncated_list(&names, JURORS_SHOWN);
    Some(format!("it waits, since too few machines are heard to decide: no word from {names}"))
}
