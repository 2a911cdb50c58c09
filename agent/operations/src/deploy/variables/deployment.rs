//! Moves the variables to the machines of a deployment. That never changes their values.

use groundswell_application::variables::{Goal, environments_by_size};
use groundswell_application::{Fleet, Release, Role, environment};
use groundswell_explain::environments;
use groundswell_project::compose::Mark;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::ReleaseSet;
use groundswell_settings::variables::{component_of, read_by};

use super::releasing::Releaser;
use super::targets::Target;
use crate::catalog::variables::Record;
use crate::catalog::{Agent, model, rollouts_of};
use crate::context::Context;
use crate::deploy::parts::{SetVariables, unpublished};
use crate::deploy::session::Session;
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
pub(crate) fn try_sending_ahead(
    set: &ReleaseSet,
    secrets_key: &SecretsKey,
    node: &Status,
    context: &Context,
) {
    let releases = releases_in(set);
    let mut components = releases.iter().filter_map(|release| component_of(&program_of(release)?));
    if !components.any(|component| rollouts_of(node, &component).next().is_some()) {
        return;
    }
    let Ok(session) = Session::without_project(None, context) else {
        return;
    };
    if let Err(error) = pursue(Goal::SendAhead(&releases), &releases, &session.model, secrets_key, &session) {
        warn("some machines may lack the variables", &error, &session.context);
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
        warn("other machines may still be able to read the variables", &error, &session.context);
    }
}

/// Finds the names that an application has from `swell env`, in each environment that its release is for.
pub(in crate::deploy) fn set_for(release: &Release, session: &Session) -> Vec<SetVariables> {
    let Some(component) = read_by(release.component(), &release.definition) else { return Vec::new() };
    if release.definition.application.is_some() || session.model.releases(&component).is_empty() {
        return Vec::new();
    }
    let mut found = Vec::new();
    for name in session.model.environments(release.audience()) {
        let record = Record::read(&component, session.agent(), &session.fleet);
        let variables = record.and_then(|record| record.variables(&environment(name)));
        found.push(SetVariables {
            environment: environments::are_named(&session.node).then(|| name.to_owned()),
            names: variables.map(|variables| variables.into_keys().collect()),
        });
    }
    found
}

fn warn(what: &str, error: &Problem, context: &Context) {
    let remedy = match error.kind {
        // The release exists, and lacks only signatures or an approval.
        ProblemKind::Waiting => error.todo.as_str(),
        _ => "`swell env set APPLICATION --force` tries again",
    };
    context.observer.alert(&format!("warning: {what}: {}; {remedy}", error.why));
}

fn pursue(
    goal: Goal<'_>,
    releases: &[Release],
    model: &Fleet,
    secrets_key: &SecretsKey,
    session: &Session,
) -> Result<(), Problem> {
    let releaser = Releaser::for_deployment(session, model, secrets_key);
    for target in targets_of(releases, model) {
        releaser.reach(&target, goal, &format!("the variables of {target} have not reached its machines"))?;
    }
    Ok(())
}

fn releases_in(set: &ReleaseSet) -> Vec<Release> {
    set.releases().iter().map(unpublished).collect()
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
        session.context.observer.alert(&format!(
            "warning: {service} does not get the variables of {project}: use `swell env set {service}`"
        ));
    }
}
