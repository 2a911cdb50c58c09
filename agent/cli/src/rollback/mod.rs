//! `swell rollback`: releases an earlier version again, from the machines that still have it.

mod bundled;
mod component;
mod secrets;

use std::fmt;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::Downtime;
use groundswell_explain::health::effects::of_switch;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_release::disk::parent;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_release::publish::publish_set;
use groundswell_release::release_set::{ReleaseSet, combine};
use groundswell_release::review::Review;
use groundswell_release::rollback::PastRelease;
use groundswell_release::sign::sign;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

use self::bundled::LeftBundle;
use self::component::Component;
use crate::context::{Context, path_word};
use crate::daemon::Daemon;
use crate::options::{AudienceArgs, parse_note};
use crate::own_bundle::LocalBundleArgs;
use crate::release::audience::{is_overtaken, watch_for_twin};
use crate::release::bundle::PartReport;
use crate::release::check_agent_knows_all_releases;
use crate::release::review::render_reviews;
use crate::release::surroundings::Surroundings;
use crate::rollout::command::{listen_for_jurors, promote_to_all};
use crate::rollout::find::RolloutSelector;
use crate::secrets_key::SecretsKeyArgs;

const UNSIGNED: &str = "nothing was signed";

/// Releases an earlier version again, from the machines that have it
#[derive(Args, Debug)]
#[command(
    after_help = "A version that once completed goes back everywhere at once. No build folder is needed.
If more people must sign, it is saved for `swell release sign` and `publish`.

EXAMPLES:
  swell rollback web 1.4.0
  swell rollback web                               # the version before
  swell rollback web --ring staging                # only there
  swell rollback web 1.4.0 --waves                 # the careful way
  swell rollback web --whole                       # with its bundle
  swell rollback web 1.4.0 --key alice.key --out back.release"
)]
pub struct RollbackArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// The version, or its rollout's id [default: the last that completed before the present one]
    #[arg(value_name = "VERSION")]
    target: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    /// Use the waves and times that the version was first released with
    #[arg(long)]
    waves: bool,
    /// Also take back the other parts of the bundle that it came with, the last one first
    #[arg(long)]
    whole: bool,
    /// Save it as a release directory instead of publishing it
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Release it even if it is the present version, or no machine seems to have its files
    #[arg(long)]
    force: bool,
    /// For settings: also put the secrets of that version back into use, instead of keeping the newest
    #[arg(long)]
    old_secrets: bool,
    #[command(flatten)]
    secrets_key: SecretsKeyArgs,
    /// Accept a version whose keys were removed from the policy since
    #[arg(long)]
    trust_removed_keys: bool,
    /// Why, for the history
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, value_parser = parse_note)]
    reason: String,
    /// Say what would happen, and sign nothing
    #[arg(long, conflicts_with = "out")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    own: LocalBundleArgs,
}

#[derive(Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
enum Outcome {
    Unchanged,
    /// `target` is the earlier rollout.
    DryRun {
        target: RolloutId,
        effects: Vec<String>,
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
    /// With `--whole`, in the order in which they go back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    parts: Vec<PartReport>,
    /// Without it, where the other parts of the bundle would go.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rest: Vec<OtherPart>,
}

#[derive(Serialize)]
struct OtherPart {
    component: ComponentName,
    version: String,
}

/// What is known of the fleet.
struct Fleet {
    bundle: FleetBundle,
    has_own_bundle: bool,
    /// With the directory of the own bundle, if there is one.
    context: Context,
    status: AgentStatus,
}

/// A component, and the release that it goes back to.
#[derive(Clone)]
struct Step<'a> {
    component: Component<'a>,
    target: PastRelease,
    /// The machines that go back.
    audience: Select,
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.component.name, self.target.manifest.version)
    }
}

/// What goes back, and what does not.
struct Choice<'a> {
    steps: Vec<Step<'a>>,
    rest: Vec<OtherPart>,
    warnings: Vec<String>,
}

