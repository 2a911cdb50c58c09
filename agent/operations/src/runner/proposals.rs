//! Turns a button of the console or the page into the operation of its command.

use std::sync::Arc;
use std::time::Duration;

use groundswell_api::components::Action;
use groundswell_api::versions::CleanRequest;
use groundswell_explain::describe::release_name;
use groundswell_explain::health::operation::{Operation as Button, Verb};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_web::operations::{Fulfilled, Preview};

use crate::agent_trust::AgentTrust;
use crate::component::actions::Act;
use crate::component::clean::{self, Clean};
use crate::component::task::RunTask;
use crate::context::Context;
use crate::operation::{Finished, Operation, Plan, Proposal};
use crate::replicas::drain::{Drain, Undrain};
use crate::replicas::scale::Scale;
use crate::rollback::{self, Rollback};
use crate::rollout::find::RolloutSelector;
use crate::rollout::steer::Steer;
use crate::silence::{SetSilence, parse_length};

const NOTHING: &str = "nothing was done";

pub(super) struct Request {
    pub(super) operation: Button,
    pub(super) reason: String,
    pub(super) trust: AgentTrust,
}

/// A proposal of any operation.
pub(super) trait Proposed {
    /// Applies it, and tells the observer the result. Succeeds only if the command would exit with 0.
    fn carry_out(self: Box<Self>, context: &Context) -> Result<(), Problem>;
}

/// How an operation appears on the console and the page.
trait Shown: Operation + Sized + 'static {
    /// Adds what the outline does not say.
    fn annotate(_: &Proposal<Self>, _: &mut Preview) {}

    /// Returns the result in words.
    fn report(finished: Finished<Self>, context: &Context) -> Result<String, Problem>;
}

impl<O: Shown> Proposed for Proposal<O> {
    fn carry_out(self: Box<Self>, context: &Context) -> Result<(), Problem> {
        context.observer.say(&O::report(self.finish(context)?, context)?);
        Ok(())
    }
}

type Offer = (Preview, Box<dyn Proposed>);

impl Request {
    pub(super) fn propose(&self, context: &Context) -> Result<Offer, Problem> {
        let button = &self.operation;
        let value = button.value.trim();
        let machine = button.machines.clone();
        let audience = audience(button);
        let reason = self.reason.clone();
        let trust = self.trust.clone();
        if let Some(order) = button.verb.order() {
            return self.offer(Steer { which: RolloutSelector::named(value), order, reason, trust }, context);
        }

        match button.verb {
            Verb::Start => self.act(Action::Start, context),
            Verb::Restart => self.act(Action::Restart, context),
            Verb::Scale if machine.is_empty() => {
                let (component, number) = (component(button)?, parse_number(value)?);
                self.offer(Scale { component, audience, number, detach: false, reason, trust }, context)
            }
            Verb::Scale => {
                let action =
                    parse_number(value)?.map_or(Action::ScaleAuto, |instances| Action::Scale { instances });
                self.act(action, context)
            }
            Verb::Drain => self.offer(Drain { machine, detach: false, reason, trust }, context),
            Verb::Undrain => self.offer(Undrain { machine, reason, trust }, context),
            Verb::Task => {
                let observer = Arc::clone(&context.observer);
                let task = RunTask {
                    component: component(button)?,
                    task: value.to_owned(),
                    machine: given(&machine),
                    audience,
                    reason,
                    sink: Some(Box::new(move |line| observer.say(line))),
                };
                self.offer(task, context)
            }
            Verb::Clean => {
                let request = CleanRequest { versions: Some(0), ..CleanRequest::default() };
                self.offer(Clean { request, machine: Some(machine), reason }, context)
            }
            Verb::Silence | Verb::Unsilence => self.offer(self.silence()?, context),
            Verb::Rollback => self.offer(self.rollback()?, context),
            _ => Err(mistake("this is no operation that is confirmed here")),
        }
    }

    /// Returns what to offer if the operation has no plan: for a rollback, the versions that it could go to.
    pub(super) fn alternatives(&self, context: &Context) -> Vec<Button> {
        if self.operation.verb != Verb::Rollback {
            return Vec::new();
        }
        let candidates =
            self.rollback().and_then(|rollback| Rollback { version: None, ..rollback }.candidates(context));
        let mut buttons: Vec<Button> = candidates
            .iter()
            .flatten()
            .map(|candidate| self.operation.clone().with(&candidate.argument))
            .collect();
        buttons.retain(|button| *button != self.operation && self.can_confirm(button, context));
        buttons
    }

    /// Plans the button in full, since some refusals show only once the release is drafted, such as that no value changes.
    fn can_confirm(&self, button: &Button, context: &Context) -> bool {
        let request =
            Self { operation: button.clone(), reason: self.reason.clone(), trust: self.trust.clone() };
        request.propose(context).is_ok_and(|(preview, _)| preview.fulfilled.is_none())
    }

