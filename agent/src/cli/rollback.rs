//! `swell rollback`: releases an earlier version again, from the machines that still have it.

use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_agent::control::api::AgentStatus;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::Bundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::disk::NewDirectory;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::publish::publish;
use groundswell_release::review::{Review, review};
use groundswell_release::rollback::{Past, PastRelease, Rollback};
use groundswell_release::sign::sign;
use serde::Serialize;

use super::agents::OutdatedAgents;
use super::daemon::{Daemon, SocketArgs};
use super::failure::{CliError, Code};
use super::own_bundle::LocalBundleArgs;
use super::release::build::check_jury;
use super::release::review::render_review;
use super::release::{check_agent_knows_all_releases, known_releases};
use super::screen::{CommandOutput, Screen};
use super::signers::SignerArgs;
use super::{clock, prompt};

const EXPIRES_DAYS: u32 = 30;
const UNSIGNED: &str = "nothing was signed";

/// Releases an earlier version again, from the machines that still have it
#[derive(Args, Debug)]
#[command(
    mut_arg("trust_agent", |arg| arg.help("Use the agent's fleet bundle instead of your own")),
    after_help = "A version that once completed goes back everywhere at once. No build folder is needed.
If more people must sign, it is saved for `swell release sign` and `publish`.

EXAMPLES:
  swell rollback web 1.4.0 --key release.key
  swell rollback web --key release.key                # the version before
  swell rollback web 1.4.0 --key release.key --waves  # the careful way
  swell rollback web 1.4.0 --key alice.key --out back.release"
)]
pub(super) struct RollbackArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// The version, or its rollout's id [default: the last that completed before the present one]
    #[arg(value_name = "VERSION")]
    target: Option<String>,
    /// Key files of the release role, and of approvals
    #[arg(long, value_name = "FILE", required_unless_present = "signer")]
    key: Vec<PathBuf>,
    /// Use the waves and times that the version was first released with
    #[arg(long)]
    waves: bool,
    /// Save it as a release directory instead of publishing it
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Release it even if it is the present version, or no machine seems to have its files
    #[arg(long)]
    force: bool,
    /// Accept a version whose keys were removed from the policy since
    #[arg(long)]
    trust_removed_keys: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    signers: SignerArgs,
    #[command(flatten)]
    own: LocalBundleArgs,
    #[command(flatten)]
    socket: SocketArgs,
}

#[derive(Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Outcome {
    Unchanged,
    Published { review: Review },
    Saved { directory: PathBuf, review: Review },
}

#[derive(Serialize)]
struct Report<'a> {
    version: &'a str,
    rollout: RolloutId,
    restores_state: bool,
    #[serde(flatten)]
    outcome: Outcome,
}

pub(super) fn run(args: &RollbackArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    let mut daemon = args.socket.daemon()?;
    let fleet = Fleet::read(args, &daemon)?;
    let target = fleet.target()?;
    let version = &target.manifest.version;
    if let Some(present) = fleet.present().filter(|one| one.is_same_as(&target.manifest) && !args.force) {
        let state = if present.completed { "the fleet's version" } else { "being rolled out" };
        let text = format!("{} {version} is {state} already; --force releases it again\n", args.component);
        let report =
            Report { version, rollout: present.rollout, restores_state: false, outcome: Outcome::Unchanged };
        return Ok(CommandOutput::new(text, &report));
    }
    fleet.check_target(&target)?;
    let keys = args.signers.read(&args.key, &[])?;
    let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
    let mut release = fleet.draft(&target, scratch.path())?;
    let restores_state = fleet.restoring(&target).is_some();
    if !screen.json || prompt::is_interactive() {
        prompt::print_note(&fleet.describe(&release, &target, screen)?);
    }
    // A script that names its version needs no --yes, unless data is replaced.
    if !args.yes && (prompt::is_interactive() || restores_state || args.target.is_none()) {
        prompt::confirm(&format!("Go back to {} {version}?", args.component), UNSIGNED)?;
    }
    sign(&mut release, &fleet.bundle, &keys)?;
    let (text, outcome) = fleet.deliver(&release, fleet.review(&release, &target)?, &mut daemon)?;
    let success = args.out.is_some() || matches!(outcome, Outcome::Published { .. });
    let report = Report { version, rollout: release.rollout(), restores_state, outcome };
    Ok(CommandOutput::new(text, &report).with_success(success))
}

/// What is known of the component in the fleet.
struct Fleet<'a> {
    args: &'a RollbackArgs,
    bundle: Bundle,
    has_own_bundle: bool,
    node: Status,
    past: Past,
}

impl<'a> Fleet<'a> {
    fn read(args: &'a RollbackArgs, daemon: &Daemon) -> Result<Self, CliError> {
        let status = daemon.status()?;
        check_agent_knows_all_releases(&status, UNSIGNED)?;
        // An agent can hide newer policies but not invent any: a signature names the digest of the first.
        let mut bundle = daemon.bundle()?;
        let own = args.own.read(&args.key, &[], bundle.fleet())?;
        if let Some(own) = &own {
            bundle = own.bundle.clone().newer_of(&bundle).map_err(|why| {
                let todo = "name the socket of an agent of your fleet, or the right bundle with --bundle";
                Problem::bad_input("your fleet bundle and the agent disagree", why, todo)
            })?;
        }
        let archived = match daemon.request(async |client| client.releases(&args.component).await) {
            Err(error) if error.code == Code::NotFound => Vec::new(),
            archived => archived?,
        };
        let past = Past::verify(&args.component, &archived, &bundle);
        if past.releases.is_empty() {
            return Err(no_releases(&args.component, &status).into());
        }
        Ok(Self { args, bundle, has_own_bundle: own.is_some(), node: status.node, past })
    }

