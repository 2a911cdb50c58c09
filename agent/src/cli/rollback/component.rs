//! What the fleet runs of one component, and the rollback that would take it back.

use std::path::Path;

use groundswell_agent::control::api::AgentStatus;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::review::{Review, review};
use groundswell_release::rollback::{Past, PastRelease, Rollback};

use super::{Fleet, RollbackArgs, UNSIGNED};
use crate::cli::agents::OutdatedAgents;
use crate::cli::clock;
use crate::cli::daemon::Daemon;
use crate::cli::failure::{CliError, Code};
use crate::cli::release::build::check_jury;
use crate::cli::release::{known_releases, obstacles};

const EXPIRES_DAYS: u32 = 30;

#[derive(Clone)]
pub(super) struct Component<'a> {
    pub(super) name: ComponentName,
    args: &'a RollbackArgs,
    fleet: &'a Fleet,
    node: &'a Status,
    past: Past,
}

impl<'a> Component<'a> {
    pub(super) fn read(
        name: &ComponentName,
        args: &'a RollbackArgs,
        fleet: &'a Fleet,
        daemon: &Daemon,
    ) -> Result<Self, CliError> {
        let archived = match daemon.request(async |client| client.releases(name).await) {
            Err(error) if error.code == Code::NotFound => Vec::new(),
            archived => archived?,
        };
        let past = Past::verify(name, &archived, &fleet.bundle);
        if past.releases.is_empty() {
            return Err(no_releases(name, &fleet.status).into());
        }
        Ok(Self { name: name.clone(), args, fleet, node: &fleet.status.node, past })
    }

    /// The newest first.
    fn rollouts(&self) -> impl Iterator<Item = &RolloutStatus> {
        self.node.rollouts.iter().rev().filter(|rollout| rollout.component == self.name)
    }

    /// The release that the fleet runs, or is on its way to.
    pub(super) fn present(&self) -> Option<&PastRelease> {
        let newest = self.rollouts().find(|rollout| rollout.ending != Some(Ending::Stopped))?;
        self.past.releases.iter().find(|one| one.rollout == newest.rollout)
    }

    /// Like [`Self::present`], but a rollback counts only once it has completed.
    pub(super) fn leaving(&self) -> Option<&PastRelease> {
        let live = self.rollouts().filter(|rollout| rollout.ending != Some(Ending::Stopped));
        let mut releases =
            live.filter_map(|rollout| self.past.releases.iter().find(|one| one.rollout == rollout.rollout));
        releases.find(|one| one.completed || !one.is_rollback())
    }

    pub(super) fn before(&self, release: &PastRelease) -> Result<PastRelease, Problem> {
        self.past.before(release)
    }

    fn running(&self) -> impl Iterator<Item = &PastRelease> {
        let reported = self.node.members.iter().flat_map(|member| &member.installed).map(|one| one.rollout);
        let live = self.rollouts().filter(|one| one.ending != Some(Ending::Stopped)).map(|one| one.rollout);
        let ids: std::collections::BTreeSet<RolloutId> = reported.chain(live).collect();
        self.past.releases.iter().filter(move |one| ids.contains(&one.rollout))
    }

    /// A running release that brings back earlier state when it is left for `target`.
    pub(super) fn restoring(&self, target: &PastRelease) -> Option<&PastRelease> {
        self.running().find(|one| one.restores_state() && !one.is_same_as(&target.manifest))
    }

    pub(super) fn target(&self) -> Result<PastRelease, Problem> {
        if let Some(name) = &self.args.target {
            return self.past.named(name);
        }
        let unclear = |why: String| {
            let todo = "name the version; `swell rollout list --all` shows them";
            Problem::usage("cannot tell which version to go back to", why, todo)
        };
        if let Some(stopped) = self.rollouts().next().filter(|newest| newest.ending == Some(Ending::Stopped))
        {
            return Err(unclear(format!(
                "{} was stopped, so machines leave it by themselves",
                stopped.version
            )));
        }
        match self.present() {
            // The command was repeated.
            Some(present) if present.is_rollback() && !present.completed => Ok(present.clone()),
            Some(present) => self.past.before(present),
            None => Err(unclear("the agent has not archived the present release".to_owned())),
        }
    }

    /// Machines report only what they run, but each also keeps the version before.
    fn seems_available(&self, target: &PastRelease) -> bool {
        let last_completed = self.past.releases.iter().filter(|one| one.completed).take(2);
        target.has_files
            || self.running().chain(last_completed).any(|one| one.manifest.tree == target.manifest.tree)
    }

