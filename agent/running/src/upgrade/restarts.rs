//! Finds the system's services that still use replaced files, and whether only a reboot renews them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_storage::listing::paths_in;
use rustix::process::Pid;

use super::room::{boot_files, dpkg_records};
use super::units::{self, LEFT_ALONE, Unit, is_among};
use super::{UpgradeError, run};
use crate::service::proc;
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

/// Says why the machine needs a reboot.
pub async fn reason_to_reboot() -> Option<String> {
    if has_new_kernel() {
        return Some("a new kernel is installed".to_owned());
    }
    if has_new_microcode() {
        return Some("new microcode is installed".to_owned());
    }
    if Path::new(REBOOT_FLAG).exists() {
        return Some("a package asks for it".to_owned());
    }
    let needs_reboot = |unit: &Unit| unit.refuses_restart || is_among(&unit.name, &RENEWED_BY_REBOOT);
    let unit = outdated_services().await.ok()?.into_iter().find(needs_reboot)?;
    Some(format!("{} uses replaced files", unit.name))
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
    let Some(uptime) = proc::age(Pid::INIT) else { return false };
    let records = MICROCODE.iter().flat_map(|package| dpkg_records(package, &["list"]));
    let mut ages = records.filter_map(|path| fs::metadata(path).ok()?.modified().ok()?.elapsed().ok());
    ages.any(|age| age < uptime)
}

/// A timer's job is left to finish. Its next run has the new files.
async fn outdated_services() -> Result<Vec<Unit>, UpgradeError> {
    let mut found = units::describe(&Vec::from_iter(outdated_units().await)).await?;
    found.retain(|unit| unit.is_active && !unit.is_job_of_timer);
    Ok(found)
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

/// Restarts the services that use replaced files, and returns their names.
pub async fn restart_outdated() -> Result<Vec<String>, UpgradeError> {
    let names = Vec::from_iter(outdated_services().await?.into_iter().map(|unit| unit.name));
    if !names.is_empty() {
        // Not every package tells systemd that it has changed a unit.
        run(&["systemctl", "daemon-reload"], &[], SLOW).await?;
        run(&["systemctl", "try-restart", "--"], &names, SLOW).await?;
    }
    Ok(names)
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
