//! `swell rollback`: releases an earlier version again, from the machines that still have it.
//!
//! [`rollback::plan`] decides what goes back, and `step.rs` writes each release. They then take the path in
//! [`crate::publishing`].

mod component;
mod data;
mod processes;
pub mod secrets;
mod step;
mod variables;

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_application::plan::rollback::{self, Archive, UNSIGNED};
use groundswell_explain::health::effects::Effects;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::parent;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::losses::Loss;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::{ReleaseSet, combine};
use groundswell_release::review::{Review, SignatureReview, review};
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, truncated_list};
use serde::Serialize;

use self::processes::{Processes, draft_ending};
use self::step::Step;
use crate::agent_trust::AgentTrust;
use crate::catalog::predecessors::Predecessors;
use crate::catalog::{Agent, model};
use crate::context::{Context, path_word};
use crate::daemon::Daemon;
use crate::deploy::variables::deployment::try_sending_ahead;
use crate::options::{AudienceArgs, parse_note};
use crate::publishing::{self, Origin, Publication, PublishError, Terms};
use crate::release::bundle::PartReport;
use crate::release::review::{Signers, render_reviews};
use crate::risks::Risk;
use crate::rollout::command::{listen_for_jurors, promote_to_all};
use crate::rollout::find::RolloutSelector;
use crate::secrets_key::SecretsKey;

/// Rolls a component back to an earlier version
#[derive(Args, Debug)]
#[command(
    after_help = "A rollback to a version that once completed reaches all machines at once. No build directory is needed.
A rollback that restores data is followed until that data has a snapshot and copies. If more people must sign, the \
rollback is saved for `swell release sign` and `publish`.

EXAMPLES:
  swell rollback web 1.4.0
  swell rollback web                               # the previous version
  swell rollback web --ring staging                # only there
  swell rollback web 1.4.0 --waves                 # in waves, with trials
  swell rollback web --whole                       # with its bundle
  swell rollback swell installed                   # the agent of the package
  swell rollback web 1.4.0 --key alice.key --out back.release"
)]
pub struct RollbackArgs {
    /// The component, or an application with all its processes
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// The version, or its rollout's id [default: the last that completed before the current one]
    #[arg(value_name = "VERSION")]
    target: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    /// Use the waves and times that the version was first released with
    #[arg(long)]
    waves: bool,
    /// Also roll back the other parts of its bundle, in reverse order
    #[arg(long)]
    whole: bool,
    /// Save it as a release directory instead of publishing it
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Release it even if it is the current version, no machine seems to have its files, or the installed agent seems
    /// too old
    #[arg(long)]
    force: bool,
    /// For settings: also roll back the secrets to that version, instead of keeping the newest
    #[arg(long)]
    old_secrets: bool,
    #[command(flatten)]
    secrets_key: SecretsKey,
    /// Accept a version signed by keys that have since been removed from the policy
    #[arg(long)]
    trust_removed_keys: bool,
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, value_parser = parse_note)]
    reason: String,
    /// Only show what would happen; sign nothing
    #[arg(long, conflicts_with = "out")]
    dry_run: bool,
    /// Show the full details of what is signed
    #[arg(long)]
    all: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    own: AgentTrust,
}

#[derive(Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Outcome {
    Unchanged,
    /// `target` is the earlier rollout.
    DryRun {
        target: RolloutId,
        effects: Vec<String>,
        /// The positions in `effects` of those that warn of downtime.
        downtime_effects: Vec<usize>,
        warnings: Vec<String>,
        text: String,
    },
    Published {
        review: Review,
    },
    Saved {
        directory: PathBuf,
        review: Review,
    },
}

#[derive(Serialize)]
struct Report<'a> {
    version: &'a str,
    rollout: RolloutId,
    restores_state: bool,
    #[serde(flatten)]
    outcome: Outcome,
    /// The parts of a bundle are listed in the order in which they go back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<PartReport>,
    /// Without it, this says where the other parts of the bundle would go.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rest: Vec<OtherPart>,
}

#[derive(Clone, Serialize)]
struct OtherPart {
    component: ComponentName,
    version: String,
}

