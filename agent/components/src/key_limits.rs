//! Keeps the releases of a limited key within its scope, also where this machine would give them more.

use std::path::Path;

use groundswell_application::keys::{self, Overreach};
use groundswell_config::ComponentConfig;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::Definition;
use groundswell_settings::variables;

use crate::admission::read_installed;
use crate::record::parse_definition;
use crate::unfit::Unfit;

/// Checks a release against the scopes of its signers. `configs` has all components of this machine.
pub fn admit(
    node: &Node,
    rollout: RolloutId,
    configs: &[&ComponentConfig],
    data: &Path,
) -> Result<(), Unfit> {
    let checked = node.check_scopes(rollout, |scope, manifest| {
        keys::check_release(scope, manifest)?;
        if scope.applications.is_empty() {
            return Ok(());
        }
        match configs.iter().find(|config| leads_to_root(manifest, config, data)) {
            Some(config) => Err(Overreach::Root(config.name.clone())),
            None => Ok(()),
        }
    });
    checked.map_err(Unfit::LimitedKey)
}

/// Whether the release would lack signatures without those of limited keys.
pub fn is_limited(node: &Node, rollout: RolloutId) -> bool {
    node.check_scopes(rollout, |_, _| Err(())).is_err()
}

/// Whether a command in the component's current version could act as root.
pub fn gives_root(config: &ComponentConfig, data: &Path) -> bool {
    keys::gives_root(&current_definition(config, data))
}

/// Whether the release steers this component, as its next version or as its settings, and could so become root.
fn leads_to_root(manifest: &Manifest, config: &ComponentConfig, data: &Path) -> bool {
    if config.name == manifest.component {
        let Ok(released) = parse_definition(manifest.definition.as_deref()) else { return true };
        return keys::gives_root(&config.resolve(released.as_ref()));
    }
    let reader = current_definition(config, data);
    let reads_it = reader.config.contains(&manifest.component)
        || variables::read_by(&config.name, &reader).as_ref() == Some(&manifest.component);
    reads_it && keys::gives_root(&reader)
}

fn current_definition(config: &ComponentConfig, data: &Path) -> Definition {
    let released = read_installed(&config.name, data).map(|(_, released)| released);
    config.resolve(released.as_ref())
}
