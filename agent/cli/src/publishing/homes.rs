//! Refuses a release that was built without knowing that its component's state is on certain machines.

use groundswell_project::compose::Mark;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::audiences;
use groundswell_terminal::failure::{CliError, Code};

use crate::catalog::definition_of;

pub(super) fn check(manifest: &Manifest, status: &Status, what: &str) -> Result<(), CliError> {
    let Some(definition) = definition_of(manifest) else { return Ok(()) };
    // A Compose service is always built with an agent, and its `mode: global` is not in its definition.
    let is_compose = manifest.definition.as_deref().and_then(Mark::parse).is_some();
    if manifest.placement.is_some()
        || definition.state.is_none()
        || definition.is_on_each_machine
        || is_compose
    {
        return Ok(());
    }
    let id = GroupId::of(&manifest.component, &manifest.select);
    let group = status.placement.groups.iter().find(|group| group.id == id);
    let Some(homes) = group.and_then(|group| group.fixed.as_ref()) else { return Ok(()) };
    // It starts nowhere else, and `swell fleet admit` refuses a second machine for unbound state.
    if let [home] = homes.as_slice()
        && audiences::members(status, &manifest.select).map(|member| member.node).eq([*home])
    {
        return Ok(());
    }
    let why = format!(
        "{} stays with its state, and this release would start it on every machine",
        manifest.component
    );
    let todo = "build it again with --agent; or write replicas = \"all\" if that is meant";
    Err(CliError::new(Code::Refused, what, why, todo))
}