/// What is known of the fleet.
struct Fleet {
    bundle: FleetBundle,
    has_local_bundle: bool,
    /// This has the directory of the own bundle, if there is one.
    context: Context,
    status: AgentStatus,
    model: groundswell_application::Fleet,
    archive: Archive,
}

/// What goes back, and what does not.
struct Choice<'a> {
    args: &'a RollbackArgs,
    fleet: &'a Fleet,
    /// This is the step of the component on the command line. It is among `steps` too.
    named: Step<'a>,
    steps: Vec<Step<'a>>,
    /// Their steps are among `steps` too.
    processes: Processes<'a>,
    /// The certificates of these host names return, in the first of `steps`.
    certified: Vec<String>,
    rest: Vec<OtherPart>,
    warnings: Vec<String>,
}

/// What the operator sees before signing.
struct Preview {
    reviews: String,
    /// The warnings that `reviews` shows.
    warnings: Vec<String>,
    effects: Effects,
}

impl Preview {
    fn describe(&self, args: &RollbackArgs) -> String {
        let mut lines = self.effects.lines.clone();
        if args.all {
            lines.insert(0, self.reviews.clone());
        } else {
            lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        }
        lines.join("\n")
    }
}

pub fn run(args: &RollbackArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let fleet = Fleet::read(args, &daemon, context)?;
    let mut choice = Choice::make(args, &fleet)?;
    if let Some(present) = choice.already_there() {
        return Ok(choice.unchanged_output(present));
    }
    for step in &choice.steps {
        step.check_target()?;
    }

    let keys = publishing::keys(&fleet.bundle, context)?;
    let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
    let set = choice.draft(&daemon, scratch.path())?;
    let unpublished = format!("the rollback to {} was not published", set.name());
    let terms = Terms { origin: Origin::Repeated, force: args.force, what: unpublished };
    let mut publication = Publication::check(set, terms, &fleet.bundle, &fleet.status, context)?;
    choice.warnings.extend(publication.warnings());

    let preview = choice.preview(publication.set(), context)?;
    if args.dry_run {
        return Ok(choice.dry_run_output(publication.set(), preview));
    }
    if !context.screen.json || prompt::is_interactive() {
        prompt::print_note(&preview.describe(args));
    }
    if choice.needs_confirmation() {
        prompt::confirm(&format!("Roll back to {}?", publication.set().name()), UNSIGNED)?;
    }

    publication.sign(&keys)?;
    let review = choice.reviews(publication.set())?.swap_remove(choice.named_index(publication.set()));
    let directory = args.directory_for(publication.set());
    if args.out.is_some() || !review.signatures.is_enough() {
        let text = save(publication.set(), &directory, &review.signatures, &fleet.context)?;
        let output = choice.output(publication.set(), text, Outcome::Saved { directory, review });
        return Ok(output.with_success(args.out.is_some()));
    }

    try_sending_ahead(publication.set(), &args.secrets_key, &daemon.status()?.node, &fleet.context);
    daemon.submit_bundle(&fleet.bundle)?;
    publication.publish(context).map_err(|error| save_for_retry(error, publication.set(), &directory))?;
    let set = publication.set();
    let mut text = format!("the rollback to {} is published\n", set.name());
    if !choice.restores_state() {
        text += &fleet.offer_way_on(&short_id(set), args);
        return Ok(choice.output(set, text, Outcome::Published { review }));
    }

    let (followed, saved) = data::wait(set, &choice.steps, daemon, context)?;
    text += &followed.describe(context);
    text += &saved.describe(context.screen);
    let failure = followed.failure().or((!saved.is_complete()).then_some(ProblemKind::Failed));
    Ok(choice.output(set, text, Outcome::Published { review }).with_failure(failure))
}

