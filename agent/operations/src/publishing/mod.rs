//! The one path of a built release into the fleet, whichever command has made it.
//!
//! 1. [`Publication::check`], in `checks.rs`, checks a release or bundle. It is the only way to a [`Publication`].
//! 2. [`Publication::outline`] is its part of the plan that the operator agrees to.
//! 3. [`Publication::sign`] signs it with the [`keys`].
//! 4. [`Publication::publish`] hands it to an agent, unless another release has come first. `Publication::ship` does
//!    that too, or leaves it for further signers.

pub(crate) mod acceptance;
mod admission;
mod checks;
pub(crate) mod component_checks;
mod contact;
pub mod environments;
mod failover;
mod homes;
mod hosts;
pub mod obstacles;
mod ports;
mod shipment;
pub mod signers;
mod space;
pub mod state;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_explain::outline::Outline;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::publish::{PublishSummary, publish_set};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::SignatureReview;
use groundswell_release::sign::{SignOutcome, sign};

use self::checks::Findings;
pub use self::shipment::{Shipment, follow};
use crate::catalog::audience::{is_overtaken_since, twin};
use crate::catalog::{title_of, tracked_rollout};
use crate::context::Context;
use crate::daemon::Daemon;

pub(crate) const UNPUBLISHED: &str = "the release was not published";
/// How long it may take a release to arrive here that somebody gave to another agent at the same moment.
const TWIN_TIMEOUT: Duration = Duration::from_millis(1_500);
const TWIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Where the content of a release comes from. Nothing else decides how it is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    New,
    /// The fleet has had it: a rollback or a reissue. No check of new content may stand in its way.
    Repeated,
}

/// What a command says about the release that it publishes.
#[derive(Clone, Debug)]
pub struct Terms {
    pub origin: Origin,
    /// This is the command's `--force`.
    pub force: bool,
    /// A refusal begins with these words, as in "nothing was deployed".
    pub what: String,
}

/// A release or bundle that has passed the checks.
pub struct Publication {
    set: ReleaseSet,
    terms: Terms,
    fleet: FleetBundle,
    /// The releases of its components that the agent knew at the first check.
    known: BTreeSet<RolloutId>,
    findings: Findings,
    /// Each release has here the warnings that quote a measurement. They are made once, since they would differ each time.
    measured: Vec<Vec<String>>,
    egress_permille: Option<u32>,
    /// This describes the first part that more people must sign.
    lacking: Option<SignatureReview>,
    /// This is set once the agent has the release.
    outcome: Option<Result<Vec<PublishSummary>, Problem>>,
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

impl Publication {
    pub fn set(&self) -> &ReleaseSet {
        &self.set
    }

    /// Returns the rollouts in the order in which they go live.
    pub fn rollouts(&self) -> Vec<RolloutId> {
        self.set.releases().iter().map(ReleaseDirectory::rollout).collect()
    }

    /// Returns the warnings about one release of the set. Those about a whole bundle are with its last part.
    pub(crate) fn warnings_of(&self, index: usize) -> Vec<String> {
        [self.findings.warnings[index].as_slice(), &self.measured[index]].concat()
    }

    /// Returns all warnings, each once.
    pub fn warnings(&self) -> Vec<String> {
        distinct((0..self.set.releases().len()).flat_map(|index| self.warnings_of(index)))
    }

    /// Returns what gets signed, the risks and the warnings. The command adds its steps.
    pub fn outline(&self) -> Outline {
        let risks = self.findings.risks.clone();
        let mut warnings = self.warnings();
        warnings.retain(|warning| !risks.contains(warning));
        let signs = self.set.manifests().map(describe_signed).collect();
        Outline { signs, risks, warnings, ..Outline::default() }
    }

    /// Limits what the agent sends on while others can serve the release, in thousandths of the payload.
    pub(crate) fn limit_egress(&mut self, permille: u32) {
        self.egress_permille = Some(permille);
    }

    pub fn sign(&mut self, keys: &[AnySigner]) -> Result<(), Problem> {
        let outcomes = sign_set(&mut self.set, keys, &self.fleet, &self.terms.what)?;
        self.lacking =
            outcomes.into_iter().map(|outcome| outcome.signatures).find(|signed| !signed.is_enough());
        Ok(())
    }

