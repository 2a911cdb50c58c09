//! Finds the component and the environments that a change of variables is for.

use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::variables::{component_of, read_by};

use crate::fleet::{Fleet, environment};
use crate::release::Role;

/// Why nothing would read variables under some name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakesNone {
    #[error("it is a process, and has those of its application")]
    ProcessOf(ComponentName),
    #[error("its release defines no program of its own")]
    NoProgram,
    #[error("its name is too long")]
    LongName,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the fleet has the environments {}", .0.join(", "))]
pub struct UnclearEnvironment(pub Vec<String>);

/// Returns the component of an application's variables.
pub fn component_for(fleet: &Fleet, name: &ComponentName) -> Result<ComponentName, TakesNone> {
    for release in fleet.present(name, &Select::default()) {
        if release.is_removal() {
            continue;
        }
        if let Role::ProcessOf(application) = release.role() {
            return Err(TakesNone::ProcessOf(application));
        }
        if read_by(name, &release.definition).is_none() {
            return Err(TakesNone::NoProgram);
        }
    }
    component_of(name).ok_or(TakesNone::LongName)
}

/// Returns each environment that has a machine in the audience. The smallest comes first, so a bad change shows there.
pub fn environments_by_size(fleet: &Fleet, audience: &Select) -> Vec<Select> {
    let mut environments: Vec<_> = fleet.environments(audience).into_iter().map(environment).collect();
    environments.sort_by_key(|environment| fleet.machines(environment).count());
    environments
}

/// Returns the environments that are `named`, or else all that exist now.
pub fn choose_environments(
    fleet: &Fleet,
    named: &[String],
    everywhere: bool,
) -> Result<Vec<Select>, UnclearEnvironment> {
    let each = environments_by_size(fleet, &Select { rings: named.to_vec(), ..Select::default() });
    // A forgotten option must not reach production.
    if named.is_empty() && !everywhere && each.len() > 1 {
        return Err(UnclearEnvironment(each.into_iter().flat_map(|environment| environment.rings).collect()));
    }
    Ok(each)
}
