//! Releases changed variables as settings, along the path in [`crate::publishing`].

use std::fs;
use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_release::restores::next_sequence;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::secrets::Stored;
use groundswell_settings::variables::{Value, Variables, to_folder};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, render_warnings};
use serde::Serialize;

use super::UNCHANGED;
use super::change::Change;
use super::targets::Target;
use crate::agents::{OutdatedAgents, describe_members};
use crate::catalog::variables::Record;
use crate::catalog::{Agent, known_releases, rollouts_of, tracked_rollout};
use crate::context::{Context, path_word};
use crate::deploy::session::Session;
use crate::following::{Followed, Outcome, has_only_failed, is_failing};
use crate::options::AudienceArgs;
use crate::publishing::{Publisher, Signatures, procedure};
use crate::release::build::build_release;
use crate::release::build_args::{BuildArgs, Purpose};
use crate::secrets_key::SecretsKeyArgs;
use crate::settings::secret::about;

#[derive(Args, Debug, Default)]
pub(super) struct ReleaseArgs {
    /// The rollout plan [default: short waves, within the policy's limits]
    #[arg(long, value_name = "FILE")]
    pub(super) plan: Option<PathBuf>,
    /// Only show what would change
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Continue even if nothing has changed, another change is in progress, or a machine cannot accept it
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) secrets_key: SecretsKeyArgs,
}

impl ReleaseArgs {
    /// Opens the key that protects secrets. A missing one is created, but a dry run does not save it.
    fn key_for_first_secret(&self, context: &Context) -> Result<Box<dyn KeySource>, Problem> {
        self.secrets_key.for_run(self.dry_run).existing_or_new(context)
    }
}

/// How far a change has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Done,
    /// It lies in the working directory, for the other signers.
    Unsigned,
    /// It was stopped, or waits.
    Halted(Code),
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
    args: &'a ReleaseArgs,
    pub(super) reports: Vec<Report>,
}

impl<'a> Releaser<'a> {
    pub(super) fn new(session: &'a Session, args: &'a ReleaseArgs) -> Self {
        Self { session, args, reports: Vec::new() }
    }

    pub(super) fn change(&mut self, target: &Target, change: &Change) -> Result<Progress, CliError> {
        let mut report = Report {
            application: target.application.to_string(),
            environments: target.environment.rings.clone(),
            ..Report::default()
        };
        let progress = self.release(target, change, &mut report)?;
        self.reports.push(report);
        Ok(progress)
    }

