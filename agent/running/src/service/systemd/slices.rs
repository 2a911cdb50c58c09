//! A component's slice, which exists while it has a unit.
//!
//! The kernel compares CPU weights only among siblings, and protects memory only as far as all parents are protected.
//! So a slice carries the sums of its units. It is transient: its settings change without a reload and vanish with it.

use zbus::Variant;

use super::manager::{CallError, Manager};
use super::names::Names;
use super::units::{all_units, unit_file};
use super::watch::UnitWatch;

const PARENT: &str = "swell.slice";
pub(super) const WEIGHT_MAX: u32 = 10_000;
const WEIGHT_UNSET: u64 = u64::MAX;

/// Returns whether the unit's file puts it into the component's slice.
pub(super) fn contains(names: &Names, unit: &str) -> bool {
    values(&read_unit(unit), "Slice").any(|slice| slice == names.slice())
}

/// Gives the component's slice and its parent the sums of their units' settings. Stops the slice if it is empty.
pub(super) async fn update(manager: &std::sync::Arc<Manager>, names: &Names) -> Result<(), CallError> {
    let all_services: Vec<String> = all_units().filter(|unit| unit.ends_with(".service")).collect();
    let own_services: Vec<String> =
        all_services.iter().filter(|unit| names.owns(unit) && contains(names, unit)).cloned().collect();
    configure(manager, PARENT, &[("MemoryLow", sum(&all_services, "MemoryLow").into())]).await?;

    let slice = names.slice();
    if own_services.is_empty() {
        let mut watch = UnitWatch::open(manager, &slice).await?;
        manager.queue("StopUnit", &slice).await?;
        return watch.job_done().await.map(drop);
    }

    let weight = match sum(&own_services, "CPUWeight") {
        0 => WEIGHT_UNSET,
        weight => weight.min(WEIGHT_MAX.into()),
    };
    configure(
        manager,
        &slice,
        &[("CPUWeight", weight.into()), ("MemoryLow", sum(&own_services, "MemoryLow").into())],
    )
    .await
}

/// Stops the slice that holds those of all components, of any agent.
pub(super) async fn stop_parent(manager: &std::sync::Arc<Manager>) -> Result<(), CallError> {
    if !manager.is_loaded(PARENT).await? {
        return Ok(());
    }
    let mut watch = UnitWatch::open(manager, PARENT).await?;
    manager.queue("StopUnit", PARENT).await?;
    watch.job_done().await.map(drop)
}

/// The first value of a key in a unit's file.
pub(super) fn setting(unit: &str, key: &str) -> Option<String> {
    values(&read_unit(unit), key).next().map(str::to_owned)
}

/// Creates the slice with these settings, or changes them if it exists.
async fn configure(
    manager: &Manager,
    slice: &str,
    settings: &[(&str, Variant<'_>)],
) -> Result<(), CallError> {
    let further_units: &[(&str, &[(&str, Variant<'_>)])] = &[];
    if !manager.is_loaded(slice).await? {
        match manager.call("StartTransientUnit", &(slice, "replace", settings, further_units)).await {
            Err(error) if error.is("UnitExists") => {}
            started => return started.map(drop),
        }
    }
    let until_reboot = true;
    manager.call("SetUnitProperties", &(slice, until_reboot, settings)).await.map(drop)
}

fn read_unit(unit: &str) -> String {
    std::fs::read_to_string(unit_file(unit)).unwrap_or_default()
}

fn values<'a>(text: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix('='))
}

/// Adds up a numeric setting over the files of these units.
fn sum(units: &[String], key: &str) -> u64 {
    units
        .iter()
        .filter_map(|unit| values(&read_unit(unit), key).next()?.parse().ok())
        .fold(0, u64::saturating_add)
}
