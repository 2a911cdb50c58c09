//! What `swell deploy` does about variables. It never changes their values.

use groundswell_project::compose::Mark;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::release_set::ReleaseSet;
use groundswell_settings::variables::{Value, component_of, read_by};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt::print_note;

use super::change::Change;
use super::releasing::{Progress, ReleaseArgs, Releaser};
use super::targets::{Target, audience_within, environments, releases_of};
use crate::catalog::variables::Record;
use crate::catalog::{Agent, definition_of, is_removal};
use crate::deploy::UNDEPLOYED;
use crate::deploy::session::Session;
use crate::secrets_key::SecretsKeyArgs;

/// Gives a build the plain variables on which all its environments agree. The definition's text is what is released, and
/// that stays as it is.
pub(in crate::deploy) fn add_to_build(
    definition: &mut Definition,
    application: &ComponentName,
    audience: &Select,
    session: &Session,
) -> Result<(), CliError> {
    let Some(component) = component_of(application) else { return Ok(()) };
    if definition.build.is_none() || !session.components().contains(&component) {
        return Ok(());
    }
    let record = Record::read(&component, session.agent(), &session.fleet)?;
    let mut sets = Vec::new();
    for environment in environments(audience, &session.node) {
        sets.push(record.variables(&environment)?);
    }
    for (name, value) in sets.pop().unwrap_or_default() {
        let is_shared = sets.iter().all(|other| other.get(&name) == Some(&value));
        if is_shared && let Value::Plain(text) = value {
            definition.environment.insert(name, text);
        }
    }
    Ok(())
}

/// Sends the variables ahead to machines that the application has not been for so far.
pub(in crate::deploy) fn send_ahead(
    set: &ReleaseSet,
    secrets_key: &SecretsKeyArgs,
    session: &Session,
) -> Result<(), CliError> {
    let args = ReleaseArgs { secrets_key: secrets_key.clone(), ..ReleaseArgs::default() };
    let mut releaser = Releaser::new(session, &args);
    for release in set.releases() {
        warn_of_unread(release.manifest(), session);
        for target in uncovered(release.manifest(), set, session)? {
            let code = match releaser.change(&target, &Change::default())? {
                Progress::Done => continue,
                Progress::Unsigned => Code::Waiting,
                Progress::Halted(code) => code,
            };
            let why = format!("the variables of {target} have not reached its new machines");
            return Err(CliError::new(code, UNDEPLOYED, why, "deploy again once they have"));
        }
    }
    Ok(())
}

/// Returns a target for each environment whose variables are not for all machines of this part of `set`.
fn uncovered(manifest: &Manifest, set: &ReleaseSet, session: &Session) -> Result<Vec<Target>, CliError> {
    let definition = definition_of(manifest).unwrap_or_default();
    let Some(component) = read_by(&manifest.component, &definition) else { return Ok(Vec::new()) };
    if !session.components().contains(&component) {
        return Ok(Vec::new());
    }
    let application = definition.application.as_ref().unwrap_or(&manifest.component);
    // An earlier part may have sent them since the session began.
    let node = session.daemon.status()?.node;
    let record = Record::read(&component, Agent { daemon: &session.daemon, node: &node }, &session.fleet)?;

    let mut targets = Vec::new();
    for environment in environments(&manifest.select, &node) {
        let Some(current) = record.current(&environment) else { continue };
        let needed = audience_within(&environment, &[&manifest.select]);
        if current.manifest.select.covers(&needed) || is_removal(&current.manifest) {
            continue;
        }
        let mut audiences = vec![&current.manifest.select];
        audiences.extend(set.releases().iter().map(|part| &part.manifest().select));
        targets.push(Target {
            application: application.clone(),
            component: component.clone(),
            audience: audience_within(&environment, &audiences),
            readers: releases_of(application, &environment, session)?
                .iter()
                .map(|past| past.rollout)
                .collect(),
            environment,
        });
    }
    Ok(targets)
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
