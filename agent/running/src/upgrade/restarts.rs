//! Finds the system's services that still use replaced files, and whether only a reboot renews them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_storage::listing::paths_in;

use super::room::boot_files;
use super::{UpgradeError, run};
use crate::service::tool::{QUICK, SLOW};

/// The distribution's packages create this file to ask for a reboot.
pub const REBOOT_FLAG: &str = "/run/reboot-required";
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
/// The agent restarts its own units, and its package restarts it. The others may hold somebody's work.
const LEFT_ALONE: [&str; 8] = [
    "swell-",
    "groundswell",
    "getty@",
    "serial-getty@",
    "console-getty",
    "container-getty@",
    "run-",
    "rc-local",
];

fn is_among(unit: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| unit.starts_with(beginning))
}

/// Says why the machine needs a reboot.
pub async fn reason_to_reboot() -> Option<String> {
    if has_new_kernel() {
        return Some("a new kernel is installed".to_owned());
    }
    if Path::new(REBOOT_FLAG).exists() {
        return Some("a package asks for it".to_owned());
    }
    let unit = outdated_units().await.into_iter().find(|unit| is_among(unit, &RENEWED_BY_REBOOT))?;
    Some(format!("{unit} uses replaced files"))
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

async fn outdated_units() -> BTreeSet<String> {
    let search = || {
        let mut units = BTreeSet::new();
        for process in paths_in(Path::new("/proc")) {
            let groups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
            let Some(unit) = unit_in(&groups).filter(|unit| !is_among(unit, &LEFT_ALONE)) else { continue };
            let maps = fs::read(process.join("maps")).unwrap_or_default();
            if String::from_utf8_lossy(&maps).lines().any(is_replaced_code) {
                units.insert(unit.to_owned());
            }
        }
        units
    };
    tokio::task::spawn_blocking(search).await.unwrap_or_default()
}

/// Finds a process's system service in its control groups.
fn unit_in(groups: &str) -> Option<&str> {
    let (_, path) = groups.lines().find_map(|line| line.split_once(":/system.slice/"))?;
    path.split('/').find(|name| !name.ends_with(".slice")).filter(|name| name.ends_with(".service"))
}

fn is_replaced_code(mapping: &str) -> bool {
    let words = Vec::from_iter(mapping.split_whitespace());
    let [_, permissions, _, _, _, path, .., "(deleted)"] = words[..] else { return false };
    permissions.contains('x') && is_among(path, &["/usr/", "/lib", "/bin/", "/sbin/", "/opt/"])
}

async fn units_in_state(state: &str) -> Result<Vec<String>, UpgradeError> {
    let words =
        ["systemctl", "list-units", "--type=service", "--plain", "--no-legend", "--full", "--state", state];
    let table = run(&words, &[], QUICK).await?;
    let units = table.lines().filter_map(|line| line.split_whitespace().next());
    Ok(units.filter(|unit| !is_among(unit, &LEFT_ALONE)).map(str::to_owned).collect())
}

/// A unit that runs once and ends is not among them.
pub async fn running_units() -> Result<Vec<String>, UpgradeError> {
    units_in_state("running").await
}

pub async fn failing_units() -> Result<Vec<String>, UpgradeError> {
    units_in_state("failed,auto-restart").await
}

/// Restarts the services that use replaced files, and returns their names.
pub async fn restart_outdated() -> Result<Vec<String>, UpgradeError> {
    let outdated = outdated_units().await;
    let mut units = running_units().await?;
    units.retain(|unit| outdated.contains(unit));
    if !units.is_empty() {
        run(&["systemctl", "try-restart", "--"], &units, SLOW).await?;
    }
    Ok(units)
}

pub async fn reboot() -> Result<(), UpgradeError> {
    run(&["systemctl", "reboot"], &[], QUICK).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replaced_code_of_a_system_service_counts() {
        assert_eq!(
            unit_in("1:cpu:/\n0::/system.slice/system-db.slice/db@1.service/main"),
            Some("db@1.service")
        );
        assert_eq!(unit_in("0::/system.slice/docker-1f.scope/system.slice/ssh.service"), None);
        assert_eq!(unit_in("0::/user.slice/user-0.slice/user@0.service"), None);

        assert!(is_replaced_code("7f-8f r-xp 0 fe:00 12    /usr/lib/libssl.so.3 (deleted)"));
        assert!(!is_replaced_code("7f-8f r-xp 0 fe:00 12    /usr/lib/libssl.so.3"));
        assert!(!is_replaced_code("7f-8f r--p 0 fe:00 12    /usr/lib/locale/locale-archive (deleted)"));
        assert!(!is_replaced_code("7f-8f r-xs 0 00:01 12    /memfd:jit (deleted)"));
    }
}