pub(crate) fn run(args: &RollbackArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let mut daemon = context.daemon()?;
    let fleet = Fleet::read(args, &daemon, context)?;
    let component = Component::read(&args.component, args, &fleet, &daemon)?;
    let named = component.named_step()?;
    let version = &named.target.manifest.version;
    let Choice { mut steps, rest, mut warnings } = choose(&named, args, &fleet, &daemon)?;
    let report = |rollout, restores_state, outcome| Report {
        version,
        rollout,
        restores_state,
        outcome,
        parts: Vec::new(),
        rest: Vec::new(),
    };
    if let Some(present) = named
        .already_there()
        .filter(|present| !args.old_secrets || present.is_same_as(&named.target.manifest))
        .filter(|_| !args.force && steps.iter().all(|step| step.already_there().is_some()))
    {
        let state = if present.completed { "the fleet's version" } else { "being rolled out" };
        let text = format!("{named} is {state} already; --force releases it again\n");
        return Ok(CommandOutput::new(text, &report(present.rollout, false, Outcome::Unchanged)));
    }
    steps.iter().try_for_each(|step| step.component.check_target(&step.target))?;
    let keys = context.release_keys(fleet.bundle.newest_policy())?;
    let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
    let mut set = draft(&steps, (args, &fleet, &daemon), scratch.path(), &mut warnings)?;
    steps.sort_by_key(|step| set.manifests().position(|part| part.component == step.component.name));
    let surroundings = Surroundings::new(&fleet.bundle, Some((&daemon, &fleet.status.node)));
    warnings.extend(surroundings.check(set.manifests()).iter().map(ToString::to_string));
    let restores_state = steps.iter().any(|step| step.component.restoring(step).is_some());
    let index = steps.iter().position(|step| step.component.name == args.component).unwrap_or(0);
    let reviews = |set: &ReleaseSet| -> Result<Vec<Review>, Problem> {
        let each =
            steps.iter().zip(set.releases()).map(|(step, release)| step.component.review(release, step));
        let mut reviews = each.collect::<Result<Vec<_>, _>>()?;
        reviews[index].warnings.extend_from_slice(&warnings);
        Ok(reviews)
    };
    let effects: Vec<String> =
        steps.iter().zip(reviews(&set)?).flat_map(|(step, review)| step.effects(&review)).collect();
    let text =
        render_reviews(&set, &reviews(&set)?, Screen { colour: false, ..context.screen }, &context.names());
    // It is signed next.
    let lines = text.trim_end().lines().filter(|line| !line.starts_with("signed "));
    let text = lines.collect::<Vec<_>>().join("\n");
    let shown = format!("{text}\n{}", effects.join("\n"));
    if args.dry_run {
        let outcome = Outcome::DryRun { target: named.target.rollout, effects, text };
        return Ok(CommandOutput::new(
            shown + "\n",
            &report(set.releases()[index].rollout(), restores_state, outcome),
        ));
    }
    if !context.screen.json || prompt::is_interactive() {
        prompt::print_note(&shown);
    }
    // A script that names its version needs no --yes, unless data is replaced.
    if !args.yes && (prompt::is_interactive() || restores_state || args.target.is_none() || steps.len() > 1) {
        prompt::confirm(&format!("Go back to {}?", set.name()), UNSIGNED)?;
    }
    for release in set.releases_mut() {
        sign(release, &fleet.bundle, &keys)?;
    }
    let (mut text, outcome) = fleet.deliver(args, &set, reviews(&set)?.swap_remove(index), &mut daemon)?;
    if !rest.is_empty() {
        text += "the rest of its bundle goes back, in this order, with:\n";
        text.extend(rest.iter().map(|one| {
            format!(
                "  swell rollback {} {}{}\n",
                one.component,
                one.version,
                audiences::options(&args.audience.select())
            )
        }));
    }
    let success = args.out.is_some() || matches!(outcome, Outcome::Published { .. });
    let parts = set.releases().iter().filter(|_| args.whole).map(PartReport::of).collect();
    let report = Report { parts, rest, ..report(set.releases()[index].rollout(), restores_state, outcome) };
    Ok(CommandOutput::new(text, &report).with_success(success))
}

impl Step<'_> {
    /// How fast it goes, and what clients notice.
    fn effects(&self, review: &Review) -> Vec<String> {
        let name = &self.component.name;
        let manifest = &self.target.manifest;
        let pace = if review.targets.len() > 1 { "in waves" } else { "all at once" };
        let first = format!(
            "{name} goes back to {} on {}, {pace}",
            manifest.version,
            audiences::describe(&self.audience)
        );
        let definition = manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok());
        let second = match definition.as_ref().and_then(Downtime::of) {
            _ if manifest.reboots() => "downtime: each machine reboots".to_owned(),
            Some(Downtime::None) => format!("on each machine, {}", of_switch(Downtime::None)),
            Some(downtime) => format!("downtime: on each machine, {}", of_switch(downtime)),
            None if definition.is_some() => {
                "the services that read its files reload or restart, as their definitions say".to_owned()
            }
            None => "whether there is downtime depends on each machine's agent.toml".to_owned(),
        };
        vec![first, second]
    }

    /// The release that the fleet runs or is on its way to, if that is the target already.
    fn already_there(&self) -> Option<&PastRelease> {
        let present = self.component.present(&self.audience);
        present.first().copied().filter(|_| present.iter().all(|one| one.stands_for(&self.target.manifest)))
    }
}

fn choose<'a>(
    named: &Step<'a>,
    args: &'a RollbackArgs,
    fleet: &'a Fleet,
    daemon: &Daemon,
) -> Result<Choice<'a>, CliError> {
    let alone = Choice { steps: vec![named.clone()], rest: Vec::new(), warnings: Vec::new() };
    match LeftBundle::of(named, args, fleet, daemon)? {
        Some(left) if args.whole => Ok(Choice { steps: left.steps, warnings: left.staying, ..alone }),
        Some(left) => {
            let others = left.steps.iter().filter(|step| step.component.name != args.component);
            let part = |step: &Step<'_>| OtherPart {
                component: step.component.name.clone(),
                version: step.target.manifest.version.clone(),
            };
            Ok(Choice { rest: others.map(part).collect(), warnings: vec![left.describe()], ..alone })
        }
        None if args.whole && named.already_there().is_none() => {
            let why = format!(
                "the present release of {} did not come with a bundle, or is a rollback",
                args.component
            );
            Err(Problem::usage(UNSIGNED, why, "omit --whole, or name a component that still runs its part")
                .into())
        }
        None => Ok(alone),
    }
}

