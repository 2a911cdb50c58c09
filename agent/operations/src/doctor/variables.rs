//! The check of `swell doctor` for variables that every member can read, or that `secrets.key` does not open.

use groundswell_application::Role;
use groundswell_application::variables::environments_by_size;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::{audiences, keys};
use groundswell_settings::secrets;
use groundswell_settings::variables::Value;
use groundswell_settings::variables::plain::Storage;
use groundswell_units::formatting::truncated_list;

use super::{Deployed, Findings, Level};
use crate::catalog::Agent;
use crate::catalog::variables::{Record, fetch_folder};
use crate::context::Context;
use crate::secrets_key;

const CHECK: &str = "variables";
const NAMES_SHOWN: usize = 8;

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
    findings.ok_unless_found(CHECK, "all their values are sealed");
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { agent, ref fleet, bundle, context } = *deployed;
    for component in fleet.components() {
        let Some(newest) = fleet.releases(component).first() else { continue };
        let Role::VariablesOf(application) = newest.role() else { continue };
        let record = Record::read(component, agent, bundle)?;

        for environment in environments_by_size(fleet, &Select::default()) {
            let Some(current) = record.current(&environment) else { continue };
            let title = format!("{application}{}", audiences::suffix(&environment));
            if let Some(key) = other_key(current, agent, context) {
                let what = format!("a restore of the variables of {title} needs the key {}", key.short());
                let remedy = format!(
                    "put that in the place of secrets.key; or set all their secrets again with \
                     `swell env set {application} --force{}`",
                    audiences::options(&environment)
                );
                findings.add(CHECK, Level::Problem, what, remedy);
            }
            if Storage::of(&current.manifest) == Storage::Sealed {
                continue;
            }
            let mut variables = match record.variables(&environment) {
                Ok(variables) => variables,
                Err(error) => {
                    findings.add(
                        CHECK,
                        Level::NotChecked,
                        format!("those of {title}: {}", error.why),
                        error.todo,
                    );
                    continue;
                }
            };
            variables.retain(|_, value| matches!(value, Value::Plain(_)));
            if variables.is_empty() {
                continue;
            }

            let names = truncated_list(&Vec::from_iter(variables.keys()), NAMES_SHOWN);
            let remedy = format!(
                "`swell env set {application} --force{}` seals them, after which guests cannot run it; change any \
                 password among them",
                audiences::options(&environment)
            );
            findings.add(CHECK, Level::Warning, format!("every member can read {names} of {title}"), remedy);
        }
    }
    Ok(())
}

/// Returns a key for which the values are encrypted, if there is a `secrets.key` here and it is another.
fn other_key(release: &PastRelease, agent: Agent<'_>, context: &Context) -> Option<PublicKey> {
    let own = keys::public_of_copy(&secrets_key::usual_file(context)?)?;
    let folder = fetch_folder(release, agent)?;
    let mut keepers =
        secrets::bindings(&folder).filter_map(|(_, binding)| binding.header.kept?.by.parse().ok());
    keepers.find(|key| *key != own)
}
