//! Runs apt in a unit of its own, since an upgrade may restart the agent, and dpkg must not end with that.

use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_api::upgrades::PackageUpdate;
use groundswell_protocol::bounds::UPGRADE_INSTALL_MAX;
use groundswell_storage::access::create_private;

use super::{UpgradeError, apt, apt_output, run};
use crate::service::tool::QUICK;

const UNIT: &str = "groundswell-upgrade.service";
const REPAIR_S: u64 = 300;
const INSTALL_S: u64 = UPGRADE_INSTALL_MAX.0 / 1000 - 2 * REPAIR_S;
/// The exit code of `timeout`.
const TIMED_OUT: u8 = 124;

/// The directory with apt's output and result.
pub struct Installer(PathBuf);

pub enum Progress {
    /// It has not begun, or was interrupted.
    Due,
    Running,
    Installed {
        kept_files: Vec<String>,
    },
    Failed(String),
}

impl Installer {
    pub fn within(folder: &Path) -> Self {
        Self(folder.join("apt"))
    }

    pub fn log(&self) -> PathBuf {
        self.0.join("apt.log")
    }

    /// Forgets the last upgrade's result for good, so that it cannot pass for the next one's.
    pub fn reset(&self) -> io::Result<()> {
        create_private(&self.0)?;
        fs::File::create(self.0.join("result"))?.sync_all()
    }

    pub async fn start(&self, changes: &[PackageUpdate]) -> Result<(), UpgradeError> {
        fs::write(self.0.join("install.sh"), include_str!("install.sh"))
            .map_err(|error| UpgradeError::Tool(format!("cannot write to {}: {error}", self.0.display())))?;
        let mut words = vec![
            format!("--setenv=OLD_KERNELS={}", apt::kernels_to_remove(changes).await.join(" ")),
            format!("--property=WorkingDirectory={}", self.0.display()),
            format!("--setenv=INSTALL_SECONDS={INSTALL_S}"),
            format!("--setenv=REPAIR_SECONDS={REPAIR_S}"),
        ];
        words.extend(["/bin/sh", "install.sh"].into_iter().chain(apt::INSTALL).map(str::to_owned));
        words.extend(apt::operands(changes));
        let command = ["systemd-run", "--collect", "--unit", UNIT, "--description=Upgrade of the packages"];
        run(&command, &words, QUICK).await.map(drop)
    }

    pub async fn progress(&self) -> Progress {
        // systemd gives no answer while it is being upgraded itself.
        let state = run(&["systemctl", "show", "--value", "--property=ActiveState", UNIT], &[], QUICK).await;
        let result = fs::read_to_string(self.0.join("result")).unwrap_or_default();
        let Ok(code) = result.trim().parse() else {
            let has_ended = state.is_ok_and(|state| matches!(state.trim(), "inactive" | "failed"));
            return if has_ended { Progress::Due } else { Progress::Running };
        };
        let log = fs::read(self.log()).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        match code {
            0 => Progress::Installed { kept_files: apt_output::kept_files(&log) },
            TIMED_OUT => Progress::Failed(format!("it did not finish within {} min", INSTALL_S / 60)),
            _ => {
                Progress::Failed(apt_output::first_error(&log).unwrap_or_else(|| format!("exit code {code}")))
            }
        }
    }
}
