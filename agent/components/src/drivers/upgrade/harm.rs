//! Compares the machine with how it was before an upgrade, and words what an operator can do if it is worse.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use groundswell_api::output::without_output;
use groundswell_api::upgrades::PackageUpdate;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::upgrade::{UpgradeError, apt, restarts};
use groundswell_units::formatting::{shell_word, truncated_list};

use crate::drivers::services::healthy_services;
use crate::record::{Baseline, StoppedBy, UpgradeRecord};
use crate::status::{ComponentStatus, Statuses};
use crate::upgrades::MachineView;

pub(super) const PACKAGES_SHOWN: usize = 6;
/// A service may fail for so long after a start of the machine, as while it waits for another.
pub(super) const SETTLING_TIME: Duration = Duration::from_secs(90);

/// Something that was well before, and is not now.
pub(super) struct Harm {
    pub(super) what: String,
    /// Otherwise a service may only be slow to start, or have missed one probe.
    pub(super) is_certain: bool,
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
    baseline.services.extend(healthy);
    baseline.units.extend(restarts::running_units().await?);
    Ok(baseline)
}

pub(super) async fn find(baseline: &Baseline, statuses: &Statuses, view: &MachineView) -> Option<Harm> {
    let mut found = Vec::new();
    match restarts::failing_units().await {
        Ok(units) => {
            let unit = units.into_iter().find(|unit| baseline.units.contains(unit));
            found.extend(unit.map(|unit| Harm { what: format!("{unit} has failed"), is_certain: true }));
        }
        Err(error) => found.push(Harm { what: error.to_string(), is_certain: false }),
    }
    if !view.is_linked {
        found.push(Harm { what: "the agent does not reach the fleet".to_owned(), is_certain: false });
    }
    for name in &baseline.services {
        found.extend(statuses.get(name).and_then(|status| harm_to(name, &status.borrow(), view)));
    }
    found.into_iter().max_by_key(|harm| harm.is_certain)
}

fn harm_to(name: &ComponentName, status: &ComponentStatus, view: &MachineView) -> Option<Harm> {
    let has_left = status.is_open && (status.version.is_none() || status.is_removed);
    if has_left || status.stopped == Some(StoppedBy::Operator) {
        return None;
    }
    let complaint = status.failing.as_ref().or(view.unhealthy.get(name));
    if complaint.is_none() && status.is_up() && status.is_healthy {
        return None;
    }
    // A release of its own has a trial of its own.
    let is_certain = complaint.is_some() && !status.is_switching && !status.is_on_trial();
    let what = match complaint.cloned().or_else(|| status.problem(name)) {
        Some(why) => format!("{name} is unhealthy: {}", without_output(&why).trim_end_matches('.')),
        None => format!("{name} is not ready"),
    };
    Some(Harm { what, is_certain })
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
        assert_eq!(certainty(ComponentStatus { version: None, ..down() }), None);
        assert_eq!(certainty(ComponentStatus { stopped: Some(StoppedBy::Operator), ..down() }), None);
    }
}
