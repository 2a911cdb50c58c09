//! Compares the machine with how it was before an upgrade, and words what an operator can do if it is worse.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use groundswell_api::output::without_output;
use groundswell_api::upgrades::PackageUpdate;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::proc;
use groundswell_running::upgrade::units::{self, Unit};
use groundswell_running::upgrade::{UpgradeError, apt};
use groundswell_units::formatting::{shell_word, truncated_list};

use crate::drivers::services::healthy_services;
use crate::front_page::Answer;
use crate::record::{Baseline, StoppedBy, UpgradeRecord};
use crate::status::{ComponentStatus, Statuses};
use crate::upgrades::MachineView;

pub(super) const PACKAGES_SHOWN: usize = 6;
/// A service may fail for so long after a start of the machine, as while it waits for another.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(90);

/// Something that was well before, and is not now.
#[derive(Debug)]
pub(super) struct Harm {
    pub(super) what: String,
    /// Otherwise a service may only be slow to start, or have missed one probe.
    pub(super) is_certain: bool,
    /// The component that it concerns.
    pub(super) unwell: Option<ComponentName>,
}

impl Harm {
    fn of_machine(what: String, is_certain: bool) -> Self {
        Self { what, is_certain, unwell: None }
    }

    fn of_service(name: &ComponentName, what: String, is_certain: bool) -> Self {
        Self { what, is_certain, unwell: Some(name.clone()) }
    }
}

pub(super) fn boot_id() -> String {
    proc::boot_id().unwrap_or_default()
}

pub(super) fn are_services_starting(statuses: &Statuses, since_start: Duration) -> bool {
    let is_starting =
        |status: &ComponentStatus| status.is_opening() || (status.is_meant_to_run() && !status.is_healthy);
    since_start < SETTLING_TIME && statuses.all().values().any(|status| is_starting(&status.borrow()))
}

/// What an `earlier` upgrade has broken must work again too, or any second upgrade would pass on a harmed machine.
pub(super) async fn take_baseline(
    statuses: &Statuses,
    view: &MachineView,
    earlier: Option<&UpgradeRecord>,
) -> Result<Baseline, UpgradeError> {
    let mut healthy = BTreeSet::from_iter(healthy_services(statuses));
    healthy.retain(|name| !view.unhealthy.contains_key(name));
    let mut baseline = earlier.map(|record| record.baseline.clone()).unwrap_or_default();
    baseline.broken = &baseline.services - &healthy;
    for name in &healthy {
        if matches!(ask_front_page(statuses, name).await, Answer::Passes) {
            baseline.front_pages.insert(name.clone());
        }
    }
    baseline.services.extend(healthy);
    baseline.units.extend(units::running().await?);
    Ok(baseline)
}

async fn ask_front_page(statuses: &Statuses, name: &ComponentName) -> Answer {
    let Some(status) = statuses.get(name) else { return Answer::NotAsked };
    let front_page = status.borrow().front_page.clone();
    front_page.ask().await
}

/// Returns the processes of the services that pass their probes, but break a health rule.
pub(super) fn find_faulty(statuses: &Statuses, view: &MachineView) -> BTreeMap<ComponentName, BTreeSet<u32>> {
    let mut faulty = BTreeMap::new();
    for name in view.unhealthy.keys() {
        let Some(status) = statuses.get(name) else { continue };
        let status = status.borrow();
        if status.is_healthy {
            faulty.insert(name.clone(), processes_of(&status));
        }
    }
    faulty
}

/// Returns a service that has broken a health rule, and has not been restarted since. Only clients can show that it is well.
pub(super) fn find_unproven<'a>(record: &'a UpgradeRecord, statuses: &Statuses) -> Option<&'a ComponentName> {
    if record.boot_id != boot_id() {
        return None;
    }
    let still_runs = |name: &ComponentName, pids: &BTreeSet<u32>| {
        statuses.get(name).is_some_and(|status| !pids.is_disjoint(&processes_of(&status.borrow())))
    };
    let mut judged = record.faulty.iter().filter(|(name, _)| record.baseline.services.contains(*name));
    judged.find(|(name, pids)| still_runs(name, pids)).map(|(name, _)| name)
}

fn processes_of(status: &ComponentStatus) -> BTreeSet<u32> {
    let Some(overview) = &status.overview else { return BTreeSet::new() };
    overview.borrow().serving().filter_map(|instance| instance.status.borrow().pid).collect()
}

