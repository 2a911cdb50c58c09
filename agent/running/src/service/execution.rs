//! Finds out whether programs can be executed from the data folder, so that no release is blamed if they cannot.

use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use groundswell_api::inspection::MachineFault;
use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempPath;

use super::runner::{Program, Runner as _};
use super::systemd::{self, SystemdRunner};
use super::{OWN_BINARY, selinux};

/// Stands for a component in the unit's name. No component's name has a colon.
const TRIAL: &str = "check:machine";
const TRIAL_TIMEOUT: Duration = Duration::from_secs(15);

pub fn check_mount(data: &Path) -> Result<(), MachineFault> {
    if !statvfs(data).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::NOEXEC)) {
        return Ok(());
    }
    let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
    Err(MachineFault::blocking(
        "the data directory is mounted noexec",
        format!(
            "run `mount --bind {data:?} {data:?} && mount -o remount,bind,exec {data:?}`, and make that last in \
             /etc/fstab"
        ),
    ))
}

/// Has systemd run an empty script from the data folder, in the same way as a release's program.
pub async fn try_unit(data: &Path) -> Result<(), MachineFault> {
    if systemd::is_available().is_err() || systemd::check_version(false).is_err() {
        return Ok(());
    }
    let script = write_script(data).map_err(|error| {
        let what = format!("cannot write in {}: {error}", data.display());
        MachineFault::blocking(what, "check its permissions and the free space")
    })?;
    selinux::label(&script);
    let program = Program {
        command: vec![script.to_string_lossy().into_owned()],
        slot: "/".into(),
        grace: TRIAL_TIMEOUT,
        ..Program::default()
    };

    let runner = SystemdRunner::new(TRIAL, data, Path::new(OWN_BINARY));
    let Err(failure) = runner.run_once("trial", program, TRIAL_TIMEOUT).await else { return Ok(()) };
    let remedy = if selinux::is_enabled() {
        "allow what SELinux has denied: `journalctl -b -g avc:` shows it".to_owned()
    } else {
        format!("`journalctl -u 'swell-{TRIAL}*'` says why")
    };
    let what = format!("systemd cannot run a program from the data directory ({})", failure.exit);
    Err(MachineFault::blocking(what, remedy))
}

fn write_script(data: &Path) -> io::Result<TempPath> {
    let mut file = tempfile::Builder::new().prefix(".swell-").tempfile_in(std::path::absolute(data)?)?;
    file.write_all(b"#!/bin/sh\n")?;
    file.as_file().set_permissions(PermissionsExt::from_mode(0o700))?;
    Ok(file.into_temp_path())
}
