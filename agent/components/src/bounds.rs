//! Tells which symbolic links the agent follows for a component, from what the machine allows it.

use std::path::Path;

use groundswell_config::ComponentConfig;
use groundswell_release::definition::Definition;
use groundswell_running::service::Folders;
use groundswell_state::snapshots::Snapshots;
use groundswell_storage::beneath::Bounds;

use crate::record::ComponentRecord;

pub fn bounds_of(config: &ComponentConfig, definition: Option<&Definition>, data: &Path) -> Bounds {
    let allowed = config.writable_paths();
    let mut bounds = Bounds::of_component(data, config.name.as_str()).allowing(&allowed);
    // A link outlasts the container that made it, and other components may share the path.
    if config.allow.has_containers() {
        bounds = bounds.written_by_root(&allowed);
    }

    let mounts_own_folders =
        definition.is_some_and(|definition| definition.image().is_some() && definition.container().is_none());
    if mounts_own_folders {
        let Folders { state, cache, logs } = Folders::of(data, config.name.as_str());
        bounds = bounds.written_by_root(&[state, cache, logs]);
    }
    bounds
}

/// Returns a component's snapshots, for work that reads or replaces its state.
pub fn snapshots_of(config: &ComponentConfig, record: Option<&ComponentRecord>, data: &Path) -> Snapshots {
    let current = record.and_then(|record| record.released(record.switch?.to));
    Snapshots::new(data, config.name.as_str())
        .within(bounds_of(config, current.as_ref(), data))
        .sparing(record.map(ComponentRecord::needed_snapshots).unwrap_or_default())
}
