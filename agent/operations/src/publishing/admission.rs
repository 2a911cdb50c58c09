//! Checks that the agent can carry a release, and that the fleet's rules and its other releases leave room for it.

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::node::Status;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::limits;
use groundswell_release::problem::Problem;

use super::UNPUBLISHED;
use super::checks::Checker;
use super::component_checks::check_released;
use crate::catalog::audience::{check_bound, twin};
use crate::catalog::definition_of;
use crate::catalog::envelopes::{Seal, seals_of};

/// Refuses a release that the fleet would not roll out as it is meant. Returns warnings.
pub(super) fn check(
    release: &ReleaseDirectory,
    status: &AgentStatus,
    checker: &Checker<'_>,
) -> Result<Vec<String>, Problem> {
    let Checker { fleet, force, context, .. } = *checker;
    let names = context.names();
    let manifest = release.manifest();
    let node = &status.node;

    reject_old_agent(release, &status.version)?;
    if !force {
        check_bound(node, manifest, UNPUBLISHED)?;
    }
    if let Statement::Census(census) = &release.pinned_census()?.statement {
        limits::check(fleet.newest_policy(), manifest, census, UNPUBLISHED)?;
    }
    reject_departed_recipient(release, fleet, &names)?;

    check_released(status, &manifest.component, definition_of(manifest).as_ref(), UNPUBLISHED, force)
}

/// Refuses an agent that is too old for the release, since it could not forward it.
fn reject_old_agent(release: &ReleaseDirectory, agent: &str) -> Result<(), Problem> {
    let manifest = release.manifest();
    let agent = agent.parse::<AgentVersion>().unwrap_or_default();
    let needs = Statement::Manifest(manifest.clone()).needs();
    if agent >= needs {
        return Ok(());
    }
    Err(Problem::refused(
        format!("{} {} was not published", manifest.component, manifest.version),
        format!("it needs agent {needs}, and this one is {agent}"),
        "hand it to a newer agent with --agent, or update this one",
    ))
}

/// Refuses a twin: two releases with the same sequence and machines in common stop each other permanently.
pub(super) fn reject_twin(release: &ReleaseDirectory, node: &Status) -> Result<(), Problem> {
    let manifest = release.manifest();
    let component = &manifest.component;
    let Some(rollout) = twin(node, release.rollout(), manifest) else { return Ok(()) };
    Err(Problem::refused(
        format!("{component} {} was not published", manifest.version),
        format!(
            "the fleet knows another release of {component} with sequence {}: {}",
            manifest.order.sequence,
            rollout.0.short()
        ),
        "two releases of one sequence stop each other: take in what the other changed, and build again with an agent \
         named or --from that release, so that yours gets a later one",
    ))
}

/// Refuses a release that is sealed for a machine which has left since the build.
fn reject_departed_recipient(
    release: &ReleaseDirectory,
    fleet: &FleetBundle,
    names: &Admitted,
) -> Result<(), Problem> {
    // A rollback carries only what the fleet had already.
    if release.manifest().rolls_back {
        return Ok(());
    }
    let Some(census) = fleet.census() else { return Ok(()) };
    for Seal { header, recipients, .. } in seals_of(release) {
        if header.census >= census.version {
            continue;
        }
        if let Some(gone) = recipients.iter().find(|node| !header.audience.includes(census, node)) {
            let why =
                format!("it is sealed for {}, which has left the fleet or its targets", names.describe(gone));
            return Err(Problem::refused(UNPUBLISHED, why, "build it again"));
        }
    }
    Ok(())
}
