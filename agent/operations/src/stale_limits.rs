//! Says how a key's limit has come to mean something else, and which command corrects it.

use groundswell_application::scopes::stale::{Drift, StaleLimit};
use groundswell_release::rollback::Renaming;
use groundswell_units::formatting::shell_word;

pub(crate) fn describe(StaleLimit { holder, drift, .. }: &StaleLimit<'_>) -> String {
    match drift {
        Drift::Loses(Renaming { from, .. }) => format!(
            "the key {holder} is limited to the name {from}, so it loses these applications, and would count for a later \
             environment of that name"
        ),
        Drift::Gains(Renaming { from, to }) => {
            format!(
                "the key {holder} is limited to the name {to}, so it gains the applications and secrets of {from}"
            )
        }
        Drift::Dangles(names) => format!(
            "the key {holder} is limited to {}, which is without members, and would count for a later environment of that \
             name",
            names.join(", ")
        ),
    }
}

pub(crate) fn remedy(limit: &StaleLimit<'_>) -> String {
    let command = rotation(limit);
    match &limit.drift {
        Drift::Loses(Renaming { to, .. }) => format!("once all its machines are in {to}, run `{command}`"),
        Drift::Gains(_) => format!("unless that is meant, run `{command}`"),
        Drift::Dangles(_) if limit.corrected.is_some() => format!("run `{command}`"),
        Drift::Dangles(_) => {
            let holder = shell_word(limit.holder);
            format!("run `swell fleet rotate --name {holder} --environment NAME`, or `{command}`")
        }
    }
}

fn rotation(limit: &StaleLimit<'_>) -> String {
    let holder = shell_word(limit.holder);
    let Some(scope) = &limit.corrected else { return format!("swell fleet rotate --remove {holder}") };
    let mut command = format!("swell fleet rotate --name {holder}");
    for environment in &scope.environments {
        command += &format!(" --environment {}", shell_word(environment));
    }
    for component in &scope.components {
        command += &format!(" --component {component}");
    }
    for host in &scope.hosts {
        command += &format!(" --host {}", shell_word(host));
    }
    command
}
