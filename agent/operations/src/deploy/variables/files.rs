//! Makes the files of a release of variables, with whichever keys are at hand.
//!
//! A value is sealed anew if a key here opens it, and is otherwise carried on unopened.

use groundswell_application::variables::{Plan, Value, Values};
use groundswell_release::audiences;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_settings::database_url::DatabaseUrl;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets::About;
use groundswell_settings::variables::plain::{self, Storage};
use groundswell_settings::variables::sealing::{OutOfReach, Sealer};
use groundswell_settings::variables::{self, Variables, from_released, write_in_clear};

use super::UNCHANGED;
use super::targets::Target;
use crate::catalog::plain_values;
use crate::deploy::keepers::{Keepers, keepers_of_variables, release_keys};
use crate::deploy::session::Session;
use crate::secrets_key::SecretsKey;

pub(super) struct Files<'a> {
    pub(super) session: &'a Session,
    pub(super) secrets_key: &'a SecretsKey,
    pub(super) target: &'a Target,
    pub(super) plan: &'a Plan,
    pub(super) storage: Storage,
}

/// The release that a new one follows.
#[derive(Clone, Copy)]
pub(super) struct Before<'a> {
    pub(super) values: &'a Values,
    pub(super) folder: &'a Folder,
}

impl Files<'_> {
    /// Returns the files for `values`.
    pub(super) fn make(&self, values: &Values, before: Before<'_>) -> Result<Folder, Problem> {
        let fleet = &self.session.fleet;
        let sealer = Sealer {
            fleet: fleet.fleet(),
            census: plain_values::census_of(fleet, UNCHANGED)?,
            component: &self.target.component,
            boundary: &self.plan.boundary,
            readers: &self.plan.readers,
            deployers: &plain_values::deployers(fleet, &self.plan.boundary, &self.target.component),
            awaits_deployment: self.plan.awaits_deployment,
        };

        let mut folder = Folder::default();
        self.plan.readers.write_to(&mut folder);
        if values.values().any(|value| matches!(value, Value::NewSecret(_) | Value::Sealed)) {
            self.add_secrets(&mut folder, values, before.folder, &sealer)?;
        }
        self.add_plain(&mut folder, values, before, &sealer)?;
        Ok(folder)
    }

    fn add_plain(
        &self,
        folder: &mut Folder,
        values: &Values,
        before: Before<'_>,
        sealer: &Sealer<'_>,
    ) -> Result<(), Problem> {
        let keeper = plain_values::keeper(folder, before.folder, self.secrets_key, &self.session.context)?;
        let envelopes = plain::envelopes(before.folder);
        let mut in_clear = Variables::new();
        for (name, value) in values {
            match value {
                Value::Plain(text) if self.storage == Storage::Sealed => {
                    let is_unchanged = before.values.get(name) == Some(value);
                    let earlier = if is_unchanged { envelopes.get(name) } else { None };
                    sealer.seal_plain(folder, name, text, earlier, keeper.as_deref())?;
                }
                Value::Plain(text) => {
                    in_clear.insert(name.clone(), variables::Value::Plain(text.clone()));
                }
                Value::Closed => {
                    sealer
                        .carry(folder, name, before.folder, &[])
                        .map_err(|OutOfReach| self.out_of_reach(name))?;
                }
                Value::NewSecret(_) | Value::Sealed => {}
            }
        }
        write_in_clear(folder, &in_clear);
        Ok(())
    }

    fn add_secrets(
        &self,
        folder: &mut Folder,
        values: &Values,
        before: &Folder,
        sealer: &Sealer<'_>,
    ) -> Result<(), Problem> {
        let earlier = from_released(before).unwrap_or_default();
        let mut staying = earlier.clone();
        staying.retain(|name, _| values.get(name) == Some(&Value::Sealed));

        let own_key = self.secrets_key.existing(&self.session.context)?.filter(|key| key.can_unwrap());
        let release_keys = release_keys(self.session)?;
        for (name, value) in &staying {
            let variables::Value::Secret(stored) = value else { continue };
            if let Some(key) = own_key.as_deref().filter(|key| key.id() == stored.key.by) {
                let opened = stored.value(name, key)?;
                if sealer.is_foreign(name, before, key)? {
                    return Err(self.foreign(name));
                }
                sealer.seal(folder, name, opened, &stored.about, key)?;
            } else {
                sealer
                    .carry(folder, name, before, &release_keys)
                    .map_err(|OutOfReach| self.out_of_reach(name))?;
            }
        }

        if !values.values().any(|value| matches!(value, Value::NewSecret(_))) {
            return Ok(());
        }
        let keeper = self.keeper(&staying, &earlier)?;
        for (name, value) in values {
            if let Value::NewSecret(text) = value {
                let database_url = DatabaseUrl::parse(text).as_ref().map(DatabaseUrl::summary);
                let about = About { database_url, ..About::now()? };
                sealer.seal(folder, name, text.as_bytes().to_vec(), &about, keeper.as_ref())?;
            }
        }
        Ok(())
    }

    fn foreign(&self, name: &str) -> Problem {
        let Target { application, environment, .. } = self.target;
        let why = format!("the secret {name} was not sealed for {}, but copied there", self.target);
        let options = audiences::options(environment);
        let todo = format!(
            "run `swell env unset {application} {name}{options}`; `swell history` shows who signed it"
        );
        Problem::refused(UNCHANGED, why, todo)
    }

    fn out_of_reach(&self, name: &str) -> Problem {
        let Target { application, environment, .. } = self.target;
        let why = format!("no key here can give {name} to the new machines of {}", self.target);
        let todo = format!(
            "name secrets.key with --secrets-key, or run `swell env unset {application} {name}{}` and set it again",
            audiences::options(environment)
        );
        Problem::not_found(UNCHANGED, why, todo)
    }

    /// Returns the operators' key for new secrets, of which the public half may be all that is known.
    fn keeper(&self, staying: &Variables, earlier: &Variables) -> Result<Box<dyn KeySource>, Problem> {
        let context = &self.session.context;
        // One key must open all of an application's secrets in a restore.
        if let Some(own) = self.secrets_key.existing(context)?
            && keepers_of_variables(staying).iter().all(|id| *id == own.id())
        {
            return Ok(own);
        }

        let deployers =
            plain_values::deployers(&self.session.fleet, &self.target.environment, &self.target.component);
        Keepers::new(&deployers, keepers_of_variables(earlier)).choose(
            self.session,
            self.secrets_key,
            UNCHANGED,
        )
    }
}
