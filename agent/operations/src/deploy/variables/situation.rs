//! What the fleet has of one target's variables, and the plan that follows from it.

use std::sync::Arc;

use groundswell_api::messages::AgentStatus;
use groundswell_application::Fleet;
use groundswell_application::variables::{Current, Goal, Plan, Request, StepKind, Value, Values, plan};
use groundswell_explain::outline::Outline;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_settings::folder::Folder;
use groundswell_settings::variables::plain::Storage;
use groundswell_settings::variables::{self, Variables};

use super::UNCHANGED;
use super::targets::Target;
use crate::catalog::plain_values::{Opener, first_closed};
use crate::catalog::variables::Record;
use crate::catalog::{Agent, lists_only, rollouts_of, tracked_rollout};
use crate::deploy::session::Session;
use crate::following::{has_only_failed, is_failing};
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

pub(super) struct Situation {
    pub(super) target: Target,
    /// The variables were read from this status.
    pub(super) node: Status,
    current: Option<Arc<Manifest>>,
    pub(super) values: Values,
    /// These are the files of the current release.
    pub(super) folder: Folder,
    /// How the plain values are to be stored.
    pub(super) storage: Storage,
    is_needed_in_clear: bool,
    /// No machine that answers has the current values, and the operator gives them up.
    starts_over: bool,
}

pub(super) struct TargetPlan {
    pub(super) target: Target,
    pub(super) releases: Plan,
    /// These versions have not completed, and their changes are dropped.
    overtaken: Vec<String>,
    starts_over: bool,
    is_in_clear: bool,
}

impl Situation {
    pub(super) fn survey(
        target: &Target,
        goal: Goal<'_>,
        model: &Fleet,
        secrets_key: &SecretsKey,
        session: &Session,
    ) -> Result<Self, Problem> {
        let Session { daemon, fleet, context, .. } = session;
        let status = daemon.live_status()?;
        let agent = Agent { daemon, node: &status.node };
        let record = Record::read(&target.component, agent, fleet)?;
        let current = record.current(&target.environment);
        let manifest = current.map(|release| &*release.manifest);

        let is_change = matches!(goal, Goal::Change { .. });
        let is_needed_in_clear = is_needed_in_clear(manifest, &status);
        // A deployment seals the values in clear, unless guests may need them.
        let storage = match manifest {
            _ if is_change && context.accepts(Risk::Unencrypted) => Storage::Clear,
            Some(manifest) if !is_change && is_needed_in_clear => Storage::of(manifest),
            _ => Storage::Sealed,
        };
        let mut situation = Self {
            target: target.clone(),
            node: status.node.clone(),
            current: current.map(|release| Arc::clone(&release.manifest)),
            // This stands for any values.
            values: Values::from([(String::new(), Value::Closed)]),
            folder: Folder::default(),
            storage,
            is_needed_in_clear,
            starts_over: false,
        };
        // Most deployments move nothing whatever the values are, and must not depend on a machine that has the files.
        if !is_change && situation.releases_for(model, goal).steps.is_empty() {
            return Ok(situation);
        }

        let opener = Opener::new(agent, fleet, secrets_key, context)?;
        let may_start_over = is_change && context.accepts(Risk::LostSettings);
        let (variables, folder) = match record.open(current, &opener) {
            Err(error) if may_start_over && error.kind == ProblemKind::Unreachable => {
                situation.starts_over = true;
                Default::default()
            }
            opened => opened?,
        };
        if storage != Storage::Sealed
            && let Some(name) = first_closed(&variables)
        {
            return Err(opener.refusal(UNCHANGED, name));
        }
        Ok(Self { values: values_of(variables), folder, ..situation })
    }

    pub(super) fn plan(&self, model: &Fleet, mut goal: Goal<'_>, force: bool) -> Result<TargetPlan, Problem> {
        let Self { target, node, .. } = self;
        let has_plain = self.values.values().any(|value| matches!(value, Value::Plain(_)));
        if has_plain && self.is_needed_in_clear && self.storage == Storage::Sealed && !force {
            return Err(sealing_refusal(target));
        }

        let unfinished: Vec<_> = rollouts_of(node, &target.component)
            .filter(|rollout| is_unfinished(rollout) && rollout.select.overlaps(&target.environment))
            .collect();
        if let Goal::Change { repeats, .. } = &mut goal {
            *repeats |= !unfinished.is_empty();
        }
        let releases = self.releases_for(model, goal);

        if !force && let Some(first) = releases.steps.first() {
            refuse_advancing(unfinished.iter().copied())?;
            self.refuse_unlisted()?;
            if first.kind == StepKind::Begin {
                // Only later releases of the application require its variables, which keeps their trials apart.
                refuse_advancing(releases.restarts.iter().filter_map(|id| tracked_rollout(node, *id)))?;
            }
        }
        Ok(TargetPlan {
            target: target.clone(),
            releases,
            overtaken: unfinished.iter().map(|rollout| rollout.version.clone()).collect(),
            starts_over: self.starts_over,
            is_in_clear: self.storage == Storage::Clear,
        })
    }