    fn release(&self, target: &Target, change: &Change, report: &mut Report) -> Result<Progress, CliError> {
        let Session { daemon, fleet, context, .. } = self.session;
        let node = daemon.live_status()?.node;
        let record = Record::read(&target.component, Agent { daemon, node: &node }, fleet)?;
        let current = record.current(&target.environment);
        let unfinished: Vec<_> = rollouts_of(&node, &target.component)
            .filter(|rollout| is_unfinished(rollout) && rollout.select.overlaps(&target.environment))
            .collect();
        self.refuse_advancing(unfinished.iter().copied())?;
        self.check_machines(target, &node)?;

        let mut variables = record.variables(&target.environment)?;
        let has_secrets = variables.values().any(|value| matches!(value, Value::Secret(_)));
        report.changes = change.apply(&mut variables, &|text| self.encrypt(text, has_secrets))?;
        let reaches_all = current.is_none_or(|release| release.manifest.select.covers(&target.audience));
        if report.changes.is_empty() && reaches_all && unfinished.is_empty() && !self.args.force {
            self.say(format!("nothing has changed for {target}\n"))?;
            return Ok(Progress::Done);
        }
        self.say(overview(target, &report.changes, &unfinished))?;
        if self.args.dry_run {
            self.say("nothing was signed, since this is a dry run\n".to_owned())?;
            return Ok(Progress::Done);
        }

        // It is numbered by the status that the variables were read from. So a colleague's change in between has the
        // same number, and this one is refused instead of undoing that.
        let mut orders: Vec<_> = known_releases(&node, &target.component).map(|(order, _)| order).collect();
        orders.extend(context.directory.exported(&target.component)?);
        let mut highest = orders.iter().map(|order| order.sequence).max().unwrap_or(0);

        if current.is_none() && !target.readers.is_empty() {
            // Only later releases of the application require its variables, which keeps their trials apart.
            self.refuse_advancing(target.readers.iter().filter_map(|id| tracked_rollout(&node, *id)))?;
            // The fleet neither stops nor takes back a component's first release.
            self.say("an empty set goes first, so that there is one to roll back to\n".to_owned())?;
            let empty = self.prepare(target, &Variables::new(), highest)?;
            let empty = BuildArgs { purpose: Purpose::UnreadSettings, ..empty };
            let progress = self.publish(&empty, report)?;
            if progress != Progress::Done {
                report.changes.clear();
                self.say("nothing is set yet: repeat this command once the empty set is done\n".to_owned())?;
                return Ok(progress);
            }
            highest = empty.sequence.unwrap_or(highest);
        }

        let build = BuildArgs {
            plan: self.args.plan.clone(),
            note: to_note(&report.changes.join("; ")),
            purpose: if target.readers.is_empty() { Purpose::UnreadSettings } else { Purpose::Release },
            ..self.prepare(target, &variables, highest)?
        };
        self.publish(&build, report)
    }

    fn encrypt(&self, text: &str, has_secrets: bool) -> Result<Stored, Problem> {
        let context = &self.session.context;
        // A new key would not open the other secrets, or would be lost with the scratch folder.
        let key = if has_secrets || self.session.has_no_directory() {
            self.args.secrets_key.needed(context)?
        } else {
            self.args.key_for_first_secret(context)?
        };
        Stored::new(text.as_bytes().to_vec(), about(None, false)?, key.as_ref())
    }

