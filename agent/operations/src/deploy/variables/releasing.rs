//! Releases changed variables as settings, along the path in [`crate::publishing`].

use std::fs;
use std::path::PathBuf;

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_application::Fleet;
use groundswell_application::variables::{Current, Goal, Plan, Request, Step, StepKind, Value, Values, plan};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::restores::next_sequence;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::folder::Folder;
use groundswell_settings::variables::plain::Storage;
use groundswell_settings::variables::{self, Variables};
use groundswell_terminal::screen::{CommandOutput, render_warnings};
use serde::Serialize;

use super::UNCHANGED;
use super::files::{Before, Files};
use super::targets::Target;
use crate::catalog::plain_values::{Opener, first_closed};
use crate::catalog::variables::Record;
use crate::catalog::{Agent, orders_to_exceed, rollouts_of, tracked_rollout};
use crate::context::path_word;
use crate::deploy::session::Session;
use crate::following::{Followed, Outcome, has_only_failed, is_failing};
use crate::following::{Naming, Until};
use crate::publishing::follow::follow;
use crate::publishing::{self, Origin, Publication, Signatures, Terms};
use crate::release::build::{Draft, Purpose};
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

#[derive(Args, Debug, Default)]
pub(super) struct ReleaseArgs {
    /// The rollout plan [default: that of a deployment]
    #[arg(long, value_name = "FILE")]
    pub(super) plan: Option<PathBuf>,
    /// Do not stop the rollout if paths that used to succeed are now refused or not found
    #[arg(long)]
    pub(super) allow_refusals: bool,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Continue even if nothing has changed, another change is in progress, or a machine cannot accept it
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) secrets_key: SecretsKey,
}

/// How far a change has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// It lies in the working directory, for the other signers.
    Unsigned,
    /// It was stopped, or waits.
    Halted(ProblemKind),
}

/// What `--json` says of one target.
#[derive(Default, Serialize)]
pub(super) struct Report {
    application: String,
    environments: Vec<String>,
    changes: Vec<String>,
    warnings: Vec<String>,
    /// The release waits here for more signatures.
    directory: Option<PathBuf>,
    result: Option<Followed>,
}

pub(super) struct Releaser<'a> {
    session: &'a Session,
    model: &'a Fleet,
    args: &'a ReleaseArgs,
    pub(super) reports: Vec<Report>,
}

impl<'a> Releaser<'a> {
    pub(super) fn new(session: &'a Session, model: &'a Fleet, args: &'a ReleaseArgs) -> Self {
        Self { session, model, args, reports: Vec::new() }
    }

    pub(super) fn pursue(&mut self, target: &Target, goal: Goal<'_>) -> Result<Progress, Problem> {
        let mut report = Report {
            application: target.application.to_string(),
            environments: target.environment.rings.clone(),
            ..Report::default()
        };
        let progress = self.release(target, goal, &mut report)?;
        self.reports.push(report);
        Ok(progress)
    }