/// Writes the unsigned rollback into `scratch`: a bundle if it has several steps.
fn draft(
    steps: &[Step<'_>],
    context: (&RollbackArgs, &Fleet, &Daemon),
    scratch: &Path,
    warnings: &mut Vec<String>,
) -> Result<ReleaseSet, CliError> {
    let mut releases = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let folder = scratch.join(index.to_string());
        // It may come to hold decrypted settings.
        DirBuilder::new().mode(0o700).create(&folder).map_err(|error| Problem::writing(&folder, &error))?;
        let plain = step.component.draft(step, steps.len() > 1, &folder)?;
        let draft = secrets::keep_newest(plain, &step.target, context, &folder)?;
        releases.push(draft.release);
        warnings.extend(draft.warnings);
    }
    match <[_; 1]>::try_from(releases) {
        Ok([release]) => Ok(release.into()),
        Err(releases) => Ok(combine(&releases, &[], &scratch.join("bundle"))?.bundle),
    }
}

impl Fleet {
    fn read(args: &RollbackArgs, daemon: &Daemon, context: &Context) -> Result<Self, CliError> {
        let status = daemon.settled_status()?;
        check_agent_knows_all_releases(&status, UNSIGNED)?;
        // An agent can hide newer policies but not invent any: a signature names the digest of the first.
        let mut bundle = daemon.bundle()?;
        let own = args.own.read(&[], bundle.fleet(), context)?;
        if let Some(own) = &own {
            bundle = own.bundle.clone().newer_of(&bundle).map_err(|why| {
                let todo =
                    "name an agent of your fleet with --agent, or the right fleet directory with --dir";
                Problem::bad_input("your fleet bundle and the agent disagree", why, todo)
            })?;
        }
        let mut own_context = context.clone();
        if let Some(own) = &own {
            own_context.directory = FleetDirectory::at(parent(&own.path));
        }
        Ok(Self { bundle, has_own_bundle: own.is_some(), context: own_context, status })
    }

    /// Says what comes next. A rollback is urgent, and would wait silently if too few jurors are heard.
    fn offer_way_on(&self, rollout: &str, never_asks: bool) -> String {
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
        if !never_asks && prompt::is_interactive() {
            prompt::print_note(&waits);
            if promote_to_all(RolloutSelector::named(rollout), context).is_ok() {
                return format!("it goes on without them\n{explain}");
            }
        }
        format!("{waits}\nif they are off, and not only cut off from here, it can go on without them\n")
            + &context.next(&format!("rollout promote {rollout} --to all"))
    }

    /// Publishes the signed rollback, or saves it for further signers.
    fn deliver(
        &self,
        args: &RollbackArgs,
        set: &ReleaseSet,
        review: Review,
        daemon: &mut Daemon,
    ) -> Result<(String, Outcome), CliError> {
        let name = format!("the rollback to {}", set.name());
        let first = set.releases()[0].rollout().0.short();
        let default = || format!("{}-rollback-{first}.release", args.component).into();
        let directory: PathBuf = args.out.clone().unwrap_or_else(default);
        let path = path_word(&directory);
        if review.signatures.is_enough() && args.out.is_none() {
            // The prompts may have taken long, and two releases of one sequence stop each other.
            let node = daemon.status()?.node;
            if set.releases().iter().any(|one| is_overtaken(&node, one.rollout(), one.manifest())) {
                let why = "another release arrived meanwhile";
                let todo = "see `swell rollout list`, then try again";
                return Err(Problem::refused(format!("{name} was not published"), why, todo).into());
            }
            daemon.submit_bundle(&self.bundle)?;
            publish_set(set, daemon, None, &|_, _| {}).map_err(|mut error| {
                // Parts that have arrived wait for exactly these others.
                if set.bundle().is_some() && set.copy_to(&directory).is_ok() {
                    error.todo += &format!("; then send the rest with `swell release publish {path}`");
                }
                error
            })?;
            let published: Vec<_> =
                set.releases().iter().map(|one| (one.rollout(), one.manifest().as_ref())).collect();
            watch_for_twin(daemon, &published)?;
            let text = format!("{name} is published\n") + &self.offer_way_on(&first, args.yes);
            return Ok((text, Outcome::Published { review }));
        }
        set.copy_to(&directory)?;
        let first = match review.signatures.is_enough() {
            true => String::new(),
            false => format!(
                "it needs more signatures: swell release sign {path} --key FILE{}\n",
                self.context.directory_option()
            ),
        };
        let text = format!("{name} is saved, not published\n{first}")
            + &self.context.next(&format!("release publish {path}"));
        Ok((text, Outcome::Saved { directory, review }))
    }
}
