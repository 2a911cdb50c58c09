//! Refuses a database's URL that would cut an application off from its data.

use groundswell_application::variables::{Change, Wanted};
use groundswell_project::postgres;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::problem::Problem;
use groundswell_settings::database_url::{DatabaseUrl, Tls};
use groundswell_settings::variables::Variables;

use super::UNCHANGED;
use super::targets::Target;
use crate::catalog::archive::signed_release;
use crate::catalog::variables::Record;
use crate::deploy::session::Session;
use crate::risks::Risk;

/// Checks all targets before any of them changes.
pub(super) fn check(change: &Change, targets: &[Target], session: &Session) -> Result<(), Problem> {
    for (variable, wanted) in &change.0 {
        let (Wanted::Plain(text) | Wanted::Secret(text) | Wanted::Either(text)) = wanted else { continue };
        let Some(url) = DatabaseUrl::parse(text).as_ref().map(DatabaseUrl::summary) else { continue };
        if url.tls == Tls::Provided {
            refuse_old_agents(targets, session)?;
        }

        let is_database = |target: &&Target| url.database.as_deref() == Some(target.application.as_str());
        for database in targets.iter().filter(is_database) {
            if url.tls != Tls::Optional {
                refuse_old_script(database, session)?;
            }
            let own = variables_of(database, session)?;
            refuse_unread(variable, database, &own)?;
            for client in targets {
                if client != database && client.environment == database.environment {
                    refuse_taking_over(variable, database, &own, client, session)?;
                }
            }
        }
    }
    Ok(())
}

fn variables_of(target: &Target, session: &Session) -> Result<Variables, Problem> {
    Record::read(&target.component, session.agent(), &session.fleet)?.variables(&target.environment)
}

/// Such a machine would be left out, and keep the old password while the others change theirs.
fn refuse_old_agents(targets: &[Target], session: &Session) -> Result<(), Problem> {
    let too_old = session.node.too_old_for(AgentVersion::UNRELEASED);
    let mut machines = targets.iter().flat_map(|target| session.model.machines(&target.environment));
    if !machines.any(|machine| too_old.contains(&machine.node)) {
        return Ok(());
    }
    let why = format!("agents before {} cannot provide a database's certificate", AgentVersion::UNRELEASED);
    Err(Problem::refused(UNCHANGED, why, "upgrade those that `swell status` names"))
}

/// That script would take the new password, but offer no TLS to the clients that have it.
fn refuse_old_script(database: &Target, session: &Session) -> Result<(), Problem> {
    let Target { application, environment, .. } = database;
    for release in session.model.present(application, environment) {
        if postgres::client_of(&release.definition).is_none() {
            continue;
        }
        let signed = signed_release(release.rollout, &session.daemon, &session.fleet)?;
        let holders = session.agent().holders();
        // The script of an encrypted release cannot be read. Its clients then fail their trial.
        let script = signed.and_then(|signed| holders.open(&signed)?.read(postgres::SCRIPT));
        let offers_no_tls = script.is_some_and(|script| postgres::is_script_without_tls(&script));
        if offers_no_tls {
            let why = format!("the URL requires TLS, and {database} runs a {} without it", postgres::SCRIPT);
            let todo = "in its directory, first run `swell init` and `swell deploy`";
            return Err(Problem::refused(UNCHANGED, why, todo));
        }
    }
    Ok(())
}

/// A database that has both variables reads only the usual one, so the other would not change its password.
fn refuse_unread(variable: &str, database: &Target, own: &Variables) -> Result<(), Problem> {
    if variable != postgres::own_variable(&database.application) || !own.contains_key(postgres::VARIABLE) {
        return Ok(());
    }
    let why = format!("{database} takes its password from {}", postgres::VARIABLE);
    let todo = format!("set {} instead", postgres::VARIABLE);
    Err(Problem::refused(UNCHANGED, why, todo))
}

/// Refuses to replace the URL of another database. `own` are the variables that `database` has so far.
fn refuse_taking_over(
    variable: &str,
    database: &Target,
    own: &Variables,
    client: &Target,
    session: &Session,
) -> Result<(), Problem> {
    if session.context.accepts(Risk::LostData) {
        return Ok(());
    }
    let Some(value) = variables_of(client, session)?.remove(variable) else { return Ok(()) };
    let is_same_database = match value.database_url() {
        Some(url) => url.database.as_deref() == Some(database.application.as_str()),
        // A secret from 0.5.0 does not say where it leads, but a database has the URL of its clients too.
        None => own.contains_key(variable),
    };
    if is_same_database {
        return Ok(());
    }

    let name = &database.application;
    let why = format!(
        "{variable} of {client} leads to another database than {name}, whose data it would no longer see"
    );
    let todo = format!(
        "to use both, give {} the URL in another variable, such as {}; to move it to {name}, add {}",
        client.application,
        postgres::own_variable(name),
        Risk::LostData
    );
    Err(Problem::refused(UNCHANGED, why, todo))
}
