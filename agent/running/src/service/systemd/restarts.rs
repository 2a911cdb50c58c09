//! Growing pauses and a limit for restarts, both of which hold without the agent.
//!
//! `RestartSteps=` needs systemd 254. `StartLimitBurst=` counts per interval instead of in a row, and closes the
//! service's sockets. Where either would be needed, each start waits for a one-shot unit that runs `pause.sh`.

use std::time::Duration;

use super::syntax::UnitText;
use super::units::{Units, private_folder, write_file, write_unit};
use crate::service::ServiceError;
use crate::service::backoff::{PAUSE_MAX, PAUSE_MIN, STABLE_UPTIME};

const STEPS_SINCE_VERSION: u32 = 254;
/// The number of steps from the shortest pause to the longest. Each about doubles it.
const STEPS: u32 = 8;
const SCRIPT: &str = "pause.sh";

/// Adds the settings for restarts to the `[Service]` section of `unit`.
pub(super) async fn configure(
    units: &Units,
    unit: &str,
    text: &mut UnitText,
    limit: Option<u32>,
) -> Result<(), ServiceError> {
    text.set("Restart", "always").time("RestartSec", PAUSE_MIN);
    if limit.is_none() && units.manager().version().await? >= STEPS_SINCE_VERSION {
        text.set("RestartSteps", STEPS).time("RestartMaxDelaySec", PAUSE_MAX);
    } else if let Some(pause) = units.names.companion(unit) {
        write_file(&private_folder(unit).join(SCRIPT), include_str!("pause.sh"))?;
        write_unit(&pause, &pause_unit(unit, limit))?;
        text.section("Unit").set("Wants", &pause).set("After", &pause);
    }
    Ok(())
}

/// Returns the one-shot unit that runs `pause.sh` before each start of `unit`.
fn pause_unit(unit: &str, limit: Option<u32>) -> UnitText {
    let [first, longest] = [PAUSE_MIN, PAUSE_MAX].map(|pause: Duration| pause.as_millis().to_string());
    let stable = STABLE_UPTIME.as_secs().to_string();
    let limit = limit.map(|limit| limit.to_string()).unwrap_or_default();
    let mut text = UnitText::new(&format!("Pause before {unit}"));
    text.section("Service")
        .set("Type", "oneshot")
        .set("SuccessExitStatus", "SIGTERM")
        .set("LogLevelMax", "notice");
    text.set("WorkingDirectory", private_folder(unit).display()).time("TimeoutStartSec", 2 * PAUSE_MAX);
    text.command("ExecStart", &["/bin/sh", SCRIPT, unit, &stable, &first, &longest, &limit]);
    text
}

/// Returns whether `pause.sh` has noted that the unit reached its limit of restarts.
pub(super) fn gave_up(unit: &str) -> bool {
    private_folder(unit).join("gave-up").exists()
}

/// Forgets the exits so far, since the last one has only ended a batch.
pub(super) async fn forget_exits(units: &Units, unit: &str) {
    // The file is there only if `pause.sh` is used.
    let _ = std::fs::remove_file(private_folder(unit).join("pause.state"));
    reset_backoff(units, unit).await;
}

/// Returns to the shortest pause after a stable run. `RestartSteps=` never does that by itself.
pub(super) async fn reset_backoff(units: &Units, unit: &str) {
    if !private_folder(unit).join(SCRIPT).exists() {
        units.manager().reset(unit).await;
    }
}
