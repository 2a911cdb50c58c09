//! Decides from a release's manifest alone whether this machine takes it. A refused release is offered again.

use groundswell_protocol::node::Node;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Need, find_cycle};

use super::record::StoppedBy;
use super::status::Statuses;
use super::version::{choose_runner, parse};
use crate::config::ComponentConfig;

pub(crate) fn admit(
    manifest: &Manifest,
    config: &ComponentConfig,
    node: &Node,
    statuses: &Statuses,
) -> Result<(), String> {
    let definition = check_allowed(manifest, config)?;
    let name = &manifest.component;
    if statuses.get(name).is_some_and(|status| status.borrow().stopped == Some(StoppedBy::Operator)) {
        return Err(format!("an operator stopped it here: run `swell component start {name}`"));
    }
    check_memory(&definition)?;
    check_dependents(manifest, statuses)?;
    let needs = definition.all_needs();
    let installed_needs = |other: &ComponentName| {
        statuses.get(other).map(|status| status.borrow().needs.clone()).unwrap_or_default()
    };
    check_cycle(name, &needs, installed_needs)?;
    needs.iter().try_for_each(|need| check_need(need, node, statuses)).or_else(|unmet| {
        // Two releases that wait for each other.
        check_cycle(name, &needs, |other| newest_needs(other, node))?;
        Err(unmet)
    })
}

/// Returns the definition that applies here. Checked again at the switch, since `agent.toml` may have changed.
pub(super) fn check_allowed(manifest: &Manifest, config: &ComponentConfig) -> Result<Definition, String> {
    let released = parse(manifest.definition.as_deref())?;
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

fn check_memory(definition: &Definition) -> Result<(), String> {
    check_memory_for(definition, definition.instances.min)
}

pub(super) fn check_memory_for(definition: &Definition, instances: u16) -> Result<(), String> {
    let Some(each) = definition.resources.memory else { return Ok(()) };
    let wanted_mib = each.saturating_mul(instances.into()) >> 20;
    match total_memory_mib() {
        Some(total) if wanted_mib > total => Err(format!(
            "it wants {wanted_mib} MiB of memory, and this machine has {total} MiB: lower `memory` in its resources"
        )),
        _ => Ok(()),
    }
}

fn total_memory_mib() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let kib: u64 = text.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok()?;
    Some(kib >> 10)
}

/// Only a version that has passed its trial counts.
fn check_need(need: &Need, node: &Node, statuses: &Statuses) -> Result<(), String> {
    let other = &need.component;
    let wanted = need
        .min_version
        .as_ref()
        .map_or_else(|| other.to_string(), |least| format!("{other} {least} or later"));
    match node.installed(other).and_then(|installed| installed.active.as_ref()) {
        Some(slot) if need.accepts(&slot.version) => Ok(()),
        Some(slot) => Err(format!("it needs {wanted}, and this machine has {}", slot.version)),
        None if need.optional => Ok(()),
        None if statuses.contains_key(other) => {
            Err(format!("it needs {wanted}, which is not installed here yet"))
        }
        None => Err(format!("it needs {wanted}, which is not in this machine's agent.toml")),
    }
}

fn check_dependents(manifest: &Manifest, statuses: &Statuses) -> Result<(), String> {
    for (other, status) in statuses {
        let is_broken =
            |need: &&Need| need.component == manifest.component && !need.accepts(&manifest.version);
        if let Some(least) =
            status.borrow().needs.iter().find(is_broken).and_then(|need| need.min_version.as_ref())
        {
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
    let definition = newest.and_then(|manifest| parse(manifest.definition.as_deref()).ok()?);
    definition.as_ref().map(Definition::all_needs).unwrap_or_default()
}