impl<'a> Choice<'a> {
    fn make(args: &'a RollbackArgs, fleet: &'a Fleet) -> Result<Self, Problem> {
        if args.component.is_os() {
            return Err(Problem::refused(
                format!("cannot roll back {}", args.component),
                "an upgrade of the operating system cannot be undone",
                "on a machine that it has harmed, `swell status` shows the command for a downgrade",
            ));
        }
        let request = rollback::Request {
            name: &args.component,
            version: args.target.as_deref(),
            scope: &args.audience.select(),
            whole: args.whole,
            takes_names: fleet.context.accepts(Risk::TakenName),
        };
        let plan = rollback::plan(&fleet.model, &fleet.archive, &request)?;

        let mut warnings = plan.warnings;
        let mut steps = Vec::new();
        let mut certified = Vec::new();
        for (host, planned) in plan.certificates {
            match planned.map(|planned| Step::new(planned, args, fleet)).transpose()? {
                Some(step) if step.check_target().is_ok() => {
                    steps.push(step);
                    certified.push(host);
                }
                _ => warnings.push(format!(
                    "{host} has no certificate any more, and is not served until `swell deploy` of that version brings one"
                )),
            }
        }
        for planned in plan.steps {
            steps.push(Step::new(planned, args, fleet)?);
        }

        let mut rest = Vec::new();
        for step in plan.rest {
            rest.push(OtherPart {
                component: step.component().clone(),
                version: step.target.manifest.version.clone(),
            });
        }
        let named = Step::new(plan.named, args, fleet)?;
        let processes = Processes::among(&steps, plan.processes);
        Ok(Self { args, fleet, named, steps, processes, certified, rest, warnings })
    }

    /// Returns the named component's present release, if there is nothing to do.
    fn already_there(&self) -> Option<&PastRelease> {
        if self.args.force
            || !self.processes.ending.is_empty()
            || self.steps.iter().any(|step| step.already_there().is_none())
        {
            return None;
        }
        let present = self.named.already_there()?;
        // An earlier rollback to the same version may have kept the newest secrets.
        if self.args.old_secrets && !present.is_same_as(&self.named.target.manifest) {
            return None;
        }
        Some(present)
    }

    /// Writes the unsigned rollback into `scratch`: a bundle if it has several steps.
    fn draft(&mut self, daemon: &Daemon, scratch: &Path) -> Result<ReleaseSet, Problem> {
        let mut releases = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let folder = scratch.join(index.to_string());
            // It may come to hold decrypted settings.
            DirBuilder::new()
                .mode(0o700)
                .create(&folder)
                .map_err(|error| Problem::writing(&folder, &error))?;
            let plain = step.draft(self.steps.len() + self.processes.ending.len(), &folder)?;

            let manifest = plain.manifest();
            let agent = Agent { daemon, node: &self.fleet.status.node };
            let present = Predecessors::at(agent, &manifest.component, &manifest.select, &self.fleet.bundle);
            if let Some(loss) = worst_loss(&present.in_force, manifest) {
                self.warnings.push(loss.effect().to_owned());
            }
            releases.push(variables::revise(plain, step, &present, agent, &folder, &mut self.warnings)?);
        }

        for process in &self.processes.ending {
            releases.push(draft_ending(process, &self.named, daemon, scratch)?);
        }
        // A process that was renamed ends before it returns under its old name.
        releases.sort_by_key(|release| self.processes.returning.contains(&release.manifest().component));