    fn release(&self, target: &Target, mut goal: Goal<'_>, report: &mut Report) -> Result<Progress, Problem> {
        let Session { daemon, fleet, context, .. } = self.session;
        let Target { application, component, environment } = target;
        let status = daemon.live_status()?;
        let node = &status.node;
        let unfinished: Vec<_> = rollouts_of(node, component)
            .filter(|rollout| is_unfinished(rollout) && rollout.select.overlaps(environment))
            .collect();
        if let Goal::Change { repeats, .. } = &mut goal {
            *repeats |= !unfinished.is_empty();
        }

        let agent = Agent { daemon, node };
        let record = Record::read(component, agent, fleet)?;
        let current = record.current(environment);
        let manifest = current.map(|release| &*release.manifest);
        let is_needed_in_clear = is_needed_in_clear(manifest, &status);
        let storage = self.storage(goal, manifest, is_needed_in_clear);
        let plan_for = |values| {
            let current = manifest.map(|manifest| Current { manifest, values });
            plan(self.model, &Request { application, environment, current, goal, storage })
        };
        // Most deployments move nothing whatever the values are, and must not depend on a machine that has the files.
        let any_value = Values::from([(String::new(), Value::Closed)]);
        if !matches!(goal, Goal::Change { .. }) && plan_for(any_value).steps.is_empty() {
            return Ok(Progress::Done);
        }

        let opener = Opener::new(agent, fleet, &self.args.secrets_key, context)?;
        let starts_over = matches!(goal, Goal::Change { .. }) && context.accepts(Risk::LostSettings);
        let (variables, before) = match record.open(current, &opener) {
            Err(error) if starts_over && error.kind == ProblemKind::Unreachable => {
                self.say(format!("{target} starts over: no machine that answers has its variables\n"))?;
                Default::default()
            }
            opened => opened?,
        };
        if storage != Storage::Sealed
            && let Some(name) = first_closed(&variables)
        {
            return Err(opener.refusal(UNCHANGED, name).into());
        }
        let values = values_of(variables);
        let has_plain = values.values().any(|value| matches!(value, Value::Plain(_)));
        if has_plain && is_needed_in_clear && storage == Storage::Sealed && !self.args.force {
            return Err(sealing_refusal(target));
        }

        let plan = plan_for(values.clone());
        let Some(first) = plan.steps.first() else {
            if matches!(goal, Goal::Change { .. }) {
                self.say(format!("nothing has changed for {target}\n"))?;
            }
            return Ok(Progress::Done);
        };

        self.refuse_advancing(unfinished.iter().copied())?;
        self.check_machines(target, node)?;
        if first.kind == StepKind::Begin {
            // Only later releases of the application require its variables, which keeps their trials apart.
            self.refuse_advancing(plan.restarts.iter().filter_map(|id| tracked_rollout(node, *id)))?;
        }
        let secrets_key = self.args.secrets_key.for_run(self.args.dry_run);
        let files = Files { session: self.session, secrets_key: &secrets_key, target, plan: &plan, storage };
        let folders = make_files(&files, Before { values: &values, folder: &before })?;

        report.changes.clone_from(&plan.changes);
        if first.kind != StepKind::Move || !unfinished.is_empty() {
            self.say(overview(target, &plan, &unfinished))?;
        }
        if self.args.dry_run {
            self.say("nothing was signed, since this is a dry run\n".to_owned())?;
            return Ok(Progress::Done);
        }
        self.carry_out(&files, &folders, node, report)
    }

    /// Returns how the plain values are to be stored. A deployment seals those in clear, unless guests may need them.
    fn storage(&self, goal: Goal<'_>, current: Option<&Manifest>, is_needed_in_clear: bool) -> Storage {
        match (goal, current) {
            (Goal::Change { .. }, _) if self.session.context.accepts(Risk::Unencrypted) => Storage::Clear,
            (Goal::SendAhead(_) | Goal::Withdraw, Some(current)) if is_needed_in_clear => {
                Storage::of(current)
            }
            _ => Storage::Sealed,
        }
    }

    fn carry_out(
        &self,
        files: &Files<'_>,
        folders: &[Folder],
        node: &Status,
        report: &mut Report,
    ) -> Result<Progress, Problem> {
        let Files { target, plan, .. } = *files;
        // It is numbered by the status that the variables were read from. So a colleague's change in between has the
        // same number, and this one is refused instead of undoing that.
        let mut orders = Vec::new();
        for step in &plan.steps {
            orders.extend(orders_to_exceed(node, &target.component, &step.audience));
        }
        orders.extend(self.session.context.directory.exported(&target.component)?);
        let mut highest = orders.iter().map(|order| order.sequence).max().unwrap_or(0);

        for (step, folder) in plan.steps.iter().zip(folders) {
            let mut build = self.prepare(files, step, folder, highest)?;
            match step.kind {
                StepKind::Begin => {
                    self.say("an empty set goes first, so that there is one to roll back to\n".to_owned())?;
                }
                StepKind::Change => {
                    build.plan.clone_from(&self.args.plan);
                    build.note = to_note(&plan.changes.join("; "));
                }
                StepKind::Move => {
                    self.say(format!("the variables of {target} move to the machines that may run it\n"))?;
                }
            }

            let progress = self.publish(&build, step.kind, report)?;
            if progress != Progress::Done {
                if step.kind == StepKind::Begin {
                    report.changes.clear();
                    self.say(
                        "nothing is set yet: repeat this command once the empty set is done\n".to_owned(),
                    )?;
                }
                return Ok(progress);
            }
            highest = build.sequence.unwrap_or(highest);
        }
        Ok(Progress::Done)
    }

