//! Finds the environments that a change of variables is for, and the machines that get them there.

use std::collections::BTreeSet;
use std::fmt;

use groundswell_project::compose::Mark;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::variables::{component_of, read_by};
use groundswell_terminal::failure::{CliError, Code};

use super::{ScopeArgs, UNCHANGED};
use crate::applications::{application_of, present_releases, processes_of};
use crate::catalog::variables::Record;
use crate::catalog::{definition_of, is_removal};
use crate::deploy::session::Session;

/// One set of variables, which one release changes.
pub(super) struct Target {
    pub(super) application: ComponentName,
    pub(super) component: ComponentName,
    /// This is one ring, or everybody if all rings have the same variables.
    pub(super) environment: Select,
    pub(super) audience: Select,
    /// These are the application's releases there. It has none before its first deployment.
    pub(super) readers: Vec<RolloutId>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.application, audiences::suffix(&self.audience))
    }
}

/// Returns each ring that has a member in the audience. The smallest comes first, so a bad change shows there.
pub(super) fn environments(audience: &Select, node: &Status) -> Vec<Select> {
    let rings: BTreeSet<_> = audiences::members(node, audience).map(|member| member.ring.clone()).collect();
    let mut environments: Vec<_> =
        rings.into_iter().map(|ring| Select { rings: vec![ring], ..Select::default() }).collect();
    environments.sort_by_key(|environment| audiences::members(node, environment).count());
    environments
}

pub(super) fn check_rings(rings: &[String], session: &Session) -> Result<(), CliError> {
    for ring in rings {
        session
            .require_members(Select { rings: vec![ring.clone()], ..Select::default() })
            .map_err(|error| CliError { what: format!("there is no environment {ring}"), ..error })?;
    }
    Ok(())
}

/// Returns the component of an application's variables. Refuses a name under which nothing would read them.
pub(super) fn variables_component(
    name: &ComponentName,
    session: &Session,
) -> Result<ComponentName, CliError> {
    let refuse =
        |why: &str, todo: &str| CliError::new(Code::Usage, format!("{name} takes no variables"), why, todo);
    let releases = present_releases(name, &Select::default(), session.agent())?;
    for PastRelease { manifest, .. } in releases.iter().filter(|release| !is_removal(&release.manifest)) {
        if let Some(application) = application_of(manifest) {
            return Err(refuse(
                "it is a process, and has those of its application",
                &format!("name {application}"),
            ));
        }
        if read_by(name, &definition_of(manifest).unwrap_or_default()).is_none() {
            return Err(refuse("its release defines no program of its own", "see `swell status`"));
        }
    }
    if releases.is_empty() {
        let services = compose_services(name, session)?.join(",");
        if !services.is_empty() {
            return Err(refuse(
                "each service of a Compose project has its own",
                &format!("name any of {services}"),
            ));
        }
    }
    component_of(name).ok_or_else(|| refuse("its name is too long", "give it a shorter one"))
}

fn compose_services(project: &ComponentName, session: &Session) -> Result<Vec<String>, CliError> {
    let prefix = format!("{project}-");
    let mut services = Vec::new();
    for name in session.components().into_iter().filter(|name| name.as_str().starts_with(&prefix)) {
        let releases = present_releases(name, &Select::default(), session.agent())?;
        let mut marks =
            releases.iter().filter_map(|release| Mark::parse(release.manifest.definition.as_deref()?));
        if marks.any(|mark| mark.project == project.as_str()) {
            services.push(name.to_string());
        }
    }
    Ok(services)
}

/// Returns the targets in the order in which they change. `applications` has commas between its names.
pub(super) fn choose(
    applications: &str,
    scope: &ScopeArgs,
    session: &Session,
) -> Result<Vec<Target>, CliError> {
    check_rings(&scope.ring, session)?;
    let mut targets = Vec::new();
    for name in applications.split(',') {
        let application = ComponentName::new(name).map_err(|_| {
            let todo = "name the application first, as in `swell env set web NAME=VALUE`";
            CliError::new(Code::Usage, UNCHANGED, "the first argument is not an application's name", todo)
        })?;
        let component = variables_component(&application, session)?;
        for environment in choose_environments(&application, &component, scope, session)? {
            let releases = releases_of(&application, &environment, session)?;
            let deployed: Vec<_> = releases.iter().map(|release| &release.manifest.select).collect();
            targets.push(Target {
                application: application.clone(),
                component: component.clone(),
                audience: audience_within(&environment, &deployed),
                environment,
                readers: releases.iter().map(|release| release.rollout).collect(),
            });
        }
    }
    Ok(targets)
}

/// Returns the releases of all its processes on these machines.
pub(super) fn releases_of(
    application: &ComponentName,
    audience: &Select,
    session: &Session,
) -> Result<Vec<PastRelease>, CliError> {
    let mut releases = present_releases(application, audience, session.agent())?;
    releases.extend(processes_of(application, audience, session.agent())?);
    releases.retain(|release| !is_removal(&release.manifest));
    Ok(releases)
}

fn choose_environments(
    application: &ComponentName,
    component: &ComponentName,
    scope: &ScopeArgs,
    session: &Session,
) -> Result<Vec<Select>, CliError> {
    let named = Select { rings: scope.ring.clone(), ..Select::default() };
    let each = environments(&named, &session.node);
    if !scope.ring.is_empty() {
        return Ok(each);
    }
    // A forgotten option must not reach production.
    if each.len() > 1 && !scope.everywhere {
        let rings: Vec<_> = each.iter().map(|environment| environment.rings.concat()).collect();
        let why = format!("the fleet has the environments {}", rings.join(", "));
        return Err(CliError::new(Code::Usage, UNCHANGED, why, "choose with --ring, or add --everywhere"));
    }

    // Once a ring has been named, its secrets must not spread to another, not even to one that comes later.
    let record = Record::read(component, session.agent(), &session.fleet)?;
    let releases = releases_of(application, &named, session)?;
    let names_ring = |release: &PastRelease| !release.manifest.select.rings.is_empty();
    if record.current(&named).is_some_and(names_ring) || releases.iter().any(names_ring) {
        return Ok(each);
    }
    Ok(vec![named])
}

/// Narrows an environment to the application's machines, so that no other gets its secrets or passes a wave for it.
pub(super) fn audience_within(environment: &Select, deployed: &[&Select]) -> Select {
    let there: Vec<Select> =
        deployed.iter().filter_map(|audience| audience.intersection(environment)).collect();
    let widest = there.iter().find(|audience| there.iter().all(|other| audience.covers(other)));
    widest.unwrap_or(environment).clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_go_to_all_machines_of_the_application_and_stay_in_their_environment() {
        let class = |name: &str| Select { classes: vec![name.to_owned()], ..Select::default() };
        let staging = Select { rings: vec!["staging".to_owned()], ..Select::default() };
        let narrowed = Select { rings: staging.rings.clone(), ..class("web") };
        assert_eq!(audience_within(&staging, &[&class("web")]), narrowed);
        assert_eq!(audience_within(&staging, &[]), staging);
        assert_eq!(audience_within(&staging, &[&class("web"), &class("jobs")]), staging);
        assert_eq!(audience_within(&staging, &[&class("web"), &Select::default()]), staging);
    }
}