    pub(super) fn check_target(&self, target: &PastRelease) -> Result<(), Problem> {
        let what = format!("cannot go back to {} {}", self.name, target.manifest.version);
        if target.withdrawn && !self.args.trust_removed_keys {
            let why = "keys that signed it were removed since, and no policy lists it as completed";
            let todo =
                format!("if you know that rollout {} is genuine, use --trust-removed-keys", target.rollout);
            return Err(Problem::refused(what, why, todo));
        }
        if !self.seems_available(target) && !self.args.force {
            let why =
                "no machine seems to have its files: this one does not, and no other reports running it";
            let todo =
                "use --force if another machine keeps more versions; otherwise build and publish it again";
            return Err(Problem::not_found(what, why, todo));
        }
        Ok(())
    }

    pub(super) fn draft(
        &self,
        target: &PastRelease,
        for_bundle: bool,
        out: &Path,
    ) -> Result<ReleaseDirectory, CliError> {
        let known = known_releases(self.node, &self.name).map(|(order, _)| order);
        let old = OutdatedAgents::of(self.node, AgentVersion::EXTENSIBLE);
        let rollback = Rollback {
            has_old_agents: !old.older.is_empty() || !old.unknown.is_empty(),
            bundle: &self.fleet.bundle,
            past: &self.past,
            target,
            leaving: &self.running().collect::<Vec<_>>(),
            known_orders: &known.collect::<Vec<_>>(),
            for_bundle,
            waves: self.args.waves,
            expires: clock::in_days(EXPIRES_DAYS),
        };
        let needs = rollback.needs_agent();
        let agents = OutdatedAgents::of(self.node, needs);
        if !needs.is_first() {
            let todo = "wait until `swell status` shows the members' agents, or ask another agent";
            check_jury(&self.fleet.bundle, &agents, &[], needs)
                .map_err(|error| Problem::refused(UNSIGNED, error.why, todo))?;
        }
        Ok(rollback.write(&agents.older, out)?)
    }

    pub(super) fn review(&self, release: &ReleaseDirectory, target: &PastRelease) -> Result<Review, Problem> {
        let mut review = review(release, &self.fleet.bundle, clock::now())?;
        let is_slowed =
            target.completed && !self.args.waves && !target.manifest.reboots() && review.targets.len() > 1;
        review.warnings.extend(obstacles::warnings(self.node, release.manifest()));
        let selects_others = self.present().is_some_and(|one| one.manifest.select != target.manifest.select);
        let cautions = [
            (
                !self.fleet.has_own_bundle,
                "the agent's policy was taken as the newest: name your bundle with --bundle",
            ),
            (
                self.past.rejected > 0,
                "the agent also offered releases that are not validly signed: check its machine",
            ),
            (!target.completed, "it is not known to have completed, so it goes by its own plan"),
            (is_slowed, "the policy's limits do not allow a single wave"),
            (selects_others, "it selects other machines than the present release does"),
            (
                !self.seems_available(target),
                "no machine seems to have its files: if none does, nothing switches",
            ),
        ];
        review
            .warnings
            .extend(cautions.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()));
        let live = self.rollouts().filter(|rollout| rollout.ending.is_none());
        review.warnings.extend(live.map(|one| {
            format!(
                "it supersedes {}, whose rollout is under way; trials that have begun run to their end, \
                 unless you run `swell rollout abort {}`",
                one.version,
                one.rollout.0.short()
            )
        }));
        review.warnings.extend(self.restoring(target).map(|leaving| {
            format!(
                "{} restores state: each machine snapshots its present data and replaces it with what {} left; \
                 where that snapshot is gone, the rollback fails",
                leaving.manifest.version, target.manifest.version
            )
        }));
        Ok(review)
    }
}

fn no_releases(component: &ComponentName, agent: &AgentStatus) -> Problem {
    let names: Vec<&str> = agent.node.rollouts.iter().map(|rollout| rollout.component.as_str()).collect();
    let todo = match nearest(component.as_str(), &names) {
        Some(near) if near != component.as_str() => format!("did you mean `{near}`?"),
        Some(_) => format!(
            "ask another agent with --socket; this one ({}) may be too old to keep any",
            agent.version
        ),
        None => "see the components with `swell rollout list`".to_owned(),
    };
    Problem::not_found(
        format!("cannot roll back {component}"),
        "the agent offers no signed release of it",
        todo,
    )
}
