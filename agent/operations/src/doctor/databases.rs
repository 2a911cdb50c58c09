//! The check of `swell doctor` on whether the databases of `swell init` require encrypted connections.

use groundswell_application::variables::environments_by_size;
use groundswell_project::postgres::{self, SCRIPT};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_settings::database_url::Tls;
use groundswell_settings::variables::{Value, Variables, component_of};

use super::{Deployed, Findings, Level};
use crate::catalog::variables::Record;

const CHECK: &str = "databases";

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    if let Err(error) =
        deployed.as_ref().map_err(Problem::clone).and_then(|deployed| add_findings(findings, deployed))
    {
        findings.add(CHECK, Level::NotChecked, format!("{}: {}", error.what, error.why), error.todo);
    }
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { agent, ref fleet, bundle, .. } = *deployed;
    let node = agent.node;
    for environment in environments_by_size(fleet, &Select::default()) {
        for name in fleet.components() {
            let Some(release) = fleet.installed(name, &environment).first().copied() else { continue };
            let Some(client) = postgres::client_of(&release.definition) else { continue };
            let Some(component) = component_of(name) else { continue };
            let variables = Record::read(&component, agent, bundle)?.variables(&environment)?;
            let is_url = |variable: &String| variable.starts_with(postgres::VARIABLE);
            if !variables.keys().chain(release.definition.environment.keys()).any(is_url) {
                // It admits no client until it has a URL.
                continue;
            }
            let named = audiences::as_named(node, &environment);
            let deployed_to = audiences::as_named(node, release.audience());
            check_database(findings, name, client, &named, &deployed_to, &variables);
        }
    }
    Ok(())
}

fn check_database(
    findings: &mut Findings,
    name: &ComponentName,
    client: &str,
    environment: &Select,
    deployed_to: &Select,
    variables: &Variables,
) {
    let own = postgres::own_variable(name);
    let has_only_own = variables.contains_key(&own) && !variables.contains_key(postgres::VARIABLE);
    let variable = if has_only_own { own.as_str() } else { postgres::VARIABLE };
    let url = variables.get(variable).and_then(Value::database_url);
    if url.is_some_and(|url| url.tls != Tls::Optional) {
        return;
    }

    let what = format!(
        "{name}{} accepts unencrypted connections, so its rows can be read on the network",
        audiences::suffix(environment)
    );
    let options = audiences::options(environment);
    let remedy = format!(
        "in its directory, run `swell env set {name},{client} {variable} --from-command 'sh {SCRIPT} \
         new-url'{options}`; if that script is from 0.5.0, first run `swell init` and `swell deploy{}`",
        audiences::options(deployed_to)
    );
    findings.add(CHECK, Level::Warning, what, remedy);
}
