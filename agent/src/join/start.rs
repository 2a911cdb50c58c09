//! Starts the agent of a machine that joins, and waits for news from it.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use groundswell_api::messages::AgentStatus;
use groundswell_operations::daemon::Daemon;
use groundswell_release::problem::Problem;

use super::config::SYSTEM_PATH;

pub(crate) const UNIT: &str = "groundswell.service";
/// How long to wait for a member to hear the request. The first machine of a fleet finds nobody.
const FIND_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the agent may stay silent.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Enables the systemd unit if `config` is the one that it uses, and returns whether it did. This also works in an
/// image that is being built.
pub(super) fn enable_unit(config: &Path) -> bool {
    config == SYSTEM_PATH && systemctl(&["enable"]).is_ok()
}

pub(crate) fn is_systemd_running() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(super) fn start_unit() -> Result<(), Problem> {
    systemctl(&["start"])
}

/// Ends the agent with SIGHUP, and systemd starts the next. Unlike a restart, this leaves services running.
pub(super) fn hang_up_unit() -> Result<(), Problem> {
    systemctl(&["kill", "--kill-who=main", "--signal=HUP"])
}

fn systemctl(arguments: &[&str]) -> Result<(), Problem> {
    let why = match Command::new("systemctl").args(arguments).arg(UNIT).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Problem::local("cannot start the agent", why, "see `journalctl -u groundswell`, and join again"))
}

/// Whether the machine is a member, or a guest that has a link to the fleet.
pub(super) fn takes_part(status: &AgentStatus) -> bool {
    status.membership.join.as_ref().is_none_or(|join| join.guest && !status.swarm.routes.is_empty())
}

/// Returns once the request is refused or granted, or unless `until_admitted`, once there is anything to tell.
/// `replaced` is the process of an agent that is ending.
pub(super) fn wait(
    daemon: &Daemon,
    replaced: Option<u32>,
    until_admitted: bool,
) -> Result<AgentStatus, Problem> {
    let mut answered_at = Instant::now();
    let mut up_since = None;
    loop {
        match daemon.status() {
            Ok(status) if Some(status.pid) != replaced => {
                answered_at = Instant::now();
                let join = status.membership.join.clone().unwrap_or_default();
                let awaits_admission = join.heard_by.is_some() && !join.guest;
                let has_news =
                    awaits_admission || up_since.get_or_insert(answered_at).elapsed() >= FIND_TIMEOUT;
                let is_decided = takes_part(&status) || join.refused.is_some();
                if is_decided || (has_news && !until_admitted) {
                    return Ok(status);
                }
            }
            other if answered_at.elapsed() >= START_TIMEOUT => return other,
            _ => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