    fn refuse_advancing<'r>(
        &self,
        mut rollouts: impl Iterator<Item = &'r RolloutStatus>,
    ) -> Result<(), Problem> {
        if self.args.force {
            return Ok(());
        }
        let Some(other) = rollouts.find(|rollout| is_advancing(rollout)) else { return Ok(()) };
        let id = other.rollout.0.short();
        let why = format!("{} {} is being rolled out", other.component, other.version);
        let todo =
            format!("wait for it with `swell rollout wait {id}`, or stop it with `swell rollout abort {id}`");
        Err(Problem::refused(UNCHANGED, why, todo))
    }

    /// Refuses a change that would be done although the application has not got it.
    fn check_machines(&self, target: &Target, node: &Status) -> Result<(), Problem> {
        if self.args.force {
            return Ok(());
        }
        let listed: Vec<_> = node.components.iter().map(|local| &local.component).collect();
        if !node.takes_all && listed.contains(&&target.application) && !listed.contains(&&target.component) {
            let why = "the agent takes only the components that its agent.toml lists";
            let todo = format!("list {} wherever {} is listed", target.component, target.application);
            return Err(Problem::refused(UNCHANGED, why, todo));
        }
        Ok(())
    }

    /// Writes a folder of settings, and returns the arguments that build it as the release after `highest`.
    fn prepare(
        &self,
        files: &Files<'_>,
        step: &Step,
        folder: &Folder,
        highest: u64,
    ) -> Result<Draft, Problem> {
        let Files { target, plan, storage, .. } = *files;
        let tree = self.session.new_tree();
        folder.write(&tree)?;
        let path = tree.join(DEFINITION_FILE);
        fs::write(&path, plan.readers.definition(storage))
            .map_err(|error| Problem::writing(&path, &error))?;

        let purpose = match step.kind {
            StepKind::Change if !plan.restarts.is_empty() => Purpose::Variables,
            StepKind::Move if !plan.restarts.is_empty() => Purpose::Release,
            _ => Purpose::UnreadSettings,
        };
        let sequence = next_sequence(highest, &self.session.fleet);
        let needs_certificates =
            variables::from_released(folder).is_ok_and(|all| variables::need_certificates(&all));
        Ok(Draft {
            sequence,
            needs_agent: needs_certificates.then_some(AgentVersion::UNRELEASED),
            audience: step.audience.clone(),
            out: Some(tree.with_extension("release")),
            force: self.args.force,
            allow_refusals: self.args.allow_refusals,
            purpose,
            ..Draft::new(target.component.clone(), sequence.unwrap_or(0).to_string(), tree)
        })
    }

    fn publish(&self, build: &Draft, kind: StepKind, report: &mut Report) -> Result<Progress, Problem> {
        let Session { daemon, fleet, context, .. } = self.session;
        let built = build.build(Some(daemon), context)?;
        let rollout = built.output.release.rollout();
        let terms = Terms { origin: Origin::New, force: self.args.force, what: UNCHANGED.to_owned() };
        let mut publication =
            Publication::check(built.output.release.into(), terms, fleet, &daemon.status()?, context)?;
        report.warnings = built.warnings;
        report.warnings.extend(publication.warnings());
        report.warnings.dedup();
        self.say(render_warnings(&report.warnings, context.screen))?;

        if let Signatures::Lacking(signatures) = publication.sign(&publishing::keys(fleet, context)?)? {
            let path = PathBuf::from(format!("{}-{}.release", build.component, rollout.0.short()));
            publication.set().copy_to(&path)?;
            self.say(format!(
                "waits   it has {}\nnext: another signer runs {}\nthen: swell release publish {}\n",
                signatures.missing().join(", and "),
                signatures.next_command(&path),
                path_word(&path)
            ))?;
            report.directory = Some(path);
            return Ok(Progress::Unsigned);
        }

        publication.publish(context)?;
        let mut followed = follow(&[rollout], Until::Wait, Naming::InBundles, context)?;
        if matches!(build.purpose, Purpose::UnreadSettings) {
            followed = followed.without_rules();
        }
        let is_worth_telling = kind != StepKind::Move || !matches!(followed.outcome, Outcome::Done);
        if is_worth_telling && !context.screen.json {
            context.screen.show(&CommandOutput::new(followed.describe(context), &()))?;
        }
        let progress = match followed.outcome {
            Outcome::Done => Progress::Done,
            _ if followed.is_final => Progress::Halted(ProblemKind::Failed),
            _ => Progress::Halted(ProblemKind::Waiting),
        };
        report.result = Some(followed);
        Ok(progress)
    }

    /// Prints for people. With `--json` there is only one report, at the end.
    fn say(&self, text: String) -> Result<(), Problem> {
        let screen = self.session.context.screen;
        if !screen.json {
            screen.show(&CommandOutput::new(text, &()))?;
        }
        Ok(())
    }
}