pub(super) async fn find(record: &UpgradeRecord, statuses: &Statuses, view: &MachineView) -> Option<Harm> {
    let baseline = &record.baseline;
    let mut found = Vec::new();
    match units::describe(&Vec::from_iter(baseline.units.iter().cloned())).await {
        Ok(units) => found.extend(units.iter().filter_map(|unit| harm_to_unit(unit, record))),
        Err(error) => found.push(Harm::of_machine(error.to_string(), false)),
    }
    if !view.is_linked {
        found.push(Harm::of_machine("the agent does not reach the fleet".to_owned(), false));
    }
    for name in &baseline.services {
        let Some(status) = statuses.get(name) else { continue };
        let status = status.borrow().clone();
        if is_excused(&status) {
            continue;
        }
        if let Some(harm) = harm_to(name, &status, view) {
            found.push(harm);
        } else if record.step.is_out_of_service() {
            found.extend(harm_without_clients(name, &status, record).await);
        }
    }
    found.into_iter().max_by_key(|harm| harm.is_certain)
}

fn harm_to_unit(unit: &Unit, record: &UpgradeRecord) -> Option<Harm> {
    let name = &unit.name;
    if unit.has_failed {
        return Some(Harm::of_machine(format!("{name} has failed"), true));
    }
    // Once the machine is in service again, somebody may have stopped it on purpose.
    if unit.is_left_stopped && record.step.is_out_of_service() {
        return Some(Harm::of_machine(format!("{name} is enabled, and runs no more"), true));
    }
    None
}

/// While the machine is out of service, no request shows that a service is broken.
async fn harm_without_clients(
    name: &ComponentName,
    status: &ComponentStatus,
    record: &UpgradeRecord,
) -> Option<Harm> {
    if !record.baseline.front_pages.contains(name) {
        return None;
    }
    match status.front_page.ask().await {
        Answer::NotAsked | Answer::Passes => None,
        Answer::NotReady => Some(Harm::of_service(name, format!("{name} is not ready"), false)),
        Answer::Fails(why) => {
            Some(Harm::of_service(name, format!("{name} is unhealthy: {why}"), !has_own_trial(status)))
        }
    }
}

fn is_excused(status: &ComponentStatus) -> bool {
    let has_left = status.is_open && (status.version.is_none() || status.is_removed);
    has_left || status.stopped == Some(StoppedBy::Operator)
}

/// A release of the service is judged by itself, and says nothing of the upgrade.
fn has_own_trial(status: &ComponentStatus) -> bool {
    status.is_switching || status.is_on_trial()
}

fn harm_to(name: &ComponentName, status: &ComponentStatus, view: &MachineView) -> Option<Harm> {
    let complaint = status.failing.as_ref().or(view.unhealthy.get(name));
    if complaint.is_none() && status.is_up() && status.is_healthy {
        return None;
    }
    let is_certain = complaint.is_some() && !has_own_trial(status);
    let what = match complaint.cloned().or_else(|| status.problem(name)) {
        Some(why) => format!("{name} is unhealthy: {}", without_output(&why).trim_end_matches('.')),
        None => format!("{name} is not ready"),
    };
    Some(Harm::of_service(name, what, is_certain))
}

/// Names the packages, and the command that brings the old ones back. A long one is left as a script in `folder`.
pub(super) async fn describe_way_back(changes: &[PackageUpdate], folder: &Path) -> String {
    if changes.is_empty() {
        return "no package was changed".to_owned();
    }
    let mut sentences = vec![format!("the upgrade has {}", truncated_list(changes, PACKAGES_SHOWN))];
    let old = apt::find_old(changes).await;
    if !old.found.is_empty() {
        let mut command = format!("apt-get install --allow-downgrades {}", old.found.join(" "));
        let script = folder.join("downgrade.sh");
        if old.found.len() > PACKAGES_SHOWN && std::fs::write(&script, format!("{command}\n")).is_ok() {
            command = format!("sh {}", shell_word(&script.display().to_string()));
        }
        sentences.push(format!("to try a downgrade, run `{command}` there"));
    }
    if !old.missing.is_empty() {
        sentences.push(format!("no repository has the old {}", truncated_list(&old.missing, PACKAGES_SHOWN)));
    }
    sentences.join("; ")
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;

    use super::*;

    #[test]
    fn only_a_service_that_has_left_or_was_stopped_need_not_be_healthy_again() {
        let name = ComponentName::new("web").unwrap();
        let certainty = |status: ComponentStatus| {
            harm_to(&name, &status, &MachineView::default()).map(|harm| harm.is_certain)
        };
        let version = Some((Digest([0; 32]), "1".to_owned()));
        let down = || ComponentStatus {
            is_open: true,
            has_process: true,
            version: version.clone(),
            ..Default::default()
        };

        assert_eq!(certainty(ComponentStatus::default()), Some(false));
        assert_eq!(certainty(down()), Some(false));
        assert_eq!(certainty(ComponentStatus { failing: Some("500".to_owned()), ..down() }), Some(true));
        assert!(!is_excused(&ComponentStatus::default()) && !is_excused(&down()));
        assert!(is_excused(&ComponentStatus { version: None, ..down() }));
        assert!(is_excused(&ComponentStatus { stopped: Some(StoppedBy::Operator), ..down() }));
    }
}