    fn offer<O: Shown>(&self, operation: O, context: &Context) -> Result<Offer, Problem> {
        let proposal = Proposal::new(operation, context)?;
        let mut preview = Preview::new(self.operation.clone(), proposal.plan().outline());
        O::annotate(&proposal, &mut preview);
        Ok((preview, Box::new(proposal)))
    }

    fn act(&self, action: Action, context: &Context) -> Result<Offer, Problem> {
        let button = &self.operation;
        let act = Act {
            component: component(button)?,
            action,
            machines: machines(button),
            audience: audience(button),
            reason: self.reason.clone(),
        };
        self.offer(act, context)
    }

    fn silence(&self) -> Result<SetSilence, Problem> {
        let button = &self.operation;
        let lift = button.verb == Verb::Unsilence;
        if button.component.is_empty() && button.machines.is_empty() {
            return Err(mistake("a silence needs a component or a machine"));
        }
        Ok(SetSilence {
            component: if button.component.is_empty() { None } else { Some(component(button)?) },
            machine: given(&button.machines),
            length: if lift { Duration::ZERO } else { parse_length(button.value.trim()).map_err(mistake)? },
            lift,
            reason: self.reason.clone(),
            trust: self.trust.clone(),
        })
    }

    fn rollback(&self) -> Result<Rollback, Problem> {
        Ok(Rollback {
            version: given(&self.operation.value),
            audience: audience(&self.operation),
            reason: self.reason.clone(),
            trust: self.trust.clone(),
            ..Rollback::of(component(&self.operation)?)
        })
    }
}

pub(super) fn component(button: &Button) -> Result<ComponentName, Problem> {
    ComponentName::new(&button.component).map_err(mistake)
}

pub(super) fn machines(button: &Button) -> Vec<String> {
    button.machines.split(',').filter_map(given).collect()
}

pub(super) fn audience(button: &Button) -> Select {
    Select { rings: Vec::from_iter(given(&button.environment)), ..Select::default() }
}

fn given(field: &str) -> Option<String> {
    Some(field.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Returns `None` for `auto`.
fn parse_number(value: &str) -> Result<Option<u16>, Problem> {
    if value.eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    value.parse().map(Some).map_err(|_| mistake(format!("{value:?} is neither a number nor `auto`")))
}

fn mistake(why: impl std::fmt::Display) -> Problem {
    Problem::usage(NOTHING, why, "correct it, and try again")
}

impl Shown for Act {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        Ok(finished.plan.summary(&finished.outcome))
    }
}

impl Shown for Scale {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        Ok(finished.operation.describe(&finished.outcome, &finished.facts.wording).join("\n"))
    }
}

impl Shown for Drain {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        Ok(finished.outcome.lines(str::to_owned).join("\n"))
    }
}

impl Shown for Undrain {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        Ok(finished.plan.summary())
    }
}

impl Shown for RunTask {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        match finished.outcome.short_failure() {
            Some(why) => Err(Problem::failed("the task has failed", why, "the logs have all its output")),
            None => Ok(String::new()),
        }
    }
}

impl Shown for Clean {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        let report = finished.outcome;
        if !report.errors.is_empty() {
            return Err(Problem::failed(
                "not all was cleaned",
                report.errors.join("; "),
                "fix that, and try again",
            ));
        }
        Ok(clean::summary(&report))
    }
}

impl Shown for SetSilence {
    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        Ok(finished.plan.summary)
    }
}

impl Shown for Rollback {
    fn annotate(proposal: &Proposal<Self>, preview: &mut Preview) {
        let plan = proposal.plan();
        preview.fulfilled = plan.unchanged.clone().map(|text| Fulfilled { text, rollout: plan.rollout });
        preview.review.clone_from(&plan.review);
    }

    fn report(finished: Finished<Self>, context: &Context) -> Result<String, Problem> {
        let summary = rollback::summary(&finished.plan, &finished.outcome, context);
        let Some(kind) = finished.outcome.failure() else { return Ok(summary) };
        context.observer.say(&summary);
        Err(Problem::new(kind, "the rollback is not complete", "the lines above say why", "do what they say"))
    }
}

impl Shown for Steer {
    fn annotate(proposal: &Proposal<Self>, preview: &mut Preview) {
        let target = proposal.facts().target();
        preview.title = format!("{} {}", preview.title, release_name(&target.rollout));
        preview.operation.value = target.rollout.rollout.to_string();
        if let Some(vouched) = &target.vouched {
            preview.evidence.push(format!("Verified against your own fleet bundle: {vouched}"));
        }
        if let Some(approval) = &proposal.plan().approval {
            preview.evidence.extend(approval.evidence.iter().map(|line| format!("Evidence: {line}")));
            preview
                .evidence
                .extend(approval.remaining.iter().map(|line| format!("Still blocked by: {line}")));
        }
    }

    fn report(finished: Finished<Self>, _: &Context) -> Result<String, Problem> {
        let verdict =
            if finished.outcome.is_new { "signed and on its way" } else { "the fleet knows that already" };
        let trust =
            if finished.facts.verified_against.is_some() { "" } else { ", by the agent's word alone" };
        Ok(format!("{verdict}{trust}"))
    }
}
