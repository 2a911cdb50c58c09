//! Asks systemd about the system's own services.

use std::collections::BTreeMap;

use rustix::process::Pid;

use super::{UpgradeError, run};
use crate::service::tool::QUICK;

const PROPERTIES: &str = "--property=Id,ActiveState,SubState,UnitFileState,TriggeredBy,RefuseManualStart,\
                          RefuseManualStop,MainPID,KillMode";
/// The agent restarts its own units, and its package restarts it.
pub(super) const OWN: [&str; 2] = ["swell-", "groundswell"];
/// These may hold somebody's work.
pub(super) const LEFT_ALONE: [&str; 8] =
    ["getty@", "serial-getty@", "console-getty", "container-getty@", "ssh@", "sshd@", "run-", "rc-local"];

pub(super) fn is_among(unit: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| unit.starts_with(beginning))
}

#[derive(Debug)]
pub struct Unit {
    pub name: String,
    pub(super) is_active: bool,
    pub has_failed: bool,
    /// It is enabled, but is not running, and no socket or timer would start it.
    pub is_left_stopped: bool,
    pub(super) is_job_of_timer: bool,
    pub(super) refuses_restart: bool,
    pub(super) main_pid: Option<Pid>,
    /// systemd ends no other process than the main one.
    pub(super) spares_children: bool,
}

impl Unit {
    /// Reads one paragraph of `systemctl show`.
    pub(super) fn parse(paragraph: &str) -> Self {
        let fields = BTreeMap::from_iter(paragraph.lines().filter_map(|line| line.split_once('=')));
        let field = |key| fields.get(key).copied().unwrap_or_default();
        let is_always_wanted = field("UnitFileState") == "enabled" && field("TriggeredBy").is_empty();
        Self {
            name: field("Id").to_owned(),
            is_active: field("ActiveState") == "active",
            has_failed: field("ActiveState") == "failed" || field("SubState") == "auto-restart",
            is_left_stopped: is_always_wanted && field("ActiveState") == "inactive",
            is_job_of_timer: field("TriggeredBy").split(' ').any(|trigger| trigger.ends_with(".timer")),
            refuses_restart: field("RefuseManualStart") == "yes" || field("RefuseManualStop") == "yes",
            main_pid: field("MainPID").parse().ok().and_then(Pid::from_raw),
            spares_children: matches!(field("KillMode"), "process" | "none"),
        }
    }
}

pub async fn describe(names: &[String]) -> Result<Vec<Unit>, UpgradeError> {
    // Without a name, systemctl would describe the manager.
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let output = run(&["systemctl", "show", PROPERTIES, "--"], names, QUICK).await?;
    Ok(output.split("\n\n").map(Unit::parse).collect())
}

/// A unit that runs once and ends is not among them.
pub async fn running() -> Result<Vec<String>, UpgradeError> {
    let words =
        ["systemctl", "list-units", "--type=service", "--plain", "--no-legend", "--full", "--state=running"];
    let table = run(&words, &[], QUICK).await?;
    let units = table.lines().filter_map(|line| line.split_whitespace().next());
    Ok(units
        .filter(|unit| !is_among(unit, &OWN) && !is_among(unit, &LEFT_ALONE))
        .map(str::to_owned)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_unit_is_missed_only_if_it_is_enabled_and_nothing_would_start_it() {
        let is_missed = |more| Unit::parse(&format!("ActiveState=inactive\n{more}")).is_left_stopped;
        assert!(is_missed("UnitFileState=enabled\nTriggeredBy="));
        assert!(!is_missed("UnitFileState=enabled\nTriggeredBy=ssh.socket"));
        assert!(!is_missed("UnitFileState=static\nTriggeredBy="));
        assert!(!is_missed("UnitFileState=\nTriggeredBy="));
    }

    #[test]
    fn jobs_and_units_that_refuse_a_restart_are_told_apart() {
        let job = Unit::parse("Id=a.service\nTriggeredBy=a.path a.timer\nRefuseManualStart=no");
        assert!(job.is_job_of_timer && !job.refuses_restart);
        let responder = Unit::parse("Id=b.service\nTriggeredBy=b.socket\nRefuseManualStart=yes");
        assert!(!responder.is_job_of_timer && responder.refuses_restart);
    }
}
