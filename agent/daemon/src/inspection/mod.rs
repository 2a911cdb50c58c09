//! Tries what a deployment will need of this machine, for `swell join` and `swell doctor`.
//!
//! | module | job |
//! |---|---|
//! | `needs` | which ports must be reached, and by whom |
//! | `firewall` | which of those the machine's firewall shuts, and the commands that open them |
//! | `rules` | what a firewall's rules do with a packet |
//! | `ufw`, `firewalld` | read those rules, and word the commands |
//!
//! The firewall is the administrator's: it is only read.

mod firewall;
mod firewalld;
mod needs;
mod rules;
mod ufw;

use groundswell_api::inspection::MachineFault;
use groundswell_api::reports::MachineReport;
use groundswell_config::Config;
use groundswell_running::service::image::Engine;
use groundswell_running::service::{execution, systemd};
use tokio::sync::Mutex;

/// Returns what is in the way. A machine that is only joining has no `report`.
pub async fn inspect(config: &Config, report: Option<&MachineReport>, is_device: bool) -> Vec<MachineFault> {
    // Any member may ask, and each look starts programs.
    static ALONE: Mutex<()> = Mutex::const_new(());
    let _alone = ALONE.lock().await;

    let mut faults = Vec::new();
    match execution::check_mount(&config.data) {
        Ok(()) => faults.extend(execution::try_unit(&config.data).await.err()),
        Err(fault) => faults.push(fault),
    }
    if systemd::is_available().is_ok() {
        faults.extend(systemd::needrestart::add_exceptions().err());
    }
    if config.allows_containers() {
        faults.extend(Engine::of("", &config.data).diagnose().await.err());
        faults.extend(Engine::open_choice(&config.data));
    }
    if config.allows_upgrades() {
        faults.extend(crate::upgrades::inspect().await);
    }
    faults.extend(firewall::check(config, report, is_device).await);
    faults
}
