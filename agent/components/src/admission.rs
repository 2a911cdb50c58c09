//! Decides from a release's manifest alone whether this machine takes it. A refused release is offered again.

use std::path::Path;

use groundswell_config::ComponentConfig;
use groundswell_protocol::node::Node;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Need, find_cycle, needs_of};
use groundswell_running::service::image::{self, Engine, LoadError};
use groundswell_storage::snapshots::Snapshots;

use crate::record::{ComponentRecord, StoppedBy, parse_definition};
use crate::status::Statuses;
use crate::version::choose_runner;
use crate::{drivers, memory, permission};

pub fn admit(
    manifest: &Manifest,
    config: &ComponentConfig,
    node: &Node,
    statuses: &Statuses,
    data: &Path,
) -> Result<(), String> {
    permission::check_release(manifest, config, &node.release_limits().cloned().unwrap_or_default())?;
    let definition = check_fits(manifest, config)?;
    let name = &manifest.component;
    let is_stopped =
        statuses.get(name).is_some_and(|status| status.borrow().stopped == Some(StoppedBy::Operator));
    if is_stopped && !definition.is_removal() {
        return Err(format!("an operator stopped it here: run `swell component start {name}`"));
    }
    memory::check_total(&definition, manifest.bytes, definition.instances.min)?;
    drivers::admit(&definition, manifest, config)?;
    if manifest.rolls_back {
        check_snapshot(manifest, data)?;
    }
    // Refusing a part for what an earlier one brings would make jurors pass over this machine.
    let earlier = earlier_parts(manifest, node, statuses);
    let part_of = |other: &ComponentName| earlier.iter().find(|part| part.component == *other);
    let mut unbundled = definition.config.iter().filter(|settings| part_of(settings).is_none());
    if let Some(why) = unbundled.find_map(|settings| label_mismatch(settings, manifest, node, statuses)) {
        return Err(why);
    }
    let needs_at_switch = |other: &ComponentName| match part_of(other) {
        Some(part) => needs_of(part),
        None => statuses.get(other).map(|status| status.borrow().needs.clone()).unwrap_or_default(),
    };
    // A reader gets the settings of its bundle only with its own part.
    let follows = |other: &ComponentName| {
        let parts = manifest.bundle.iter().flat_map(|bundle| &bundle.parts);
        manifest.kind == ComponentKind::Config
            && parts.skip_while(|part| part.component != *name).any(|part| part.component == *other)
    };
    check_dependents(manifest, definition.is_removal(), statuses, |other| {
        if follows(other) { Vec::new() } else { needs_at_switch(other) }
    })?;
    let needs = definition.all_needs();
    check_cycle(name, &needs, needs_at_switch)?;
    let is_brought = |need: &Need| part_of(&need.component).is_some_and(|part| need.accepts(&part.version));
    needs
        .iter()
        .filter(|need| !is_brought(need))
        .try_for_each(|need| check_need(need, node, statuses))
        .or_else(|unmet| {
            // Two releases that wait for each other.
            check_cycle(name, &needs, |other| newest_needs(other, node))?;
            Err(unmet)
        })
}

/// Whether this machine would take a release with this definition, as far as that can be said before it is signed.
pub async fn would_accept(definition: &str, config: &ComponentConfig, data: &Path) -> Result<(), String> {
    let definition = parse_definition(Some(definition))?.unwrap_or_default();
    config.check_allowed(&definition)?;
    let engine = Engine::of(config.name.as_str(), data);
    match definition.image() {
        Some(_) => engine.check().await,
        None => Ok(()),
    }
}

/// Loads the image of a release that is staged. So that takes no time of its wave, and an engine that is down or full
/// keeps the machine out of the rollout instead of failing its trial.
pub async fn load_image(manifest: &Manifest, files: &Path, data: &Path) -> Result<(), String> {
    let definition = parse_definition(manifest.definition.as_deref())?.unwrap_or_default();
    // The files of an encrypted release appear only at its switch.
    let Some(path) = definition.image().map(|image| files.join(image.path())).filter(|path| path.exists())
    else {
        return Ok(());
    };
    match image::load(&path, manifest.component.as_str(), data).await {
        Err(LoadError::Machine(why)) => Err(why),
        Ok(_) | Err(LoadError::Image(_)) => Ok(()),
    }
}

/// A machine that got other labels must not start the code for those with the settings and secrets for its old ones.
fn label_mismatch(
    settings: &ComponentName,
    code: &Manifest,
    node: &Node,
    statuses: &Statuses,
) -> Option<String> {
    let status = statuses.get(settings)?;
    let status = status.borrow();
    let tree = status.version.as_ref()?.0;
    let own = node
        .manifests_of(settings)
        .map(|(_, one)| one)
        .filter(|one| one.tree == tree)
        .max_by_key(|one| one.order);
    status.offer.as_ref()?.label_mismatch(own.map(|own| &own.select), &code.select)
}

