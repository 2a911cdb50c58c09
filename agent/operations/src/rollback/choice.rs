//! Decides what goes back, and what does not. The crate `application` finds the releases; this adds the refusals.

use std::collections::BTreeSet;

use groundswell_application::plan::rollback::{self, Archive, History};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::{ReleaseOrder, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use serde::Serialize;

use super::processes::Processes;
use super::step::Step;
use super::{Fleet, Rollback};
use crate::catalog::{is_removal, orders_to_exceed};

const CANDIDATES_MAX: usize = 12;

/// A part of the same bundle that stays as it is, and the version that it would go back to.
#[derive(Clone, Debug, Serialize)]
pub struct OtherPart {
    pub component: ComponentName,
    pub version: String,
}

pub(super) struct Choice<'a> {
    pub(super) request: &'a Rollback,
    pub(super) fleet: &'a Fleet,
    /// This is the step of the component that was named. It is among `steps` too.
    pub(super) named: Step<'a>,
    pub(super) steps: Vec<Step<'a>>,
    /// Their steps are among `steps` too.
    pub(super) processes: Processes<'a>,
    /// The certificates of these host names return, in the first of `steps`.
    pub(super) certified: Vec<String>,
    pub(super) rest: Vec<OtherPart>,
    pub(super) warnings: Vec<String>,
    /// The named component's present release, if there is nothing to do.
    pub(super) unchanged: Option<&'a PastRelease>,
}

/// What a draft is made from. It must be written anew if this changes.
#[derive(PartialEq, Eq)]
pub(super) struct Basis {
    /// Each step's target and machines, and the release that it is numbered after.
    steps: Vec<(RolloutId, Select, Option<ReleaseOrder>)>,
    ending: Vec<ComponentName>,
}

impl<'a> Choice<'a> {
    pub(super) fn make(request: &'a Rollback, fleet: &'a Fleet) -> Result<Self, Problem> {
        let plan = find_releases(request, fleet)?;
        let mut warnings = plan.warnings;
        let mut steps = Vec::new();
        let mut certified = Vec::new();
        for (host, planned) in plan.certificates {
            match planned.map(|planned| Step::new(planned, request, fleet)).transpose()? {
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
            steps.push(Step::new(planned, request, fleet)?);
        }

        let mut rest = Vec::new();
        for step in plan.rest {
            rest.push(OtherPart {
                component: step.component().clone(),
                version: step.target.manifest.version.clone(),
            });
        }
        let named = Step::new(plan.named, request, fleet)?;
        let processes = Processes::among(&steps, plan.processes);
        let mut choice =
            Self { request, fleet, named, steps, processes, certified, rest, warnings, unchanged: None };
        choice.unchanged = choice.already_there();
        if choice.unchanged.is_none() {
            choice.steps.iter().try_for_each(Step::check_target)?;
        }
        Ok(choice)
    }

    fn already_there(&self) -> Option<&'a PastRelease> {
        if self.request.force
            || !self.processes.ending.is_empty()
            || self.steps.iter().any(|step| step.already_there().is_none())
        {
            return None;
        }
        let present = self.named.already_there()?;
        // An earlier rollback to the same version may have kept the newest secrets.
        if self.request.old_secrets && !present.is_same_as(&self.named.target.manifest) {
            return None;
        }
        Some(present)
    }

    pub(super) fn basis(&self) -> Basis {
        let mut steps = Vec::new();
        for Step { name, node, target, audience, .. } in &self.steps {
            let highest = orders_to_exceed(node, name, audience).into_iter().max();
            steps.push((target.rollout, audience.clone(), highest));
        }
        Basis { steps, ending: self.processes.ending.clone() }
    }

    /// Returns `None` for a process that ends.
    pub(super) fn step_of(&self, component: &ComponentName) -> Option<&Step<'a>> {
        self.steps.iter().find(|step| step.name == *component)
    }
}

fn find_releases(request: &Rollback, fleet: &Fleet) -> Result<rollback::Plan, Problem> {
    if request.component.is_os() {
        return Err(Problem::refused(
            format!("cannot roll back {}", request.component),
            "an upgrade of the operating system cannot be undone",
            "on a machine that it has harmed, `swell status` shows the command for a downgrade",
        ));
    }
    let wanted = rollback::Request {
        name: &request.component,
        version: request.version.as_deref(),
        scope: &request.audience,
        whole: request.whole,
        takes_names: fleet.takes_names,
    };
    rollback::plan(&fleet.model, &fleet.archive, &wanted)
}

/// Returns the components that would go back to files which no machine seems to have. It may ask machines.
pub(super) fn find_without_files(
    request: &Rollback,
    fleet: &Fleet,
) -> Result<BTreeSet<ComponentName>, Problem> {
    let plan = find_releases(request, fleet)?;
    let mut components = BTreeSet::new();
    for planned in plan.certificates.into_values().flatten().chain(plan.steps) {
        let step = Step::new(planned, request, fleet)?;
        if !step.seems_available() {
            components.insert(step.name);
        }
    }
    Ok(components)
}

/// A version that a rollback can go to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub version: String,
    pub rollout: RolloutId,
    /// These machines would go back.
    pub audience: Select,
    /// It names the candidate in a request: its version if that is unambiguous, and else its rollout's id.
    pub argument: String,
}

/// Returns the releases that have completed and would change something, the newest first.
pub(super) fn candidates(
    request: &Rollback,
    model: &groundswell_application::Fleet,
    archive: &Archive,
) -> Vec<Candidate> {
    let name = &request.component;
    let Ok(history) = History::of(name, model, archive) else { return Vec::new() };
    if name.is_os() {
        return Vec::new();
    }
    let step_to = |version: &str| {
        let scope = &request.audience;
        let wanted = rollback::Request {
            name,
            version: Some(version),
            scope,
            whole: request.whole,
            takes_names: false,
        };
        rollback::plan(model, archive, &wanted).ok().map(|plan| plan.named)
    };

    let mut found: Vec<Candidate> = Vec::new();
    for release in &history.past.releases {
        if !release.completed || is_removal(&release.manifest) {
            continue;
        }
        let version = &release.manifest.version;
        let id = release.rollout.to_string();
        let by_version = step_to(version).map(|step| (step, version.clone()));
        let Some((step, argument)) = by_version.or_else(|| Some((step_to(&id)?, id))) else { continue };

        let is_listed = found.iter().any(|other| other.rollout == step.target.rollout);
        let is_refused = step.target.withdrawn && !request.trust_removed_keys;
        if is_listed || is_refused || history.already_at(&step.target, &step.audience).is_some() {
            continue;
        }
        let rollout = step.target.rollout;
        found.push(Candidate { version: version.clone(), rollout, audience: step.audience, argument });
        if found.len() == CANDIDATES_MAX {
            break;
        }
    }
    found
}
