//! The one path of a built release into the fleet, which `deploy`, `release publish`, `config publish` and `rollback` take.
//!
//! 1. [`Publisher::check`] checks a release or bundle. It is the only way to a [`Publication`].
//! 2. [`Publication::sign`] signs it with [`Publisher::keys`].
//! 3. [`Publication::publish`] hands it to an agent.
//! 4. [`Publisher::follow`] waits for the rollout.
//!
//! Between the steps a command shows, asks and reports in its own words. What differs within them is in [`procedure`].

pub mod acceptance;
mod admission;
mod checks;
pub mod component_checks;
pub mod environments;
mod failover;
mod homes;
mod hosts;
pub mod obstacles;
mod ports;
pub mod procedure;
pub mod signers;
mod space;
pub mod state;

use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::publish::{PublishSummary, publish_set};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::SignatureReview;
use groundswell_release::sign::sign;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::progress::ProgressDisplay;

use self::procedure::{KeyChoice, NO_CHECKS, Procedure};
use crate::catalog::audience::twin;
use crate::catalog::{title_of, tracked_rollout};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::following::{Followed, follow};
use crate::rollout::command::abort_failed;

pub const UNPUBLISHED: &str = "the release was not published";
/// How long it may take a release to arrive here that somebody gave to another agent at the same moment.
const TWIN_TIMEOUT: Duration = Duration::from_millis(1_500);
const TWIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A command that publishes to a fleet.
#[derive(Clone, Copy)]
pub struct Publisher<'a> {
    pub procedure: &'a Procedure,
    pub context: &'a Context,
    pub fleet: &'a FleetBundle,
    /// This is the command's `--force`.
    pub force: bool,
}

/// A release or bundle that has passed its first checks.
pub struct Publication<'a> {
    publisher: Publisher<'a>,
    /// A refusal begins with these words.
    what: &'a str,
    set: ReleaseSet,
    /// Each release has a list of what the checks so far have warned of.
    warnings: Vec<Vec<String>>,
    egress_permille: Option<u32>,
}

pub enum Signatures {
    Enough,
    /// More people must sign. This describes the first part that lacks signatures.
    Lacking(SignatureReview),
}

pub enum PublishError {
    /// The upload has failed, perhaps halfway. A command may add a hint on how to resume it.
    Upload(Problem),
    Other(Problem),
}

impl From<PublishError> for Problem {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Upload(error) | PublishError::Other(error) => error,
        }
    }
}

impl<'a> Publisher<'a> {
    /// Runs the checks that come before signing. `what` begins a refusal, as in "nothing was deployed".
    pub fn check(
        self,
        set: ReleaseSet,
        daemon: &Daemon,
        status: &AgentStatus,
        what: &'a str,
    ) -> Result<Publication<'a>, Problem> {
        let warnings = vec![Vec::new(); set.releases().len()];
        let mut publication = Publication { publisher: self, what, set, warnings, egress_permille: None };
        publication.run_checks(&self.procedure.first_checks, daemon, status)?;
        Ok(publication)
    }

    /// Opens the keys to sign with.
    pub fn keys(self) -> Result<Vec<AnySigner>, Problem> {
        let policy = self.fleet.newest_policy();
        match self.procedure.keys {
            KeyChoice::AllInPolicy => self.context.release_keys(policy),
            KeyChoice::UpToThreshold => {
                let mut keys = self.context.keys(RoleName::Release)?;
                // Which limited key fits is known only with the release.
                if keys.iter().any(|key| policy.limit_of(&key.public()).is_some()) {
                    return self.context.release_keys(policy);
                }
                if !self.context.has_named_keys() {
                    let signers =
                        choose_signers(policy, RoleName::Release, &keys, "cannot sign the settings")?;
                    let chosen: Vec<_> = signers.iter().map(|key| key.public()).collect();
                    keys.retain(|key| chosen.contains(&key.public()));
                }
                Ok(keys)
            }
        }
    }

    /// Follows rollouts that go live in this order. An earlier run of the command may have published them.
    pub fn follow(self, daemon: Daemon, rollouts: &[RolloutId]) -> Result<Followed, Problem> {
        let mut followed =
            follow(daemon, rollouts, self.procedure.follows_until, self.procedure.naming, self.context)?;
        followed.stop_if_failed(|rollout| abort_failed(rollout, self.context));
        Ok(followed)
    }
}

