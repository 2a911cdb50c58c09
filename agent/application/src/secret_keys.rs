//! Decides which machines are given the key of a secret or an encrypted release that was not sealed for them.
//!
//! An envelope's audience never changes, so it only bounds them. Within it, the component's present releases decide.

use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::ComponentName;

use crate::fleet::{Fleet, environment};
use crate::release::Stage;
use crate::variables::may_read;

/// Whether `machine` may be given a key of the component.
///
/// An envelope that names no environment belongs to that of the machine which has its key, `held_in`. It passes to
/// another only while one release is for both: a later environment's own release of the component gives no right to it.
pub fn may_have_key(
    fleet: &Fleet,
    component: &ComponentName,
    machine: &Enrolment,
    held_in: Option<&str>,
) -> bool {
    if !may_read(fleet, component, machine) {
        return false;
    }
    for release in fleet.releases(component).iter().filter(|release| release.stage != Stage::Abandoned) {
        let is_for_machine = release.audience().selects(machine);
        let is_for_holder = held_in.is_none_or(|name| release.audience().overlaps(&environment(name)));
        if is_for_machine && is_for_holder && !release.is_removal() {
            return true;
        }
        let shuts_it_out =
            release.manifest.confines() && !release.manifest.confines_to.contains(&machine.ring);
        if release.stage == Stage::Done && (is_for_machine || shuts_it_out) {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use groundswell_protocol::trust::manifest::Select;

    use super::*;
    use crate::testing::{fleet, name, release};

    const SETTINGS: &str = "kind = 'config'";

    #[test]
    fn confining_keeps_keys_from_a_later_environment_even_once_that_has_the_component() {
        for component in ["site", "shop.variables"] {
            let given = |fleet: &Fleet| -> Vec<bool> {
                let is_given =
                    |machine: &Enrolment| may_have_key(fleet, &name(component), machine, Some("production"));
                fleet.machines(&Select::default()).map(is_given).collect()
            };
            let mut fleet = fleet(&["production", "staging"]);
            assert_eq!(given(&fleet), [false, false]);
            fleet.insert(release(component, 1, &Select::default(), SETTINGS));
            assert_eq!(given(&fleet), [true, true]);

            let mut confining = release(component, 2, &environment("production"), SETTINGS);
            Arc::make_mut(&mut confining.manifest).confines_to = vec!["production".to_owned()];
            fleet.insert(confining);
            assert_eq!(given(&fleet), [true, false]);
            fleet.insert(release(component, 3, &environment("staging"), SETTINGS));
            assert_eq!(given(&fleet), [true, false]);
        }
    }
}
