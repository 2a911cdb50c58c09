//! Restarts the system's services that still run replaced code, and finds whether only a reboot renews them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::outdated::{self, Process, changed_since_boot};
use super::room::{boot_files, dpkg_records};
use super::units::{self, LEFT_ALONE, Unit, is_among};
use super::{UpgradeError, run};
use crate::service::tool::{QUICK, SLOW};

/// The distribution's packages create this file to ask for a reboot.
pub const REBOOT_FLAG: &str = "/run/reboot-required";
const MICROCODE: [&str; 2] = ["intel-microcode", "amd64-microcode"];
/// A restart of a unit whose name begins like this breaks other services, sessions or the network.
const RENEWED_BY_REBOOT: [&str; 11] = [
    "dbus",
    "systemd-logind",
    "networking",
    "ifup@",
    "NetworkManager",
    "wpa_supplicant",
    "libvirt",
    "lxc",
    "gdm",
    "lightdm",
    "sddm",
];
/// What a unit whose name begins like this leaves running at a restart is somebody's session, job or container.
const HOSTS: [&str; 12] = [
    "ssh",
    "dropbear",
    "xrdp",
    "cron",
    "atd",
    "containerd",
    "docker",
    "podman",
    "crio",
    "k3s",
    "rke2",
    "nomad",
];
/// A worker gets so long to follow the main process of its service.
const WORKERS_END_TIME: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Says why a machine that is not being upgraded needs a reboot. Nothing else would restart its outdated services,
/// which a failed upgrade or one by hand leaves behind.
pub async fn reboot_due() -> Result<Option<String>, UpgradeError> {
    if let Some(why) = reason_in_files() {
        return Ok(Some(why.to_owned()));
    }
    Ok(Outdated::find().await?.services.first().map(blame))
}

/// Says why restarts would not do.
pub async fn reason_to_reboot() -> Option<String> {
    if let Some(why) = reason_in_files() {
        return Some(why.to_owned());
    }
    let outdated = Outdated::find().await.ok()?;
    let needs_reboot = |unit: &&Unit| unit.refuses_restart || is_among(&unit.name, &RENEWED_BY_REBOOT);
    outdated.services.iter().find(needs_reboot).map(blame)
}

fn blame(unit: &Unit) -> String {
    format!("{} uses replaced files", unit.name)
}

fn reason_in_files() -> Option<&'static str> {
    if has_new_kernel() {
        return Some("a new kernel is installed");
    }
    if has_new_microcode() {
        return Some("new microcode is installed");
    }
    Path::new(REBOOT_FLAG).exists().then_some("a package asks for it")
}

/// Debian's kernels create the flag only if unattended-upgrades is installed.
fn has_new_kernel() -> bool {
    let statistics = fs::read_to_string("/proc/stat").unwrap_or_default();
    let booted = statistics.lines().find_map(|line| line.strip_prefix("btime ")?.parse::<i64>().ok());
    let Some(booted) = booted else { return false };
    // A container runs on the kernel of its host.
    !Path::new("/run/systemd/container").exists()
        && boot_files("vmlinu").iter().any(|kernel| kernel.ctime() > booted)
}

/// The processor loads microcode at boot, and Debian's packages do not create the flag.
fn has_new_microcode() -> bool {
    let mut records = MICROCODE.iter().flat_map(|package| dpkg_records(package, &["list"]));
    records.any(|path| changed_since_boot(&path).is_some())
}

/// What runs replaced code.
struct Outdated {
    /// The services that a restart should renew, and their outdated processes.
    services: Vec<Unit>,
    due: Vec<Process>,
    spared: Vec<Process>,
}

impl Outdated {
    async fn find() -> Result<Self, UpgradeError> {
        let search = tokio::task::spawn_blocking(outdated::processes).await;
        let processes = search.map_err(|error| UpgradeError::Tool(error.to_string()))?;
        let of_services = processes.iter().filter(|process| process.is_of_system_service);
        let names = BTreeSet::from_iter(of_services.map(|process| process.unit.clone()));
        let services = units::describe(&Vec::from_iter(names)).await?;
        Ok(Self::sort(processes, services))
    }

    fn sort(processes: Vec<Process>, mut services: Vec<Unit>) -> Self {
        let (mut due, mut spared) = (Vec::new(), Vec::new());
        for process in processes {
            let service =
                services.iter().find(|unit| process.is_of_system_service && unit.name == process.unit);
            let is_main = service.is_some_and(|unit| unit.main_pid == Some(process.pid));
            // A container has files of its own.
            if process.is_contained && !is_main {
                continue;
            }
            if service.is_some_and(|unit| !is_spared(unit, is_main)) {
                due.push(process);
            } else {
                spared.push(process);
            }
        }
        services.retain(|unit| due.iter().any(|process| process.unit == unit.name));
        Self { services, due, spared }
    }
}

