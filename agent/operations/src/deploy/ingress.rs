//! Says before signing who will be able to connect, and what is doubtful about that.

use std::fmt::Write;
use std::sync::Arc;

use groundswell_application::{Release, Stage};

use super::overview::Report;
use super::parts::Parts;
use crate::ingress::{Concern, clients, endpoints, machines, old_defaults};

/// Adds the endpoints and their warnings. The parts that have not changed count too, since they stay open.
pub(super) fn review(parts: &Parts<'_>, report: &mut Report<'_>) {
    let session = parts.session;
    let mut after = session.model.clone();
    let mut releases = Vec::new();
    for part in &parts.built {
        let manifest = Arc::clone(part.release.manifest());
        let release = Release::new(part.release.rollout(), manifest, Stage::Waiting);
        after.insert(release.clone());
        releases.push(release);
    }
    for component in &parts.unchanged {
        releases.extend(session.model.present(component, &parts.audience).into_iter().cloned());
    }

    report.endpoints = endpoints::list(&releases);
    let agent = session.agent();
    let names = session.context.names();
    let concerns = [
        old_defaults::in_force(&releases),
        clients::unknown(&releases, &after),
        clients::shut_out(&session.model, &after),
        &clients::sharing_a_user(&after) - &clients::sharing_a_user(&session.model),
        machines::unprotected(&releases, agent, &names),
        releases
            .iter()
            .flat_map(|release| machines::unfiltered_clients(release, &after, agent, &names))
            .collect(),
    ];
    for Concern { what, remedy } in concerns.into_iter().flatten() {
        report.warnings.push(format!("{what}: {remedy}"));
    }
}

pub(super) fn describe(report: &Report<'_>) -> String {
    let mut text = String::new();
    for endpoint in &report.endpoints {
        let label = if endpoint.open_to_everyone { "public " } else { "private" };
        let _ = writeln!(text, "{label} {}", endpoint.describe());
    }
    text
}
