//! Plans the deployment of an application's code.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;

use super::processes::{ProcessChanges, is_taken, listed_processes};
use crate::fleet::Fleet;
use crate::release::Role;
use crate::volumes;

pub const UNDEPLOYED: &str = "nothing was deployed";

#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub name: &'a ComponentName,
    pub audience: &'a Select,
    pub definition: &'a Definition,
    /// Release it although nothing has changed, or a port is taken.
    pub force: bool,
    /// Release it under a name that is another component's, whose data and secrets it then gets.
    pub takes_names: bool,
}

/// The wanted files for one platform, or for any if `platform` is empty.
pub struct Build<'a> {
    pub platform: &'a str,
    pub tree: Digest,
}

#[derive(Debug)]
pub struct Plan {
    /// Whether the main process and the wanted ones get a release. It is all or none, since a rollback finds the processes
    /// of a version in its bundle. Those that end do so in either case.
    pub has_changed: bool,
    pub processes: ProcessChanges,
    pub warnings: Vec<String>,
}

/// The components in `due` need a release even with the same files, for example because their rollout is stuck.
pub fn plan(
    fleet: &Fleet,
    request: Request<'_>,
    builds: &[Build<'_>],
    due: &BTreeSet<&ComponentName>,
) -> Result<Plan, Problem> {
    check(fleet, request)?;
    let Request { name, audience, definition, force, .. } = request;
    let listed = listed_processes(name, definition)?;
    let has_builds = |manifest: &Manifest| builds.iter().all(|build| build.is_in(manifest));
    let needs_release = |component, written: &Definition| {
        let is_narrowed =
            fleet.present(component, audience).iter().any(|now| now.definition.departs_from(written));
        due.contains(component) || is_narrowed || !fleet.all_have(component, audience, has_builds)
    };
    Ok(Plan {
        has_changed: force
            || needs_release(name, definition)
            || listed.iter().any(|(component, process)| needs_release(component, &process.definition)),
        processes: ProcessChanges::between(&fleet.application(name, audience), &listed),
        warnings: unmounted_volumes(fleet, request),
    })
}

/// Refuses a name or a port that is another component's. [`plan`] does so too, but only after the build.
pub fn check(fleet: &Fleet, request: Request<'_>) -> Result<(), Problem> {
    let Request { name, audience, definition, takes_names, .. } = request;
    for present in fleet.present(name, audience) {
        if !takes_names
            && !present.is_removal()
            && let Role::ProcessOf(application) = present.role()
        {
            let why = format!("{name} is a process of {application}");
            return Err(Problem::refused(
                UNDEPLOYED,
                why,
                format!("deploy {application}, or choose another name"),
            ));
        }
    }
    check_ports(fleet, request)?;

    for (component, process) in listed_processes(name, definition)? {
        if !takes_names && is_taken(fleet, &component, name, audience) {
            let why = format!("the fleet has a component {component} that is not a process of {name}");
            let todo = "give the process another name, or replace that component with --accept taken-name";
            return Err(Problem::refused(UNDEPLOYED, why, todo));
        }
        check_ports(fleet, Request { name: &component, definition: &process.definition, ..request })?;
    }
    Ok(())
}

/// A machine would refuse a taken port only after the signing, and could not say whose it is.
fn check_ports(fleet: &Fleet, request: Request<'_>) -> Result<(), Problem> {
    if request.force {
        return Ok(());
    }
    let current = addresses(fleet, request.name, request.audience);
    let mut added: Vec<_> = request.definition.ports.iter().map(|port| port.address).collect();
    added.retain(|address| address.port() > 0 && !current.contains(address));

    for other in fleet.components().filter(|other| *other != request.name) {
        for taken in addresses(fleet, other, request.audience) {
            if added.iter().any(|address| clash(*address, taken)) {
                let why = format!("{other} has the port {} on these machines", taken.port());
                let todo = "give it another port, or a `host` and no address; or add --force, if each machine's agent.toml \
                            moves one of them";
                return Err(Problem::refused(UNDEPLOYED, why, todo));
            }
        }
    }
    Ok(())
}

fn addresses(fleet: &Fleet, component: &ComponentName, audience: &Select) -> Vec<SocketAddr> {
    let present = fleet.present(component, audience);
    present.iter().flat_map(|release| &release.definition.ports).map(|port| port.address).collect()
}

fn clash(first: SocketAddr, second: SocketAddr) -> bool {
    let share_interface =
        first.ip() == second.ip() || first.ip().is_unspecified() || second.ip().is_unspecified();
    first.port() == second.port() && share_interface
}

/// Warns of each volume that is no longer mounted, since its data would seem to be gone.
fn unmounted_volumes(fleet: &Fleet, request: Request<'_>) -> Vec<String> {
    let name = request.name;
    let present = fleet.present(name, request.audience);
    let before: BTreeSet<&str> =
        present.iter().flat_map(|release| volumes::own(&release.definition)).collect();
    let mut warnings = Vec::new();
    for volume in before.difference(&volumes::own(request.definition)) {
        warnings.push(format!(
            "{name} no longer mounts its volume {volume}: that stays on its machines, and a new one starts empty"
        ));
    }
    warnings
}

impl Build<'_> {
    fn is_in(&self, manifest: &Manifest) -> bool {
        if self.platform.is_empty() {
            return manifest.trees().any(|tree| tree == self.tree);
        }
        manifest.for_platform(self.platform).is_some_and(|build| build.tree == self.tree)
    }
}