/// Whether a process of this service is somebody's work, which is left to finish. A timer's next job has the new files.
fn is_spared(unit: &Unit, is_main: bool) -> bool {
    let is_guest = !is_main && unit.spares_children && is_among(&unit.name, &HOSTS);
    is_guest || !unit.is_active || unit.is_job_of_timer || is_among(&unit.name, &LEFT_ALONE)
}

/// What has come of the restarts.
pub struct Restarts {
    pub restarted: Vec<String>,
    /// The sessions, jobs and the like that keep replaced code, each with one of its processes.
    pub spared: Vec<String>,
    /// Why only a reboot renews the rest.
    pub reason_to_reboot: Option<String>,
}

/// Restarts the services that run replaced code, and looks whether that has helped.
pub async fn restart_outdated() -> Result<Restarts, UpgradeError> {
    let before = Outdated::find().await?;
    let restarted = Vec::from_iter(before.services.iter().map(|unit| unit.name.clone()));
    if !restarted.is_empty() {
        // Not every package tells systemd that it has changed a unit.
        run(&["systemctl", "daemon-reload"], &[], SLOW).await?;
        run(&["systemctl", "try-restart", "--"], &restarted, SLOW).await?;
    }

    let deadline = Instant::now() + WORKERS_END_TIME;
    loop {
        let after = Outdated::find().await?;
        let survivor = after.due.first();
        if survivor.is_none() || Instant::now() >= deadline {
            let reason_to_reboot =
                survivor.map(|process| format!("{} runs replaced code after its restart", describe(process)));
            return Ok(Restarts { restarted, spared: describe_units(&after.spared), reason_to_reboot });
        }
        sleep(LOOK_EVERY).await;
    }
}

fn describe_units(processes: &[Process]) -> Vec<String> {
    let mut units = BTreeMap::new();
    for process in processes {
        units.entry(&process.unit).or_insert_with(|| describe(process));
    }
    units.into_values().collect()
}

fn describe(process: &Process) -> String {
    format!("{} (process {})", process.unit, process.pid.as_raw_nonzero())
}

/// Fails while a program has asked logind to block shutdowns. Without logind, none can.
pub async fn check_not_inhibited() -> Result<(), UpgradeError> {
    const MANAGER: [&str; 3] =
        ["org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"];
    let words = [&["busctl", "get-property"], &MANAGER[..], &["BlockInhibited"]].concat();
    if run(&words, &[], QUICK).await.is_ok_and(|blocked| blocked.contains("shutdown")) {
        return Err(UpgradeError::Inhibited);
    }
    Ok(())
}

pub async fn reboot() -> Result<(), UpgradeError> {
    run(&["systemctl", "reboot"], &[], QUICK).await.map(drop)
}

#[cfg(test)]
mod tests {
    use rustix::process::Pid;

    use super::*;

    fn process(pid: i32, unit: &str) -> Process {
        let pid = Pid::from_raw(pid).expect("a positive id");
        Process {
            pid,
            unit: unit.to_owned(),
            is_of_system_service: unit.ends_with(".service"),
            is_contained: false,
        }
    }

    fn service(name: &str, more: &str) -> Unit {
        Unit::parse(&format!("Id={name}\nActiveState=active\nMainPID=10\nKillMode=process\n{more}"))
    }

    #[test]
    fn a_worker_is_renewed_but_sessions_and_jobs_are_only_named() {
        let services = vec![
            service("queue.service", ""),
            service("ssh.service", ""),
            service("backup.service", "TriggeredBy=backup.timer"),
        ];
        let processes = vec![
            process(11, "queue.service"),
            process(12, "ssh.service"),
            process(13, "ssh.service"),
            process(14, "backup.service"),
            process(15, "session-1.scope"),
        ];
        let outdated = Outdated::sort(processes, services);
        assert_eq!(
            Vec::from_iter(outdated.services.iter().map(|unit| unit.name.as_str())),
            ["queue.service"]
        );
        assert_eq!(
            describe_units(&outdated.spared),
            ["backup.service (process 14)", "session-1.scope (process 15)", "ssh.service (process 12)"]
        );
    }

    #[test]
    fn a_host_is_restarted_for_its_main_process_and_never_for_a_container() {
        let sort = |process| Outdated::sort(vec![process], vec![service("containerd.service", "")]);
        assert_eq!(sort(process(10, "containerd.service")).services.len(), 1);
        let contained = sort(Process { is_contained: true, ..process(11, "containerd.service") });
        assert!(contained.services.is_empty() && contained.spared.is_empty());
    }
}
