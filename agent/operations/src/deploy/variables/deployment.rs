//! Moves the variables to the machines of a deployment. That never changes their values.

use std::path::Path;
use std::sync::Arc;

use groundswell_application::variables::{Goal, environments_by_size};
use groundswell_application::{Fleet, Release, Role, Stage};
use groundswell_project::compose::Mark;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::ReleaseSet;
use groundswell_settings::variables::component_of;
use groundswell_terminal::prompt::print_note;

use super::releasing::{Progress, ReleaseArgs, Releaser};
use super::targets::Target;
use crate::catalog::{Agent, model, rollouts_of};
use crate::context::Context;
use crate::deploy::session::{ScratchLocation, Session};
use crate::deploy::{FleetArgs, UNDEPLOYED};
use crate::secrets_key::SecretsKey;

/// Sends the variables ahead to machines that the application has not been for so far.
pub(in crate::deploy) fn send_ahead(
    set: &ReleaseSet,
    model: &Fleet,
    secrets_key: &SecretsKey,
    session: &Session,
) -> Result<(), Problem> {
    for release in set.releases() {
        warn_of_unread(release.manifest(), session);
    }
    let releases = releases_in(set);
    pursue(Goal::SendAhead(&releases), &releases, model, secrets_key, session)
}

/// Sends the variables ahead of releases that no deployment has made. Those are published even if that fails, since
/// their publisher may have no key, and machines wait for their values.
pub fn try_sending_ahead(set: &ReleaseSet, secrets_key: &SecretsKey, node: &Status, context: &Context) {
    let releases = releases_in(set);
    let mut components = releases.iter().filter_map(|release| component_of(&program_of(release)?));
    if !components.any(|component| rollouts_of(node, &component).next().is_some()) {
        return;
    }
    let Ok(session) =
        Session::open(&FleetArgs::default(), Path::new("."), ScratchLocation::Temporary, context)
    else {
        return;
    };
    if let Err(error) = pursue(Goal::SendAhead(&releases), &releases, &session.model, secrets_key, &session) {
        warn("some machines may lack the variables", &error);
    }
}

/// Takes the values from machines that may not run the application, now that `set` is done. That seals those in clear.
pub(in crate::deploy) fn withdraw(set: &ReleaseSet, secrets_key: &SecretsKey, session: &Session) {
    let releases = releases_in(set);
    if targets_of(&releases, &session.model).is_empty() {
        return;
    }
    let daemon = &session.daemon;
    let now = daemon.status().and_then(|status| model::read(Agent { daemon, node: &status.node }));
    if let Err(error) = now.and_then(|now| pursue(Goal::Withdraw, &releases, &now, secrets_key, session)) {
        warn("other machines may still be able to read the variables", &error);
    }
}

fn warn(what: &str, error: &Problem) {
    print_note(&format!("warning: {what}: {}; `swell env set APPLICATION --force` tries again", error.why));
}

fn pursue(
    goal: Goal<'_>,
    releases: &[Release],
    model: &Fleet,
    secrets_key: &SecretsKey,
    session: &Session,
) -> Result<(), Problem> {
    let args = ReleaseArgs { secrets_key: secrets_key.clone(), ..ReleaseArgs::default() };
    let mut releaser = Releaser::new(session, model, &args);
    for target in targets_of(releases, model) {
        let kind = match releaser.pursue(&target, goal)? {
            Progress::Done => continue,
            Progress::Unsigned => ProblemKind::Waiting,
            Progress::Halted(code) => code,
        };
        let why = format!("the variables of {target} have not reached its machines");
        return Err(Problem::new(kind, UNDEPLOYED, why, "deploy again once they have"));
    }
    Ok(())
}

fn releases_in(set: &ReleaseSet) -> Vec<Release> {
    let parts = set.releases().iter();
    parts.map(|part| Release::new(part.rollout(), Arc::clone(part.manifest()), Stage::Waiting)).collect()
}

/// Returns the application, if the release is that of one of its processes.
fn program_of(release: &Release) -> Option<ComponentName> {
    if !matches!(release.role(), Role::Main | Role::ProcessOf(_)) {
        return None;
    }
    release.application()
}

/// Returns the variables that these releases read.
fn targets_of(releases: &[Release], model: &Fleet) -> Vec<Target> {
    let mut targets = Vec::new();
    for release in releases {
        let Some(application) = program_of(release) else { continue };
        let Some(component) = component_of(&application) else { continue };
        for environment in environments_by_size(model, release.audience()) {
            let target =
                Target { application: application.clone(), component: component.clone(), environment };
            if !model.releases(&component).is_empty() && !targets.contains(&target) {
                targets.push(target);
            }
        }
    }
    targets
}

/// Warns of variables under a Compose project's name. Before its first deployment, `swell env` cannot know it for one.
fn warn_of_unread(manifest: &Manifest, session: &Session) {
    let known = session.components();
    if !known.contains(&manifest.component)
        && let Some(mark) = manifest.definition.as_deref().and_then(Mark::parse)
        && let Ok(project) = ComponentName::new(&mark.project)
        && component_of(&project).is_some_and(|variables| known.contains(&variables))
    {
        let service = &manifest.component;
        print_note(&format!(
            "warning: {service} does not get the variables of {project}: use `swell env set {service}`"
        ));
    }
}