/// Returns the files of each step. All are made first, so that a missing key leaves nothing half done.
fn make_files(files: &Files<'_>, current: Before<'_>) -> Result<Vec<Folder>, Problem> {
    let steps = &files.plan.steps;
    let mut folders = Vec::new();
    for step in steps {
        let last = steps.iter().zip(&folders).next_back();
        let before = last.map_or(current, |(step, folder)| Before { values: &step.values, folder });
        let folder = files.make(&step.values, before)?;
        folders.push(folder);
    }
    Ok(folders)
}

/// Whether the current values are in clear for guests, or guests may depend on their being so.
fn is_needed_in_clear(current: Option<&Manifest>, status: &AgentStatus) -> bool {
    let is_member = |node| status.node.members.iter().any(|member| member.enrolment.node == node);
    let has_guests = status.swarm.routes.iter().any(|route| !route.outbound && !is_member(route.node));
    match current.map(Storage::of) {
        Some(Storage::Clear) => true,
        Some(Storage::Legacy) => has_guests,
        Some(Storage::Sealed) | None => false,
    }
}

fn sealing_refusal(target: &Target) -> Problem {
    let why =
        format!("the plain values of {target} are in clear, and guests cannot run it once they are sealed");
    let todo = format!("add --force to seal them, or {} to let every member read them", Risk::Unencrypted);
    Problem::refused(UNCHANGED, why, todo)
}

fn values_of(variables: Variables) -> Values {
    let value_of = |value| match value {
        variables::Value::Plain(text) => Value::Plain(text),
        variables::Value::SealedPlain(_) => Value::Closed,
        variables::Value::Secret(_) => Value::Sealed,
    };
    variables.into_iter().map(|(name, value)| (name, value_of(value))).collect()
}

fn is_unfinished(rollout: &RolloutStatus) -> bool {
    rollout.ending.is_none() && rollout.stopped_why.is_none()
}

fn is_advancing(rollout: &RolloutStatus) -> bool {
    is_unfinished(rollout) && !is_failing(rollout) && !has_only_failed(rollout)
}

fn overview(target: &Target, plan: &Plan, overtaken: &[&RolloutStatus]) -> String {
    let mut text = format!("variables of {target}");
    if plan.restarts.is_empty() {
        text += ", which is not deployed yet";
    }
    for change in &plan.changes {
        text += &format!("\n  {change}");
    }
    for rollout in overtaken {
        text += &format!("\nversion {} has not completed, and its changes are dropped", rollout.version);
    }
    text + "\n"
}
