//! Reads a unit's last lines of output from the journal.

use std::process::Stdio;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use super::names::Names;
use crate::service::output::{TAIL_LINES, tail_lines};

/// How long journald may take to catch up, when the lines explain a failure.
pub(super) const SYNC_AFTER_FAILURE: Duration = Duration::from_millis(300);
pub(super) const SYNC_AFTER_STOP: Duration = Duration::from_millis(50);
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const READ_MAX: u64 = 4 * 1024 * 1024;

/// A line of `journalctl --output=json`.
#[derive(Deserialize)]
struct Entry {
    #[serde(rename = "MESSAGE")]
    message: Text,
    /// Missing if the process was gone before journald looked it up.
    #[serde(rename = "_SYSTEMD_UNIT")]
    unit: Option<String>,
    /// Set on podman's own notes.
    #[serde(rename = "PODMAN_EVENT")]
    event: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Text {
    Printable(String),
    Bytes(Vec<u8>),
}

pub(super) fn now_unix_us() -> u64 {
    unix_us(SystemTime::now())
}

pub(super) fn unix_us(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

/// Returns the unit's last lines since that time, after giving journald up to `sync` to catch up. A slow or missing
/// journal gives fewer lines.
pub(super) async fn last_lines(names: &Names, unit: &str, since_unix_us: u64, sync: Duration) -> Vec<String> {
    let _ = timeout(sync, journalctl().arg("--sync").status()).await;
    let mut command = journalctl();
    command.args([
        "--reverse",
        "--all",
        "--output=json",
        "--output-fields=MESSAGE,_SYSTEMD_UNIT,PODMAN_EVENT",
    ]);
    command.arg(format!("--since=@{}.{:06}", since_unix_us / 1_000_000, since_unix_us % 1_000_000));
    command
        .arg(format!("_SYSTEMD_UNIT={unit}"))
        .arg("+")
        .arg(format!("SYSLOG_IDENTIFIER={}", names.syslog_identifier()));

    let mut lines = Vec::new();
    let _ = timeout(READ_TIMEOUT, read(command, unit, &mut lines)).await;
    lines.reverse();
    tail_lines(&lines.join("\n"))
}

fn journalctl() -> Command {
    let mut command = Command::new("journalctl");
    // Newer versions would report their exit status to the agent's unit.
    command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    command
}

/// Runs `journalctl`, and adds the unit's lines to `lines` one by one, so that a timeout keeps those read so far.
async fn read(mut command: Command, unit: &str, lines: &mut Vec<String>) {
    let Ok(mut child) = command.stdout(Stdio::piped()).spawn() else { return };
    let Some(stdout) = child.stdout.take() else { return };
    let mut entries = BufReader::new(stdout.take(READ_MAX)).lines();
    while lines.len() < TAIL_LINES
        && let Ok(Some(json)) = entries.next_line().await
    {
        let Ok(entry) = serde_json::from_str::<Entry>(&json) else { continue };
        if entry.unit.is_none_or(|name| name == unit) && entry.event.is_none() {
            lines.push(match entry.message {
                Text::Printable(text) => text,
                Text::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            });
        }
    }
}
