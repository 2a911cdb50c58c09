//! The check of `swell doctor` for variables that every member can read.

use groundswell_application::Role;
use groundswell_application::variables::environments_by_size;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_settings::variables::Value;
use groundswell_settings::variables::plain::Storage;
use groundswell_terminal::failure::CliError;
use groundswell_units::formatting::truncated_list;

use super::{Findings, Level};
use crate::catalog::variables::Record;
use crate::catalog::{Agent, model};
use crate::context::Context;

const CHECK: &str = "variables";
const NAMES_SHOWN: usize = 8;

pub(super) fn check(findings: &mut Findings, node: &Status, context: &Context) {
    if let Err(error) = add_findings(findings, node, context) {
        findings.add(CHECK, Level::NotChecked, error.why, error.todo);
    }
    findings.ok_unless_found(CHECK, "all their values are sealed");
}

fn add_findings(findings: &mut Findings, node: &Status, context: &Context) -> Result<(), CliError> {
    let daemon = context.daemon()?;
    let agent = Agent { daemon: &daemon, node };
    let fleet = model::read(agent)?;
    let bundle = daemon.bundle()?;
    for component in fleet.components() {
        let Some(newest) = fleet.releases(component).first() else { continue };
        let Role::VariablesOf(application) = newest.role() else { continue };
        let record = Record::read(component, agent, &bundle)?;

        for environment in environments_by_size(&fleet, &Select::default()) {
            let current = record.current(&environment);
            if current.is_none_or(|release| Storage::of(&release.manifest) == Storage::Sealed) {
                continue;
            }
            let title = format!("{application}{}", audiences::suffix(&environment));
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
