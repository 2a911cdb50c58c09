//! Sets, removes and lists the variables of an application.
//!
//! A change fetches the present variables from the fleet, and releases them again as settings. Each environment has one
//! set of them, which goes to the machines that the application is for. [`groundswell_application::variables`] plans
//! the releases.
//!
//! | module | job |
//! |---|---|
//! | `change` | reads what the operator wants, and tells secrets from plain values |
//! | `targets` | turns the request into applications and environments |
//! | `databases` | refuses a URL that would cut an application off from its database |
//! | `situation` | gathers what one target has, and plans its releases |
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
mod situation;
mod targets;

use groundswell_application::variables::{Change, Goal, Wanted, environments_by_size};
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_settings::variables::{Variables, check_name};

pub use self::change::Input;
pub use self::releasing::Changed;
use self::releasing::Releaser;
use self::situation::{Situation, TargetPlan};
use self::targets::variables_component;
pub use self::targets::{Scope, Target};
use super::Options;
use super::session::Session;
use crate::catalog::plain_values::{Opener, first_closed};
use crate::catalog::variables::Record;
use crate::component::effects::downtime_of_restart;
use crate::context::Context;
use crate::operation::{self, Operation};
use crate::orders::FleetView;
use crate::publishing::{Shipment, distinct};
use crate::secrets_key::SecretsKey;

pub const UNCHANGED: &str = "the variables were not changed";

pub struct ChangeVariables {
    pub scope: Scope,
    pub change: Change,
    /// The audience in these is not used, since variables go where their application is.
    pub options: Options,
}

pub struct Facts {
    session: Session,
    situations: Vec<Situation>,
    /// The machines' reports say what a restart interrupts.
    reports: FleetView,
}

pub struct Plan {
    /// They change in this order.
    targets: Vec<TargetPlan>,
    downtime: Vec<String>,
}

impl Plan {
    /// Returns what would change for each target, with nothing released.
    pub fn foreseen(&self) -> Vec<Changed> {
        let unreleased = |plan: &TargetPlan| Changed {
            changes: plan.releases.changes.clone(),
            ..Changed::nothing(&plan.target)
        };
        self.targets.iter().map(unreleased).collect()
    }
}

impl operation::Plan for Plan {
    fn outline(&self) -> Outline {
        let mut outline = Outline { downtime: self.downtime.clone(), ..Outline::default() };
        for plan in &self.targets {
            plan.add_to(&mut outline);
        }
        outline
    }
}

pub struct Outcome {
    pub changed: Vec<Changed>,
    /// These were not tried, since an earlier one has not taken the change.
    pub untried: Vec<Target>,
}

impl Outcome {
    /// Returns the kind of problem that it is, unless it is a success.
    pub fn failure(&self) -> Option<ProblemKind> {
        self.changed.iter().rev().find_map(Changed::failure)
    }
}

impl Operation for ChangeVariables {
    type Facts = Facts;
    type Plan = Plan;
    type Outcome = Outcome;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let session = open_session(context)?;
        let targets = self.scope.targets(&session)?;
        refuse_unknown(&self.change, &targets, &session)?;
        databases::check(&self.change, &targets, &session)?;

