//! Three machines with the components `schema` and `web`, and what these tests do with them.

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::Past;

use crate::support::{Fleet, block_on, component, until};

pub(super) const QUICK_PLAN: &str =
    "ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nstage_s = 30\nhold_s = 120\nbeacon_ms = 500\n";
pub(super) const KEY: &str = "--key fleet/keys/release.key";

/// The agents do not run yet.
pub(super) fn offline() -> Fleet {
    let fleet = Fleet::enrolled(3, |_| component("schema") + &component("web"));
    fleet.write("plan.toml", QUICK_PLAN);
    fleet
}

pub(super) fn begin() -> Fleet {
    let mut fleet = offline();
    start_agents(&mut fleet);
    fleet
}

pub(super) fn start_agents(fleet: &mut Fleet) {
    fleet.start_all();
    fleet.until_status(0, "the agents' versions", |status| {
        status.node.members.iter().all(|one| one.agent.is_some())
    });
}

/// Writes a tree of plain files with these needs, and returns the command that builds `COMPONENT-VERSION.release`.
pub(super) fn building(fleet: &Fleet, component: &str, version: &str, needs: &str) -> String {
    fleet.write(&format!("{component}/version"), version);
    fleet.write(&format!("{component}/component.toml"), format!("kind = 'config'\nneeds = '{needs}'\n"));
    format!(
        "release build --component {component} --release-version {version} --tree {component} --plan plan.toml"
    )
}

/// Waits until the component's newest release has this version, is done, runs everywhere and can be rolled back.
pub(super) fn until_done(fleet: &Fleet, component: &str, version: &str) {
    for machine in fleet.machines() {
        until(&format!("{component} {version} done on {}", machine.name()), || {
            let node = machine.status()?.node;
            let newest = node.rollouts.iter().rfind(|one| one.component.as_str() == component)?;
            let installed =
                &node.components.iter().find(|one| one.component.as_str() == component)?.installed;
            let is_done = newest.version == version && newest.ending == Some(Ending::Done);
            let runs = installed.anchor.as_ref()?.rollout == newest.rollout;
            let is_archived = block_on(machine.client().releases(&newest.component)).ok()?.last()?.completed;
            (is_done && runs && is_archived).then_some(())
        });
    }
}

/// Waits until all agents have the release in their archive, which they write in the background.
pub(super) fn until_known(fleet: &Fleet, component: &str, version: &str) {
    let component = ComponentName::new(component).expect("a name");
    let documents = fleet.directory().read_bundle().expect("the fleet's documents");
    for machine in fleet.machines() {
        until(&format!("{component} {version} in the archive"), || {
            let releases = block_on(machine.client().releases(&component)).unwrap_or_default();
            Past::verify(&component, &releases, &documents).named(version, &Default::default()).is_ok()
        });
    }
}