        if releases.len() == 1 {
            return Ok(releases.remove(0).into());
        }
        Ok(combine(&releases, &[], &scratch.join("bundle"))?.bundle)
    }

    /// Returns `None` for a process that ends.
    fn step_of(&self, manifest: &Manifest) -> Option<&Step<'a>> {
        self.steps.iter().find(|step| step.component.name == manifest.component)
    }

    fn named_index(&self, set: &ReleaseSet) -> usize {
        set.manifests().position(|part| part.component == self.args.component).unwrap_or(0)
    }

    fn restores_state(&self) -> bool {
        self.steps.iter().any(|step| step.restoring().is_some())
    }

    fn needs_confirmation(&self) -> bool {
        if self.args.yes {
            return false;
        }
        // A script that names its version needs no --yes, unless data is replaced.
        let own_steps = 1 + self.processes.steps.len() + self.certified.len();
        let names_all_versions = self.args.target.is_some() && self.steps.len() == own_steps;
        prompt::is_interactive() || !names_all_versions || self.restores_state()
    }

    /// Reviews each release. The warnings about the whole rollback go with the named component.
    fn reviews(&self, set: &ReleaseSet) -> Result<Vec<Review>, Problem> {
        let mut reviews = Vec::new();
        for release in set.releases() {
            reviews.push(match self.step_of(release.manifest()) {
                Some(step) => step.review(release)?,
                None => review(release, &self.fleet.bundle, unix_seconds())?,
            });
        }
        reviews[self.named_index(set)].warnings.extend_from_slice(&self.warnings);
        Ok(reviews)
    }

    fn preview(&self, set: &ReleaseSet, context: &Context) -> Result<Preview, Problem> {
        let reviews = self.reviews(set)?;
        let mut effects = Effects::default();
        for review in &reviews {
            let mut details = self.processes.steps.iter().chain(&self.steps[..self.certified.len()]);
            if !details.any(|step| step.component.name == review.manifest.component)
                && let Some(step) = self.step_of(&review.manifest)
            {
                step.add_effects(review, &mut effects);
            }
        }
        self.processes.add_effects(&mut effects);
        for host in &self.certified {
            effects.lines.push(format!("{host} gets back the certificate that was removed"));
        }
        let left_out = reviews[0].left_out.len() as u64;
        if left_out > 0 {
            let machines = count(left_out, "machine");
            effects.lines.push(format!(
                "it leaves out {machines} with too old an agent, where nothing changes: to reach all, name a version that they have run"
            ));
        }

        let text = render_reviews(set, &reviews, Signers::Hidden, &context.names());
        let mut warnings = Vec::new();
        for warning in reviews.into_iter().flat_map(|review| review.warnings) {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        Ok(Preview { reviews: text.trim_end().to_owned(), warnings, effects })
    }

    fn report(&self, rollout: RolloutId, outcome: Outcome) -> Report<'_> {
        Report {
            version: &self.named.target.manifest.version,
            rollout,
            restores_state: self.restores_state(),
            outcome,
            parts: Vec::new(),
            rest: Vec::new(),
        }
    }

    fn unchanged_output(&self, present: &PastRelease) -> CommandOutput {
        let state = if present.completed { "the fleet's version" } else { "being rolled out" };
        let text = format!("{} is {state} already; --force releases it again\n", self.named);
        let report = Report { restores_state: false, ..self.report(present.rollout, Outcome::Unchanged) };
        CommandOutput::new(text, &report)
    }

    fn dry_run_output(&self, set: &ReleaseSet, preview: Preview) -> CommandOutput {
        let text = preview.describe(self.args) + "\n";
        let outcome = Outcome::DryRun {
            target: self.named.target.rollout,
            downtime_effects: preview.effects.downtime_lines().to_vec(),
            effects: preview.effects.lines,
            warnings: preview.warnings,
            text: preview.reviews,
        };
        CommandOutput::new(text, &self.report(set.releases()[self.named_index(set)].rollout(), outcome))
    }

    /// Reports a signed rollback, and says how the rest of its bundle can follow.
    fn output(&self, set: &ReleaseSet, mut text: String, outcome: Outcome) -> CommandOutput {
        if !self.rest.is_empty() {
            text += "the rest of its bundle rolls back, in this order, with:\n";
            let options = audiences::options(&self.args.audience.select());
            for OtherPart { component, version } in &self.rest {
                text += &format!("  swell rollback {component} {version}{options}\n");
            }
        }
        let mut report = self.report(set.releases()[self.named_index(set)].rollout(), outcome);
        report.rest = self.rest.clone();
        if self.args.whole || set.bundle().is_some() {
            report.parts = set.releases().iter().map(PartReport::of).collect();
        }
        CommandOutput::new(text, &report)
    }
}

fn worst_loss(present: &[PastRelease], target: &Manifest) -> Option<Loss> {
    let after = target.definition.as_deref();
    present.iter().filter_map(|release| Loss::between(release.manifest.definition.as_deref(), after)).min()
}

/// Returns the id of the rollout that goes first.
fn short_id(set: &ReleaseSet) -> String {
    set.releases()[0].rollout().0.short()
}

