//! Makes one try to hand messages to a receiver.

use std::io::{Read, Seek, Write};
use std::process::Stdio;

use groundswell_config::receivers::Channel;
use groundswell_http::post::{Endpoint, SendError, TIMEOUT};
use groundswell_secrets::mask::mask_cut;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use super::formats::{self, Origin};
use super::outbox::Message;

/// Bytes of a command's standard error that are quoted.
const COMPLAINT_MAX: usize = 200;

/// Only channels that people read take more than one message. Returns what was refused, if only a part was.
pub(super) async fn deliver(
    channel: &Channel,
    messages: &[Message],
    origin: &Origin,
) -> Result<Option<String>, SendError> {
    let post = async |endpoint: &Endpoint, body: Value| {
        endpoint.read()?.post("application/json", body.to_string().into()).await
    };
    match channel {
        Channel::Webhook(endpoint) => post(endpoint, formats::json(&messages[0], origin)).await,
        Channel::Slack(endpoint) => post(endpoint, formats::slack(messages, origin)).await,
        Channel::PagerDuty { endpoint, key } => {
            post(endpoint, formats::pagerduty(&messages[0], origin, &key.read()?)).await
        }
        Channel::Email(mail) => return super::mail::send(mail, formats::digest(messages, origin)).await,
        Channel::Command(command) => run(command, &formats::json(&messages[0], origin)).await,
    }
    .map(|()| None)
}

/// The message is its input and its environment, and never part of a command line.
async fn run(command: &[String], message: &Value) -> Result<(), SendError> {
    let program = &command[0];
    let failed = |error: std::io::Error| format!("{program} cannot be run: {error}");
    // Not pipes: the program need not read, and what it leaves running need not close them.
    let mut input = scratch_file().map_err(failed)?;
    let mut errors = scratch_file().map_err(failed)?;
    writeln!(input, "{message}").and_then(|()| input.rewind()).map_err(failed)?;
    let mut start = tokio::process::Command::new(program);
    start.args(&command[1..]).stdin(input).stdout(Stdio::null()).stderr(errors.try_clone().map_err(failed)?);
    for (name, value) in message.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        let text = value.as_str().map_or_else(|| value.to_string(), |text| text.replace('\0', " "));
        start.env(format!("SWELL_MESSAGE_{}", name.to_uppercase()), text);
    }
    let mut child =
        start.env_remove("NOTIFY_SOCKET").process_group(0).kill_on_drop(true).spawn().map_err(failed)?;
    let group = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    let Ok(status) = tokio::time::timeout(TIMEOUT, child.wait()).await else {
        // It may have ended just now.
        let _ = group.map(|group| kill_process_group(group, Signal::KILL));
        return Err(format!("{program} did not end within {} s", TIMEOUT.as_secs()).into());
    };
    let status = status.map_err(failed)?;
    if status.success() {
        return Ok(());
    }
    let mut said = Vec::new();
    let _ = errors.rewind().and_then(|()| errors.take(COMPLAINT_MAX as u64).read_to_end(&mut said));
    let said =
        mask_cut(&String::from_utf8_lossy(&said), said.len() == COMPLAINT_MAX).replace(char::is_control, " ");
    let why = format!("{program} ended with {status}: {}", said.trim());
    Err(SendError {
        why: why.trim_end_matches([':', ' ']).to_owned(),
        is_rejection: false,
        retry_after: None,
    })
}

/// In memory, so that a full disk can be told of.
#[cfg(target_os = "linux")]
fn scratch_file() -> std::io::Result<std::fs::File> {
    Ok(rustix::fs::memfd_create("message", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn scratch_file() -> std::io::Result<std::fs::File> {
    tempfile::tempfile()
}