    fn releases_for(&self, model: &Fleet, goal: Goal<'_>) -> Plan {
        let Target { application, environment, .. } = &self.target;
        let current =
            self.current.as_deref().map(|manifest| Current { manifest, values: self.values.clone() });
        plan(model, &Request { application, environment, current, goal, storage: self.storage })
    }

    /// Refuses a change that would be done although the application has not got it.
    fn refuse_unlisted(&self) -> Result<(), Problem> {
        let Self { target, node, .. } = self;
        if lists_only(node, &target.application, &target.component) {
            let why = "the agent takes only the components that its agent.toml lists";
            let todo = format!("list {} wherever {} is listed", target.component, target.application);
            return Err(Problem::refused(UNCHANGED, why, todo));
        }
        Ok(())
    }
}

impl TargetPlan {
    /// Says what changes, without any value. A mere move changes nothing.
    pub(super) fn describe_changes(&self) -> Vec<String> {
        let Self { target, releases, overtaken, .. } = self;
        let Some(first) = releases.steps.first() else { return Vec::new() };
        if first.kind == StepKind::Move && overtaken.is_empty() {
            return Vec::new();
        }
        let state = if releases.restarts.is_empty() { ", which is not deployed yet" } else { "" };
        let mut lines = vec![format!("variables of {target}{state}")];
        lines.extend(releases.changes.iter().map(|change| format!("  {change}")));
        for version in overtaken {
            lines.push(format!("version {version} has not completed, and its changes are dropped"));
        }
        lines
    }

    /// Returns the processes that restart for it.
    pub(super) fn restarted<'a>(&self, model: &'a Fleet) -> Vec<&'a ComponentName> {
        let Plan { steps, restarts, .. } = &self.releases;
        if steps.iter().all(|step| step.kind == StepKind::Move) {
            return Vec::new();
        }
        let mut components: Vec<_> = model.components().collect();
        components
            .retain(|name| model.releases(name).iter().any(|release| restarts.contains(&release.rollout)));
        components
    }

    pub(super) fn add_to(&self, outline: &mut Outline) {
        let Self { target, releases, .. } = self;
        if self.starts_over {
            outline.risks.push(format!("{target} starts over: no machine that answers has its variables"));
        }
        if releases.steps.is_empty() {
            outline.steps.push(format!("nothing has changed for {target}"));
            return;
        }
        if self.is_in_clear {
            outline.risks.push(format!("every member can read the plain values of {target}"));
        }
        outline.steps.extend(self.describe_changes());
        for step in &releases.steps {
            outline.signs.push(format!(
                "a release of {}{}",
                target.component,
                audiences::suffix(&step.audience)
            ));
        }
    }
}

fn refuse_advancing<'a>(mut rollouts: impl Iterator<Item = &'a RolloutStatus>) -> Result<(), Problem> {
    let Some(other) = rollouts.find(|rollout| is_advancing(rollout)) else { return Ok(()) };
    let id = other.rollout.0.short();
    let why = format!("{} {} is being rolled out", other.component, other.version);
    let todo =
        format!("wait for it with `swell rollout wait {id}`, or stop it with `swell rollout abort {id}`");
    Err(Problem::refused(UNCHANGED, why, todo))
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

#[cfg(test)]
mod tests {
    use groundswell_application::environment;
    use groundswell_application::variables::{Change, Wanted};
    use groundswell_protocol::node::record::Ending;
    use groundswell_protocol::trust::names::ComponentName;
    use groundswell_release::sample;
    use groundswell_release::testing::enrolment;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const VALUE: &str = "hunter2";

    proptest! {
        #[test]
        fn only_force_overtakes_a_change_and_no_outline_shows_a_value(
            wanted in select(vec![Wanted::Plain as fn(String) -> Wanted, Wanted::Secret, Wanted::Either]),
            ending in select(vec![None, Some(Ending::Done), Some(Ending::Stopped)]),
            other_environment in select(vec!["production", "staging"]),
            force in any::<bool>(),
        ) {
            let other = RolloutStatus {
                ending,
                select: environment(other_environment),
                ..sample::rollout("shop.variables", 1)
            };
            let situation = Situation {
                target: Target {
                    application: ComponentName::new("shop").unwrap(),
                    component: other.component.clone(),
                    environment: environment("production"),
                },
                node: sample::status(vec![other]),
                current: None,
                values: Values::new(),
                folder: Folder::default(),
                storage: Storage::Sealed,
                is_needed_in_clear: false,
                starts_over: false,
            };
            let change = Change([("NAME".to_owned(), wanted(VALUE.to_owned()))].into());
            let model = Fleet::new(vec![enrolment(1)], []);
            let planned = situation.plan(&model, Goal::Change { change: &change, repeats: force }, force);

            let is_contested = ending.is_none() && other_environment == "production";
            prop_assert_eq!(planned.is_ok(), force || !is_contested);
            if let Ok(plan) = planned {
                let mut outline = Outline::default();
                plan.add_to(&mut outline);
                let text = outline.lines().join("\n");
                prop_assert!(text.contains("NAME") && !text.contains(VALUE), "{}", text);
                prop_assert_eq!(text.contains("its changes are dropped"), is_contested);
            }
        }
    }
}