impl Publication<'_> {
    pub fn set(&self) -> &ReleaseSet {
        &self.set
    }

    /// Returns a list of warnings for each release. Those about a whole bundle are with its last part.
    pub fn warnings(&self) -> &[Vec<String>] {
        &self.warnings
    }

    /// Limits what the agent sends on while others can serve the release, in thousandths of the payload.
    pub fn limit_egress(&mut self, permille: u32) {
        self.egress_permille = Some(permille);
    }

    /// Signs every release with those of these keys that fit it.
    pub fn sign(&mut self, keys: &[AnySigner]) -> Result<Signatures, Problem> {
        let mut reviews = Vec::new();
        for release in self.set.releases_mut() {
            let keys =
                signers::fitting(keys, release.manifest(), self.publisher.fleet.newest_policy(), self.what)?;
            reviews.push(sign(release, self.publisher.fleet, &keys)?.signatures);
        }
        let lacking = reviews.into_iter().find(|signatures| !signatures.is_enough());
        Ok(lacking.map_or(Signatures::Enough, Signatures::Lacking))
    }

    /// Runs the last checks, and hands the signed releases to the agent. Returns a summary for each.
    pub fn publish(&mut self, daemon: &mut Daemon) -> Result<Vec<PublishSummary>, PublishError> {
        self.prepare_upload(daemon).map_err(PublishError::Other)?;
        let summaries = self.upload(daemon).map_err(PublishError::Upload)?;

        let mut watched = Vec::new();
        for (release, summary) in self.set.releases().iter().zip(&summaries) {
            if summary.news || self.publisher.procedure.watches_known_releases {
                watched.push(release);
            }
        }
        watch_for_twin(daemon, &watched).map_err(PublishError::Other)?;
        Ok(summaries)
    }

    fn prepare_upload(&mut self, daemon: &Daemon) -> Result<(), Problem> {
        let Publisher { procedure, fleet, .. } = self.publisher;
        if procedure.last_checks != NO_CHECKS {
            self.run_checks(&procedure.last_checks, daemon, &daemon.status()?)?;
        }
        if procedure.sends_fleet_documents {
            daemon.submit_bundle(fleet)?;
        }
        Ok(())
    }

    fn upload(&self, daemon: &mut Daemon) -> Result<Vec<PublishSummary>, Problem> {
        let progress = ProgressDisplay::new(self.publisher.context.screen);
        publish_set(&self.set, daemon, self.egress_permille, &|done, total| {
            if self.publisher.procedure.shows_upload {
                progress.set_bytes("sending", done, Some(total));
            }
        })
    }
}

/// Fails if another agent has taken a release with the same sequence at the same moment.
fn watch_for_twin(daemon: &Daemon, releases: &[&ReleaseDirectory]) -> Result<(), Problem> {
    if releases.is_empty() {
        return Ok(());
    }
    let began = Instant::now();
    // They are published, whatever becomes of this agent.
    while let Ok(AgentStatus { node, .. }) = daemon.status() {
        for release in releases {
            let manifest = release.manifest();
            if twin(&node, release.rollout(), manifest).is_some() {
                return Err(Problem::refused(
                    format!("{} will not be rolled out", title_of(manifest)),
                    format!(
                        "somebody else published {} at the same moment, so both releases stop",
                        manifest.component
                    ),
                    "the fleet keeps what it had: agree on the change, then build and publish it again",
                ));
            }
        }

        // Jurors that know both open neither.
        let has_opened = releases
            .iter()
            .any(|release| tracked_rollout(&node, release.rollout()).is_none_or(|rollout| rollout.open > 0));
        let is_alone = node.members.iter().all(|member| !member.linked);
        if has_opened || is_alone || began.elapsed() >= TWIN_TIMEOUT {
            break;
        }
        std::thread::sleep(TWIN_POLL_INTERVAL);
    }
    Ok(())
}