/// The parts of its bundle that run here before the core lets this one begin.
fn earlier_parts<'a>(manifest: &'a Manifest, node: &'a Node, statuses: &Statuses) -> Vec<&'a Manifest> {
    let parts = manifest.bundle.iter().flat_map(|bundle| &bundle.parts);
    let earlier = parts.take_while(|part| part.component != manifest.component);
    let known = earlier.filter(|part| statuses.get(&part.component).is_some()).filter_map(|part| {
        let mut manifests = node.manifests_of(&part.component).map(|(_, other)| other);
        manifests.find(|other| other.order == part.order && other.bundle == manifest.bundle)
    });
    known.filter(|other| other.select.covers(&manifest.select)).collect()
}

/// Returns the definition that applies here. Checked again at the switch, since `agent.toml` may have changed.
pub(crate) fn check_fits(manifest: &Manifest, config: &ComponentConfig) -> Result<Definition, String> {
    let released = parse_definition(manifest.definition.as_deref())?;
    released.iter().try_for_each(|released| config.check_allowed(released))?;
    choose_runner(config, released.as_ref())?;
    let definition = config.resolve(released.as_ref());
    if !manifest.plan.traffic.is_empty() && definition.has_process() && !definition.can_split_traffic() {
        return Err(
            "its plan has `traffic`, which needs a port that the agent opens and switch = \"overlap\""
                .to_owned(),
        );
    }
    Ok(definition)
}

/// The component's record, and the definition of its current version.
fn installed(component: &ComponentName, data: &Path) -> Option<(ComponentRecord, Definition)> {
    let record = ComponentRecord::read(data, component.as_str()).ok()?;
    let definition = record.released(record.switch?.to)?;
    Some((record, definition))
}

/// Checks new settings against the current version, so that a typo cannot move or stop a working service.
pub fn check_reload(config: &ComponentConfig, data: &Path) -> Result<(), String> {
    let released = installed(&config.name, data).map(|(_, released)| released);
    let checked = choose_runner(config, released.as_ref())
        .and_then(|_| released.iter().try_for_each(|released| config.check_overrides(released)));
    checked.map_err(|why| format!("component {}: {why}; nothing was changed", config.name))
}

/// A failure at the switch would send the other machines forward again, with another restore.
fn check_snapshot(manifest: &Manifest, data: &Path) -> Result<(), String> {
    let Some((record, leaving)) = installed(&manifest.component, data) else { return Ok(()) };
    let id = record.version(manifest.tree).and_then(|version| version.snapshot);
    let is_there = id.is_some_and(|id| Snapshots::new(data, manifest.component.as_str()).get(id).is_ok());
    if is_there || !leaving.restores_state() || record.switch.is_some_and(|switch| switch.to == manifest.tree)
    {
        return Ok(());
    }
    Err(format!(
        "it would restore the state of {}, and this machine has no snapshot of that",
        manifest.version
    ))
}

/// Only a version that has passed its trial counts.
fn check_need(need: &Need, node: &Node, statuses: &Statuses) -> Result<(), String> {
    let other = &need.component;
    let wanted = need
        .min_version
        .as_ref()
        .map_or_else(|| other.to_string(), |least| format!("{other} {least} or later"));
    let is_removed = statuses.get(other).is_some_and(|status| status.borrow().is_removed);
    match node.installed(other).and_then(|installed| installed.active.as_ref()).filter(|_| !is_removed) {
        Some(slot) if need.accepts(&slot.version) => Ok(()),
        Some(slot) => Err(format!("it needs {wanted}, and this machine has {}", slot.version)),
        None if need.optional => Ok(()),
        None if statuses.get(other).is_some() || node.takes_all() => {
            Err(format!("it needs {wanted}, which is not installed here yet"))
        }
        None => Err(format!("it needs {wanted}, which is not in this machine's agent.toml")),
    }
}

fn check_dependents(
    manifest: &Manifest,
    is_removal: bool,
    statuses: &Statuses,
    needs: impl Fn(&ComponentName) -> Vec<Need>,
) -> Result<(), String> {
    for other in &statuses.names() {
        if is_removal
            && needs(other).iter().any(|need| need.component == manifest.component && !need.optional)
        {
            return Err(format!("{other} needs {} here: remove {other} first", manifest.component));
        }
        if is_removal {
            continue;
        }
        let is_broken =
            |need: &&Need| need.component == manifest.component && !need.accepts(&manifest.version);
        if let Some(least) = needs(other).iter().find(is_broken).and_then(|need| need.min_version.as_ref()) {
            return Err(format!(
                "{other} needs {} {least} or later here: roll {other} back first",
                manifest.component
            ));
        }
    }
    Ok(())
}

fn check_cycle(
    name: &ComponentName,
    own: &[Need],
    others: impl Fn(&ComponentName) -> Vec<Need>,
) -> Result<(), String> {
    let Some(cycle) = find_cycle(name, |of| if of == name { own.to_vec() } else { others(of) }) else {
        return Ok(());
    };
    let names: Vec<&str> = cycle.iter().map(ComponentName::as_str).collect();
    Err(format!("its needs form a cycle ({}): take one out", names.join(" needs ")))
}

fn newest_needs(component: &ComponentName, node: &Node) -> Vec<Need> {
    let newest =
        node.manifests_of(component).map(|(_, manifest)| manifest).max_by_key(|manifest| manifest.order);
    newest.map(needs_of).unwrap_or_default()
}