impl RollbackArgs {
    /// Returns where the rollback is saved if it is not published.
    fn directory_for(&self, set: &ReleaseSet) -> PathBuf {
        match &self.out {
            Some(out) => out.clone(),
            None => format!("{}-rollback-{}.release", self.component, short_id(set)).into(),
        }
    }
}

/// Saves the rollback for later or for further signers, and says how to go on.
fn save(
    set: &ReleaseSet,
    directory: &Path,
    signatures: &SignatureReview,
    context: &Context,
) -> Result<String, Problem> {
    set.copy_to(directory)?;
    let path = path_word(directory);
    let mut text = format!("the rollback to {} is saved, not published\n", set.name());
    if !signatures.is_enough() {
        let option = context.directory_option();
        text += &format!("it needs more signatures: swell release sign {path} --key FILE{option}\n");
    }
    Ok(text + &context.next(&format!("release publish {path}")))
}

/// Saves a bundle whose upload has failed, since the parts that have arrived wait for exactly these others.
fn save_for_retry(error: PublishError, set: &ReleaseSet, directory: &Path) -> Problem {
    let PublishError::Upload(mut error) = error else { return error.into() };
    if set.bundle().is_some() && set.copy_to(directory).is_ok() {
        error.todo += &format!("; then send the rest with `swell release publish {}`", path_word(directory));
    }
    error
}

/// Fetches the past releases of a component, and of those that may go back with it.
fn read_archive(name: &ComponentName, daemon: &Daemon, bundle: &FleetBundle) -> Result<Archive, Problem> {
    let read = |name: &ComponentName| -> Result<Past, Problem> {
        let archived = match daemon.request(async |client| client.releases(name).await) {
            Err(error) if error.kind == ProblemKind::NotFound => Vec::new(),
            archived => archived?,
        };
        Ok(Past::verify(name, &archived, bundle))
    };
    let mut own = read(name)?;
    own.add_installed_agent();
    let mut archive = Archive::new();
    for other in rollback::related(&own).iter().filter(|other| *other != name) {
        archive.insert(other.clone(), read(other)?);
    }
    archive.insert(name.clone(), own);
    Ok(archive)
}

impl Fleet {
    fn read(args: &RollbackArgs, daemon: &Daemon, context: &Context) -> Result<Self, Problem> {
        let status = daemon.settled_status()?;
        // An agent can hide newer policies but not invent any: a signature names the digest of the first.
        let mut bundle = daemon.bundle()?;
        let own = args.own.read(&[], bundle.fleet(), context)?;
        let mut context = context.clone();
        if let Some(own) = &own {
            bundle = own.bundle.clone().newer_of(&bundle).map_err(|why| {
                let todo =
                    "name an agent of your fleet with --agent, or the right fleet directory with --dir";
                Problem::bad_input("your fleet bundle and the agent disagree", why, todo)
            })?;
            context.directory = FleetDirectory::at(parent(&own.path));
        }
        let model = model::read(Agent { daemon, node: &status.node })?;
        let archive = read_archive(&args.component, daemon, &bundle)?;
        Ok(Self { bundle, has_local_bundle: own.is_some(), context, status, model, archive })
    }

    /// Says what comes next. A rollback is urgent, and would wait silently if too few jurors are heard.
    fn offer_way_on(&self, rollout: &str, args: &RollbackArgs) -> String {
        let context = &self.context;
        let explain = context.next(&format!("rollout explain {rollout}"));
        let absent = listen_for_jurors(&RolloutSelector::named(rollout), context).unwrap_or_default();
        if absent.is_empty() {
            return explain;
        }
        let names = context.wording(&self.status.node);
        let absent: Vec<String> = absent.iter().map(|node| names.machine(node)).collect();
        let waits = format!(
            "it waits, since too few machines are heard to decide: no word from {}",
            truncated_list(&absent, 5)
        );
        if !args.yes && prompt::is_interactive() {
            prompt::print_note(&waits);
            if promote_to_all(RolloutSelector::named(rollout), context).is_ok() {
                return format!("it goes on without them\n{explain}");
            }
        }
        format!("{waits}\nif they are off, and not only cut off from here, it can go on without them\n")
            + &context.next(&format!("rollout promote {rollout} --to all"))
    }
}