        let mut releaser = self.releaser(&session);
        releaser.options.secrets_key = self.options.secrets_key.deferred();
        let mut situations = Vec::new();
        for target in &targets {
            let situation = releaser.survey(target, self.goal())?;
            if self.options.dry_run {
                // Only making the files shows whether a key is missing.
                let plan = situation.plan(&session.model, self.goal(), self.options.force)?;
                releaser.make_files(&situation, &plan)?;
            }
            situations.push(situation);
        }
        let status = session.daemon.fleet_status(&*context.observer)?;
        let reports = FleetView::new(status, &session.context);
        Ok(Facts { session, situations, reports })
    }

    fn plan(&self, facts: &Facts) -> Result<Plan, Problem> {
        let model = &facts.session.model;
        let mut targets = Vec::new();
        let mut downtime = Vec::new();
        for situation in &facts.situations {
            let plan = situation.plan(model, self.goal(), self.options.force)?;
            for process in plan.restarted(model) {
                downtime.extend(downtime_of_restart(process, &plan.target.environment, &facts.reports));
            }
            targets.push(plan);
        }
        Ok(Plan { targets, downtime: distinct(downtime) })
    }

    /// Changes one target after the other, and ends at the first that does not take it.
    fn apply(&self, plan: &Plan, facts: &mut Facts, _: &Context) -> Result<Outcome, Problem> {
        let releaser = self.releaser(&facts.session);
        let mut remaining = facts.situations.iter().zip(&plan.targets);
        let mut changed = Vec::new();
        for (situation, plan) in remaining.by_ref() {
            let result = if changed.is_empty() {
                releaser.carry_out(situation, plan)
            } else {
                // The rollouts so far have taken time, and sequence numbers.
                let anew = releaser.survey_and_plan(&situation.target, self.goal());
                anew.and_then(|(situation, plan)| releaser.carry_out(&situation, &plan))
            };
            let latest = result.map_err(|error| with_earlier(error, &changed))?;
            // Without enough signatures the others are prepared too, since a generated value exists only now.
            let has_halted = latest.failure().is_some() && !latest.is_unsigned();
            changed.push(latest);
            if has_halted {
                break;
            }
        }
        Ok(Outcome { changed, untried: remaining.map(|(situation, _)| situation.target.clone()).collect() })
    }
}

impl ChangeVariables {
    fn goal(&self) -> Goal<'_> {
        Goal::Change { change: &self.change, repeats: self.options.force }
    }

    fn releaser<'a>(&self, session: &'a Session) -> Releaser<'a> {
        Releaser { session, model: &session.model, options: self.options.clone() }
    }
}

fn open_session(context: &Context) -> Result<Session, Problem> {
    Session::without_project(None, context)
        .map_err(|error| Problem { what: "cannot read the variables".to_owned(), ..error })
}

/// An error must not hide that some targets have their new values.
fn with_earlier(mut error: Problem, earlier: &[Changed]) -> Problem {
    for changed in earlier {
        match changed.last_shipment().map(Shipment::directory) {
            Some(Some(path)) => {
                error.why += &format!("; the change of {} waits in {}", changed.target, path.display());
            }
            Some(None) => error.why += &format!("; {} has its change already", changed.target),
            None => {}
        }
    }
    error
}

/// Refuses to remove what is set nowhere, since a typing error must not look like a removal.
fn refuse_unknown(change: &Change, targets: &[Target], session: &Session) -> Result<(), Problem> {
    let removed = change.0.iter().filter(|(_, wanted)| matches!(wanted, Wanted::Removed));
    let mut unknown = Vec::from_iter(removed.map(|(name, _)| name));
    if unknown.is_empty() {
        return Ok(());
    }
    for target in targets {
        let record = Record::read(&target.component, session.agent(), &session.fleet)?;
        let known = record.variables(&target.environment)?;
        unknown.retain(|name| !known.contains_key(*name));
    }
    let Some(name) = unknown.first() else { return Ok(()) };
    // What is no name may be a whole NAME=VALUE, and is not repeated.
    let why = match check_name(name) {
        Ok(()) => format!("{name} is not set"),
        Err(why) => why.to_string(),
    };
    let todo = "see `swell env list`; one of the definition goes when you deploy without it";
    Err(Problem::not_found(UNCHANGED, why, todo))
}

/// The variables of an application in one environment.
pub struct Listed {
    pub environment: String,
    pub variables: Variables,
    /// Why some plain values are still sealed.
    pub refusal: Option<Problem>,
}

/// Fetches the variables in the environments of `scope`, and opens the plain values that a key at hand can open.
pub fn list(
    application: &ComponentName,
    scope: &Select,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Result<Vec<Listed>, Problem> {
    let session = open_session(context)?;
    let component = variables_component(application, &session)?;
    let record = Record::read(&component, session.agent(), &session.fleet)?;
    targets::check_rings(&scope.rings, &session)?;
    let opener = Opener::new(session.agent(), &session.fleet, secrets_key, &session.context)?;

    let mut listed = Vec::new();
    for environment in environments_by_size(&session.model, scope) {
        let (variables, _) = record.open(record.current(&environment), &opener)?;
        let refusal = first_closed(&variables).map(|name| {
            opener.refusal("some values are not shown", &format!("{name}{}", audiences::suffix(&environment)))
        });
        listed.push(Listed { environment: environment.rings.concat(), variables, refusal });
    }
    Ok(listed)
}
