//! Gives a Django application its own secret key in each environment, in the place of one that its source may have.

use std::collections::BTreeMap;

use groundswell_application::Fleet;
use groundswell_application::variables::{Change, Goal, Wanted, environments_by_size};
use groundswell_project::django::{KEY_VARIABLE, WantedKey};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_settings::secrets;
use groundswell_settings::variables::component_of;

use super::releasing::Releaser;
use super::targets::Target;
use crate::catalog::variables::Record;
use crate::catalog::{Agent, model};
use crate::deploy::UNDEPLOYED;
use crate::deploy::session::Session;
use crate::secrets_key::SecretsKey;

/// The applications that lack a key, each in one environment.
#[derive(Default)]
pub(in crate::deploy) struct MissingKeys(Vec<MissingKey>);

struct MissingKey {
    target: Target,
    /// The application runs already, and its present key may be one that the guard would replace.
    may_replace_another: bool,
}

impl MissingKeys {
    /// Notes the environments of `audience` in which the application has no key yet.
    pub(in crate::deploy) fn look_for(
        &mut self,
        wanted: &WantedKey,
        application: &ComponentName,
        audience: &Select,
        session: &Session,
    ) -> Result<(), Problem> {
        let Some(component) = component_of(application) else { return Ok(()) };
        let record = Record::read(&component, session.agent(), &session.fleet)?;
        let is_key = |name: &String| name == KEY_VARIABLE || wanted.unless_set.as_ref() == Some(name);
        for environment in environments_by_size(&session.model, audience) {
            if record.variables(&environment)?.keys().any(is_key) {
                continue;
            }
            let is_running =
                session.model.done(application, &environment).iter().any(|release| !release.is_removal());
            self.0.push(MissingKey {
                may_replace_another: is_running && wanted.unless_set.is_none(),
                target: Target {
                    application: application.clone(),
                    component: component.clone(),
                    environment,
                },
            });
        }
        Ok(())
    }

    /// Refuses to change the key of an application that runs. Its sessions depend on that, and its stored data may too.
    pub(in crate::deploy) fn refuse_replacing(&self, node: &Status) -> Result<(), Problem> {
        let Some(MissingKey { target, .. }) = self.0.iter().find(|key| key.may_replace_another) else {
            return Ok(());
        };
        let beside = self.0.iter().filter(|key| key.target.environment == target.environment);
        let names: Vec<&str> = beside.map(|key| key.target.application.as_str()).collect();
        let ring = audiences::options(&audiences::as_named(node, &target.environment));
        let command = format!("swell env set {} {KEY_VARIABLE}{ring}", names.join(","));
        let why = format!(
            "if the source of {target} contains its SECRET_KEY, another takes its place: its users must then log in \
             again, and data that it has encrypted with that key becomes unreadable"
        );
        let todo = format!(
            "run `{command} --generate` for a new key; or `{command}`, and enter the present one to keep it. A key from \
             outside the source stays either way"
        );
        Err(Problem::refused(UNDEPLOYED, why, todo))
    }

    /// Sets the keys, and returns the fleet as it is then. The services of one project share the key of their environment,
    /// since one verifies what another signs.
    pub(in crate::deploy) fn generate(
        &self,
        secrets_key: &SecretsKey,
        session: &Session,
    ) -> Result<Fleet, Problem> {
        if self.0.is_empty() {
            return Ok(session.model.clone());
        }
        let releaser = Releaser::for_deployment(session, &session.model, secrets_key);
        let mut keys = BTreeMap::new();
        for MissingKey { target, .. } in &self.0 {
            // Django asks for 50 characters.
            let new = secrets::generate()? + &secrets::generate()?;
            let key = keys.entry(&target.environment.rings).or_insert(new);
            let change = Change([(KEY_VARIABLE.to_owned(), Wanted::Secret(key.clone()))].into());
            let missed = format!("the secret {KEY_VARIABLE} of {target} has not reached its machines");
            releaser.reach(target, Goal::Change { change: &change, repeats: false }, &missed)?;
        }
        let daemon = &session.daemon;
        model::read(Agent { daemon, node: &daemon.status()?.node })
    }
}