    /// Whether more people must sign than have in [`Self::sign`].
    pub(crate) fn lacks_signatures(&self) -> bool {
        self.lacking.is_some()
    }

    /// Hands the signed releases to the agent, and returns a summary for each. Once the agent has them, every further call
    /// returns the same.
    pub fn publish(&mut self, context: &Context) -> Result<Vec<PublishSummary>, PublishError> {
        if let Some(outcome) = &self.outcome {
            return outcome.clone().map_err(PublishError::Other);
        }
        // Questions and passphrases may have taken long.
        let mut daemon = context.daemon().map_err(PublishError::Other)?;
        let status = daemon.status().map_err(PublishError::Other)?;
        self.refuse_overtaken(&status.node).map_err(PublishError::Other)?;
        let summaries = self.upload(&mut daemon, context).map_err(PublishError::Upload)?;

        let releases = self.set.releases().iter();
        let new: Vec<_> = releases.filter(|release| !self.known.contains(&release.rollout())).collect();
        let outcome = watch_for_twin(&daemon, &new).map(|()| summaries);
        self.outcome.insert(outcome).clone().map_err(PublishError::Other)
    }

    /// Refuses a release that would stop another of its sequence, or that a later one has made pointless.
    fn refuse_overtaken(&self, node: &Status) -> Result<(), Problem> {
        for release in self.set.releases() {
            if is_overtaken_since(node, &self.known, release.rollout(), release.manifest()) {
                let why = format!("another release of {} arrived meanwhile", release.manifest().component);
                let todo = "see `swell rollout list`, then try again";
                return Err(Problem::refused(&self.terms.what, why, todo));
            }
        }
        Ok(())
    }

    fn upload(&self, daemon: &mut Daemon, context: &Context) -> Result<Vec<PublishSummary>, Problem> {
        let meter = context.observer.meter();
        let report = |done, total| meter.set_bytes("sending", done, Some(total));
        publish_set(&self.set, daemon, self.egress_permille, &report)
    }
}

/// Opens the keys that releases are signed with.
pub fn keys(fleet: &FleetBundle, context: &Context) -> Result<Vec<AnySigner>, Problem> {
    let policy = fleet.newest_policy();
    // A command that also gives orders, or signs a member list, names keys that a release would refuse.
    let is_of_other_role = |key: &AnySigner| {
        let key = key.public();
        let approves = policy.approvals().iter().any(|approval| approval.keys.contains(&key))
            || policy.emergency().is_some_and(|role| role.keys.contains(&key));
        let is_listed = RoleName::ALL.into_iter().any(|role| policy.lists(role, &key));
        is_listed && !approves && !policy.lists(RoleName::Release, &key)
    };
    let mut keys = context.release_keys(policy)?;
    // If none would remain, signing says what is wrong with them.
    if !keys.iter().all(is_of_other_role) {
        keys.retain(|key| !is_of_other_role(key));
    }
    Ok(keys)
}

/// Signs every release with those of the keys that fit it.
pub(crate) fn sign_set(
    set: &mut ReleaseSet,
    keys: &[AnySigner],
    fleet: &FleetBundle,
    what: &str,
) -> Result<Vec<SignOutcome>, Problem> {
    let mut outcomes = Vec::new();
    for release in set.releases_mut() {
        let keys = signers::fitting(keys, release.manifest(), fleet.newest_policy(), what)?;
        outcomes.push(sign(release, fleet, &keys)?);
    }
    Ok(outcomes)
}

/// Returns each warning once, in their order.
pub(crate) fn distinct(warnings: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    warnings.into_iter().filter(|warning| seen.insert(warning.clone())).collect()
}

/// Names a release in the list of what gets signed.
pub(crate) fn describe_signed(manifest: &Manifest) -> String {
    let kind = if manifest.rolls_back { "rollback to" } else { "release" };
    let audience = audiences::suffix(&manifest.select);
    format!("the {kind} {}{audience}, with sequence {}", title_of(manifest), manifest.order.sequence)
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
