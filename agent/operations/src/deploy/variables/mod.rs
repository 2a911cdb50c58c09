//! `swell env`: sets, removes and lists the variables of an application.
//!
//! A change fetches the present variables from the fleet, and releases them again as settings. Each environment has one
//! set of them, which goes to the machines that the application is for. [`groundswell_application::variables`] plans
//! the releases.
//!
//! | module | job |
//! |---|---|
//! | `change` | reads what the operator wants, and tells secrets from plain values |
//! | `targets` | turns the arguments into applications and environments |
//! | `databases` | refuses a URL that would cut an application off from its database |
//! | `files` | makes a release's files, and finds the keys for its values |
//! | `releasing` | builds, signs, publishes and follows a plan's releases |
//! | `building` | gives a build its variables, and keeps what it has built in from other environments |
//! | `deployment` | moves the variables with a deployment |
//! | `django_key` | gives a Django application its secret key |

pub(super) mod building;
mod change;
mod databases;
pub mod deployment;
pub(super) mod django_key;
mod files;
mod releasing;
mod targets;

use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use groundswell_application::variables::{Change, Goal, SECRET, environments_by_size};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_settings::variables::{Value, check_name};
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::{CommandOutput, table};
use serde_json::json;

use self::change::InputArgs;
use self::releasing::{Progress, ReleaseArgs, Releaser};
use self::targets::{Target, variables_component};
use super::FleetArgs;
use super::session::{ScratchLocation, Session};
use crate::catalog::plain_values::{Opener, first_closed};
use crate::catalog::variables::Record;
use crate::context::Context;
use crate::secrets_key::SecretsKey;

const UNCHANGED: &str = "the variables were not changed";

/// Sets, removes and lists an application's variables and secrets
#[derive(Subcommand, Debug)]
pub enum EnvVerb {
    Set(Box<SetArgs>),
    Unset(Box<UnsetArgs>),
    List(ListArgs),
}

/// Sets variables, and restarts the application with them in waves
#[derive(Args, Debug)]
#[command(after_help = "Every value is sealed for the machines that may run the application.
A secret is also masked in output, and neither `swell env list` nor a build gets it.
A NAME without a value is a secret: you are prompted for the value, or it is read from standard input.
A value that looks like a password becomes a secret too.

EXAMPLES:
  swell env set web LOG_LEVEL=debug WORKERS=4
  swell env set web --env-file .env --ring staging
  swell env set web API_TOKEN
  swell env set db,web PASSWORD --generate")]
pub struct SetArgs {
    /// The application, or several separated by commas
    application: String,
    #[command(flatten)]
    input: InputArgs,
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    how: ReleaseArgs,
}

/// Removes variables, and restarts the application without them in waves
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell env unset web LOG_LEVEL
  swell env unset web API_TOKEN --ring staging")]
pub struct UnsetArgs {
    /// The application, or several separated by commas
    application: String,
    /// The variables
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    how: ReleaseArgs,
}

/// Lists the variables, without the values of secrets
#[derive(Args, Debug)]
#[command(
    after_help = "The other values take a key that may deploy the application there, or the key for secrets.

EXAMPLES:
  swell env list web
  swell env list web --ring staging --json"
)]
pub struct ListArgs {
    /// The application
    #[arg(value_parser = ComponentName::new)]
    application: ComponentName,
    /// Only the variables of this environment; may be repeated
    #[arg(long, visible_alias = "environment", value_name = "RING")]
    ring: Vec<String>,
    #[command(flatten)]
    secrets_key: SecretsKey,
}

/// The environments that a change is for.
#[derive(Args, Debug)]
struct ScopeArgs {
    /// Only in this environment; may be repeated
    #[arg(long, visible_alias = "environment", value_name = "RING")]
    ring: Vec<String>,
    /// In all environments
    #[arg(long, conflicts_with = "ring")]
    everywhere: bool,
}

