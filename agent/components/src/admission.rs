//! Decides from a release's manifest alone whether this machine takes it.
//!
//! The daemon calls [`admit`] before the release's files are fetched, and a refused release is offered again. What
//! can be checked only with the files is in `preflight`.

use std::path::Path;

use groundswell_config::ComponentConfig;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_running::service::image::{self, Engine};
use groundswell_running::service::{execution, selinux};
use groundswell_state::snapshots::Snapshots;

use crate::record::{ComponentRecord, StoppedBy, parse_definition};
use crate::status::Statuses;
use crate::unfit::Unfit;
use crate::version::choose_runner;
use crate::workers::is_taken_while_stopped;
use crate::{bare_system, dependencies, drivers, memory, permission, programs, tenants};

/// Checks that this machine may and can take the release.
pub fn admit(
    manifest: &Manifest,
    config: &ComponentConfig,
    node: &Node,
    statuses: &Statuses,
    data: &Path,
) -> Result<(), Unfit> {
    let limits = node.release_limits().cloned().unwrap_or_default();
    permission::check_release(manifest, config, &limits)?;
    let definition = check_fits(manifest, config)?;
    if !definition.is_removal() && !is_taken_while_stopped(&definition, manifest.rolls_back) {
        check_not_stopped(&manifest.component, statuses)?;
    }
    check_mount(&definition, config, data)?;
    memory::check_total(&definition, manifest.bytes, definition.instances.min)?;
    tenants::admit(&definition)?;
    programs::check_needed(&definition)?;
    drivers::admit(&definition, manifest, config)?;
    if manifest.rolls_back {
        check_snapshot(manifest, data)?;
    }
    dependencies::check(manifest, &definition, node, statuses)
}

/// Whether anything in the data folder may be executed for it: its own programs and libraries, or the agent's proxy.
fn executes_from_data(definition: &Definition) -> bool {
    let has_own_process = definition.has_process() && definition.runs.existing_unit().is_none();
    has_own_process || !definition.commands().is_empty()
}

fn check_mount(definition: &Definition, config: &ComponentConfig, data: &Path) -> Result<(), Unfit> {
    if definition.is_removal() || !(config.agent || executes_from_data(definition)) {
        return Ok(());
    }
    execution::check_mount(data).map_err(Unfit::Machine)
}

/// Checks that SELinux lets systemd start the release's programs, which only a trial can tell.
pub async fn check_selinux(manifest: &Manifest, data: &Path) -> Result<(), Unfit> {
    if !selinux::is_enabled() {
        return Ok(());
    }
    let definition = parse_definition(manifest.definition.as_deref())?.unwrap_or_default();
    if !executes_from_data(&definition) {
        return Ok(());
    }
    execution::try_unit(data).await.map_err(Unfit::Machine)
}

fn check_not_stopped(name: &ComponentName, statuses: &Statuses) -> Result<(), Unfit> {
    let is_stopped =
        statuses.get(name).is_some_and(|status| status.borrow().stopped == Some(StoppedBy::Operator));
    if is_stopped {
        return Err(Unfit::Stopped(name.clone()));
    }
    Ok(())
}

/// Checks that this machine would take a release with this definition, as far as that can be said before it is
/// signed.
pub async fn would_accept(definition: &str, config: &ComponentConfig, data: &Path) -> Result<(), Unfit> {
    let definition = parse_definition(Some(definition))?.unwrap_or_default();
    config.check_allowed(&definition)?;
    check_mount(&definition, config, data)?;
    tenants::check(&config.resolve(Some(&definition))).await?;
    bare_system::check_commands(&config.resolve(Some(&definition)))?;
    programs::check_needed(&definition)?;
    if definition.image().is_some() {
        Engine::of(config.name.as_str(), data).diagnose().await.map_err(Unfit::Machine)?;
    }
    Ok(())
}

/// Checks that this machine could start a release that has passed its trial elsewhere, as a standby must.
pub async fn could_start(definition: &str, config: &ComponentConfig, data: &Path) -> Result<(), Unfit> {
    would_accept(definition, config, data).await?;
    programs::check_command(&config.resolve(parse_definition(Some(definition))?.as_ref()))
}

/// Loads the image of a release as soon as it is staged. Loading then takes none of its wave's time, and an engine
/// that is down or full keeps the machine out of the rollout instead of failing its trial.
pub async fn load_image(manifest: &Manifest, files: &Path, data: &Path) -> Result<(), Unfit> {
    let definition = parse_definition(manifest.definition.as_deref())?.unwrap_or_default();
    let Some(image) = definition.image() else { return Ok(()) };
    let path = files.join(image.path());
    if !path.exists() {
        // The files of an encrypted release appear only at its switch.
        return Ok(());
    }

    match image::load(&path, manifest.component.as_str(), data).await {
        Err(error) if error.is_local_problem() => Err(Unfit::Engine(error)),
        _ => Ok(()),
    }
}

/// Checks the release against `agent.toml`, and returns the definition that applies here. The switch calls this
/// again, since `agent.toml` may have changed.
pub(crate) fn check_fits(manifest: &Manifest, config: &ComponentConfig) -> Result<Definition, Unfit> {
    let released = parse_definition(manifest.definition.as_deref())?;
    if let Some(released) = &released {
        config.check_allowed(released)?;
    }
    choose_runner(config, released.as_ref())?;

    let definition = config.resolve(released.as_ref());
    if !manifest.plan.traffic.is_empty() && definition.has_process() && !definition.can_split_traffic() {
        return Err(Unfit::CannotSplitTraffic);
    }
    Ok(definition)
}

/// Reads the component's record, and the definition of its current version.
pub fn read_installed(component: &ComponentName, data: &Path) -> Option<(ComponentRecord, Definition)> {
    let record = ComponentRecord::read(data, component.as_str()).ok()?;
    let definition = record.released(record.switch?.to)?;
    Some((record, definition))
}

/// Checks a changed `agent.toml` against the current version, so that a typo cannot move or stop a working service.
pub fn check_reload(config: &ComponentConfig, data: &Path) -> Result<(), Unfit> {
    let released = read_installed(&config.name, data).map(|(_, released)| released);
    choose_runner(config, released.as_ref())?;
    if let Some(released) = &released {
        config.check_overrides(released)?;
    }
    Ok(())
}

/// Checks that a rollback finds the snapshot that it would restore. A failure only at the switch would send the other
/// machines forward again, with another restore.
fn check_snapshot(manifest: &Manifest, data: &Path) -> Result<(), Unfit> {
    let Some((record, leaving)) = read_installed(&manifest.component, data) else { return Ok(()) };
    let is_current = record.switch.is_some_and(|switch| switch.to == manifest.tree);
    if is_current || !leaving.restores_state() {
        return Ok(());
    }

    let snapshots = Snapshots::new(data, manifest.component.as_str());
    let id = record.version(manifest.tree).and_then(|version| version.snapshot);
    if id.is_some_and(|id| snapshots.get(id).is_ok()) {
        return Ok(());
    }
    Err(Unfit::NoSnapshot { version: manifest.version.clone() })
}
