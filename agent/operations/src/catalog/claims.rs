//! Asks the model for the hosts of releases that the fleet does not have yet.

use groundswell_application::Fleet;
use groundswell_application::routes::Claim;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::{Manifest, Select};

use super::definition_of;

/// Returns the hosts that a release would have on the machines of `within`.
pub(crate) fn of_release(manifest: &Manifest, within: &Select, node: &Status) -> Vec<Claim> {
    let Some(definition) = definition_of(manifest) else { return Vec::new() };
    let Some(audience) = manifest.select.intersection(within) else { return Vec::new() };
    let machines = node.members.iter().map(|member| member.enrolment.clone()).collect();
    Fleet::new(machines, []).new_claims(&manifest.component, &definition, &audience)
}