pub fn run(verb: &EnvVerb, context: &Context) -> Result<ExitCode, Problem> {
    let session = Session::open(&FleetArgs::default(), Path::new("."), ScratchLocation::Temporary, context)
        .map_err(|error| Problem { what: "cannot read the variables".to_owned(), ..error })?;
    match verb {
        EnvVerb::Set(args) => {
            let targets = targets::choose(&args.application, &args.scope, &session)?;
            let change = args.input.read()?;
            databases::check(&change, &targets, &session)?;
            apply(&change, &targets, &args.how, &session)
        }
        EnvVerb::Unset(args) => {
            let targets = targets::choose(&args.application, &args.scope, &session)?;
            refuse_unknown(&args.names, &targets, &session)?;
            apply(&Change::removing(&args.names), &targets, &args.how, &session)
        }
        EnvVerb::List(args) => context.screen.print(&list(args, &session)?),
    }
}

/// Changes one target after the other, and ends at the first that does not take it.
fn apply(
    change: &Change,
    targets: &[Target],
    how: &ReleaseArgs,
    session: &Session,
) -> Result<ExitCode, Problem> {
    let mut releaser = Releaser::new(session, &session.model, how);
    let mut remaining = targets.iter();
    let mut failure = None;
    for target in remaining.by_ref() {
        match releaser.pursue(target, Goal::Change { change, repeats: how.force })? {
            Progress::Done => {}
            // The others are prepared too, since a generated value exists only now.
            Progress::Unsigned => failure = Some(ProblemKind::Waiting),
            Progress::Halted(code) => {
                failure = Some(code);
                break;
            }
        }
    }

    let untried: Vec<String> = remaining.map(ToString::to_string).collect();
    let text =
        if untried.is_empty() { String::new() } else { format!("not changed: {}\n", untried.join(", ")) };
    let report = json!({ "releases": releaser.reports, "not_changed": untried });
    session.context.screen.print(&CommandOutput::new(text, &report).with_failure(failure))
}

/// Refuses to remove what is set nowhere, since a typing error must not look like a removal.
fn refuse_unknown(names: &[String], targets: &[Target], session: &Session) -> Result<(), Problem> {
    let mut known = Vec::new();
    for target in targets {
        let record = Record::read(&target.component, session.agent(), &session.fleet)?;
        known.extend(record.variables(&target.environment)?.into_keys());
    }
    let Some(name) = names.iter().find(|name| !known.contains(*name)) else { return Ok(()) };
    // What is no name may be a whole NAME=VALUE, and is not repeated.
    let why = match check_name(name) {
        Ok(()) => format!("{name} is not set"),
        Err(why) => why,
    };
    let todo = "see `swell env list`; one of the definition goes when you deploy without it";
    Err(Problem::not_found(UNCHANGED, why, todo))
}

fn list(args: &ListArgs, session: &Session) -> Result<CommandOutput, Problem> {
    let component = variables_component(&args.application, session)?;
    let record = Record::read(&component, session.agent(), &session.fleet)?;
    targets::check_rings(&args.ring, session)?;
    let scope = Select { rings: args.ring.clone(), ..Select::default() };

    let opener = Opener::new(session.agent(), &session.fleet, &args.secrets_key, &session.context)?;

    let mut rows = Vec::new();
    let mut reports = Vec::new();
    for environment in environments_by_size(&session.model, &scope) {
        let ring = environment.rings.concat();
        let (variables, _) = record.open(record.current(&environment), &opener)?;
        if let Some(name) = first_closed(&variables) {
            let value = format!("{name}{}", audiences::suffix(&environment));
            let Problem { what, why, todo, .. } = opener.refusal("some values are not shown", &value);
            print_note(&format!("{what}: {why}; {todo}"));
        }
        for (name, value) in variables {
            let is_secret = matches!(value, Value::Secret(_));
            let plain = if let Value::Plain(text) = &value { Some(text) } else { None };
            reports.push(json!({ "environment": ring, "name": name, "secret": is_secret, "value": plain }));
            rows.push([ring.clone(), name, describe(&value)]);
        }
    }

    let text = if rows.is_empty() {
        format!("{}{} has no variables\n", args.application, audiences::suffix(&scope))
    } else {
        table(session.context.screen, ["ENVIRONMENT", "NAME", "VALUE"], &rows)
    };
    Ok(CommandOutput::new(text, &json!({ "variables": reports })))
}

/// Shows a value on one line.
fn describe(value: &Value) -> String {
    match value {
        Value::Plain(text) => format!("{text:?}"),
        Value::SealedPlain(_) => "(sealed)".to_owned(),
        Value::Secret(_) => SECRET.to_owned(),
    }
}