    /// The newest first.
    fn rollouts(&self) -> impl Iterator<Item = &RolloutStatus> {
        self.node.rollouts.iter().rev().filter(|rollout| rollout.component == self.args.component)
    }

    /// The release that the fleet runs, or is on its way to.
    fn present(&self) -> Option<&PastRelease> {
        let newest = self.rollouts().find(|rollout| rollout.ending != Some(Ending::Stopped))?;
        self.past.releases.iter().find(|one| one.rollout == newest.rollout)
    }

    fn running(&self) -> impl Iterator<Item = &PastRelease> {
        let reported = self.node.members.iter().flat_map(|member| &member.installed).map(|one| one.rollout);
        let live = self.rollouts().filter(|one| one.ending != Some(Ending::Stopped)).map(|one| one.rollout);
        let ids: std::collections::BTreeSet<RolloutId> = reported.chain(live).collect();
        self.past.releases.iter().filter(move |one| ids.contains(&one.rollout))
    }

    /// A running release that brings back earlier state when it is left for `target`.
    fn restoring(&self, target: &PastRelease) -> Option<&PastRelease> {
        self.running().find(|one| one.restores_state() && !one.is_same_as(&target.manifest))
    }

    fn target(&self) -> Result<PastRelease, Problem> {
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

    fn check_target(&self, target: &PastRelease) -> Result<(), Problem> {
        let what = format!("cannot go back to {} {}", self.args.component, target.manifest.version);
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

    fn draft(&self, target: &PastRelease, out: &Path) -> Result<ReleaseDirectory, CliError> {
        let known = known_releases(&self.node, &self.args.component).map(|(order, _)| order);
        let old = OutdatedAgents::of(&self.node, AgentVersion::EXTENSIBLE);
        let rollback = Rollback {
            has_old_agents: !old.older.is_empty() || !old.unknown.is_empty(),
            bundle: &self.bundle,
            past: &self.past,
            target,
            leaving: &self.running().collect::<Vec<_>>(),
            known_orders: &known.collect::<Vec<_>>(),
            waves: self.args.waves,
            expires: clock::in_days(EXPIRES_DAYS),
        };
        let needs = rollback.needs_agent();
        let agents = OutdatedAgents::of(&self.node, needs);
        if !needs.is_first() {
            let todo = "wait until `swell status` shows the members' agents, or ask another agent";
            check_jury(&self.bundle, &agents, &[], needs)
                .map_err(|error| Problem::refused(UNSIGNED, error.why, todo))?;
        }
        Ok(rollback.write(&agents.older, out)?)
    }

    fn describe(
        &self,
        release: &ReleaseDirectory,
        target: &PastRelease,
        screen: Screen,
    ) -> Result<String, Problem> {
        let text = render_review(&self.review(release, target)?, Screen { colour: false, ..screen });
        Ok(text.trim_end().to_owned())
    }

    fn review(&self, release: &ReleaseDirectory, target: &PastRelease) -> Result<Review, Problem> {
        let mut review = review(release, &self.bundle, clock::now())?;
        let is_slowed = target.completed && !self.args.waves && review.targets.len() > 1;
        let selects_others = self.present().is_some_and(|one| one.manifest.select != target.manifest.select);
        let cautions = [
            (
                !self.has_own_bundle,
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

    /// Publishes the signed release, or saves it for further signers.
    fn deliver(
        &self,
        release: &ReleaseDirectory,
        review: Review,
        daemon: &mut Daemon,
    ) -> Result<(String, Outcome), CliError> {
        let (component, manifest) = (&self.args.component, release.manifest());
        let name = format!("the rollback to {component} {}", manifest.version);
        if review.signatures.is_enough() && self.args.out.is_none() {
            // The prompts may have taken long, and two releases of one sequence stop each other.
            if known_releases(&daemon.status()?.node, component).any(|(order, _)| order >= manifest.order) {
                let (why, todo) =
                    ("another release arrived meanwhile", "see `swell rollout list`, then try again");
                return Err(Problem::refused(format!("{name} was not published"), why, todo).into());
            }
            daemon.submit_bundle(&self.bundle)?;
            publish(release, daemon, None, &|_, _| {})?;
            let text =
                format!("{name} is published\nnext: swell rollout explain {}\n", release.rollout().0.short());
            return Ok((text, Outcome::Published { review }));
        }
        let default = || format!("{component}-rollback-{}.release", release.rollout().0.short()).into();
        let directory = self.args.out.clone().unwrap_or_else(default);
        save(release, &directory)?;
        let path = directory.display();
        let first = match review.signatures.is_enough() {
            true => String::new(),
            false => format!("it needs more signatures: swell release sign {path} --key FILE\n"),
        };
        let text = format!("{name} is saved, not published\n{first}next: swell release publish {path}\n");
        Ok((text, Outcome::Saved { directory, review }))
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

fn save(release: &ReleaseDirectory, directory: &Path) -> Result<(), Problem> {
    let pending = NewDirectory::begin(directory)?;
    let copy =
        |file: std::fs::DirEntry| std::fs::copy(file.path(), pending.path().join(file.file_name())).map(drop);
    let copied =
        std::fs::read_dir(release.path()).and_then(|mut files| files.try_for_each(|file| copy(file?)));
    copied.map_err(|error| Problem::writing(directory, &error))?;
    pending.finish()
}