    fn refuse_advancing<'r>(
        &self,
        mut rollouts: impl Iterator<Item = &'r RolloutStatus>,
    ) -> Result<(), CliError> {
        if self.args.force {
            return Ok(());
        }
        let Some(other) = rollouts.find(|rollout| is_advancing(rollout)) else { return Ok(()) };
        let id = other.rollout.0.short();
        let why = format!("{} {} is being rolled out", other.component, other.version);
        let todo =
            format!("wait for it with `swell rollout wait {id}`, or stop it with `swell rollout abort {id}`");
        Err(CliError::new(Code::Refused, UNCHANGED, why, todo))
    }

    /// Refuses a change that would be done although the application has not got it.
    fn check_machines(&self, target: &Target, node: &Status) -> Result<(), CliError> {
        if self.args.force {
            return Ok(());
        }
        let mut older = OutdatedAgents::for_release(node, AgentVersion::VARIABLES).older;
        older.retain(|id| audiences::members(node, &target.audience).any(|member| member.node == *id));
        if !older.is_empty() {
            let machines = describe_members(&older, &self.session.context.names());
            let why = format!("they need agent {}, and {machines} run an older one", AgentVersion::VARIABLES);
            return Err(CliError::new(Code::Refused, UNCHANGED, why, "update those agents"));
        }

        let listed: Vec<_> = node.components.iter().map(|local| &local.component).collect();
        if !node.takes_all && listed.contains(&&target.application) && !listed.contains(&&target.component) {
            let why = "the agent takes only the components that its agent.toml lists";
            let todo = format!("list {} wherever {} is listed", target.component, target.application);
            return Err(CliError::new(Code::Refused, UNCHANGED, why, todo));
        }
        Ok(())
    }

    /// Writes a folder of settings, and returns the arguments that build it as the release after `highest`.
    fn prepare(&self, target: &Target, variables: &Variables, highest: u64) -> Result<BuildArgs, Problem> {
        let tree = self.session.new_tree();
        to_folder(variables).write(&tree)?;
        let path = tree.join(DEFINITION_FILE);
        fs::write(&path, "kind = \"config\"\n").map_err(|error| Problem::writing(&path, &error))?;

        let sequence = next_sequence(highest, &self.session.fleet);
        Ok(BuildArgs {
            sequence,
            audience: AudienceArgs::of(target.audience.clone()),
            out: Some(tree.with_extension("release")),
            // An older agent would install them, give them to nobody, and vote for them.
            needs_agent: Some(AgentVersion::VARIABLES),
            force: self.args.force,
            secrets_key: self.args.secrets_key.clone(),
            ..BuildArgs::new(target.component.clone(), sequence.unwrap_or(0).to_string(), tree)
        })
    }

    fn publish(&self, build: &BuildArgs, report: &mut Report) -> Result<Progress, CliError> {
        let Session { daemon, fleet, context, .. } = self.session;
        let built = build_release(build, Some(daemon), context)?;
        let rollout = built.output.release.rollout();
        let publisher = Publisher { procedure: &procedure::DEPLOY, context, fleet, force: self.args.force };
        let mut publication =
            publisher.check(built.output.release.into(), daemon, &daemon.status()?, UNCHANGED)?;
        report.warnings = built.warnings;
        report.warnings.extend(publication.warnings().concat());
        report.warnings.dedup();
        self.say(render_warnings(&report.warnings, context.screen))?;

        if let Signatures::Lacking(signatures) = publication.sign(&publisher.keys()?)? {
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

        publication.publish(&mut context.daemon()?)?;
        let mut followed = publisher.follow(context.daemon()?, &[rollout])?;
        if matches!(build.purpose, Purpose::UnreadSettings) {
            followed = followed.without_rules();
        }
        if !context.screen.json {
            followed.print(String::new(), &(), context)?;
        }
        let progress = match followed.outcome {
            Outcome::Done => Progress::Done,
            _ if followed.is_final => Progress::Halted(Code::Bad),
            _ => Progress::Halted(Code::Waiting),
        };
        report.result = Some(followed);
        Ok(progress)
    }

    /// Prints for people. With `--json` there is only one report, at the end.
    fn say(&self, text: String) -> Result<(), CliError> {
        let screen = self.session.context.screen;
        if !screen.json {
            screen.print(&CommandOutput::new(text, &()))?;
        }
        Ok(())
    }
}

fn is_unfinished(rollout: &RolloutStatus) -> bool {
    rollout.ending.is_none() && rollout.stopped_why.is_none()
}

fn is_advancing(rollout: &RolloutStatus) -> bool {
    is_unfinished(rollout) && !is_failing(rollout) && !has_only_failed(rollout)
}

fn overview(target: &Target, changes: &[String], overtaken: &[&RolloutStatus]) -> String {
    let mut text = format!("variables of {target}");
    if target.readers.is_empty() {
        text += ", which is not deployed yet";
    }
    for change in changes {
        text += &format!("\n  {change}");
    }
    for rollout in overtaken {
        text += &format!("\nversion {} has not completed, and its changes are dropped", rollout.version);
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use groundswell_release::fleet::FleetDirectory;

    use super::*;
    use crate::context::CommonArgs;

    #[test]
    fn a_dry_run_encrypts_a_first_secret_and_writes_no_key() {
        let fleet = tempfile::tempdir().unwrap();
        let context = Context::new(CommonArgs::default()).with_directory(FleetDirectory::at(fleet.path()));
        let args = ReleaseArgs { dry_run: true, ..ReleaseArgs::default() };

        let key = args.key_for_first_secret(&context).unwrap();
        Stored::new(b"sesame".to_vec(), about(None, false).unwrap(), key.as_ref()).unwrap();
        assert_eq!(fs::read_dir(fleet.path()).unwrap().count(), 0);
    }
}
