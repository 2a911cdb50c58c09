//! Makes one try to hand messages to a receiver.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::process::Stdio;

use groundswell_config::receivers::Channel;
use groundswell_http::post::{Endpoint, SendError, TIMEOUT};
use groundswell_secrets::mask::mask_cut;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use tokio::process::{Child, Command};

use super::formats::{self, Origin};
use super::outbox::Message;

/// How many bytes of a command's standard error are quoted.
const COMPLAINT_MAX: usize = 200;

/// Sends `messages`, of which only channels that people read take more than one. If only some addresses were refused,
/// returns those.
pub(super) async fn deliver(
    channel: &Channel,
    messages: &[Message],
    origin: &Origin,
) -> Result<Option<String>, SendError> {
    let post = async |endpoint: &Endpoint, body: Value| {
        let target = endpoint.read().map_err(|error| error.to_string())?;
        target.post("application/json", body.to_string().into()).await
    };
    match channel {
        Channel::Webhook(endpoint) => post(endpoint, formats::json(&messages[0], origin)).await?,
        Channel::Slack(endpoint) => post(endpoint, formats::slack(messages, origin)).await?,
        Channel::PagerDuty { endpoint, key } => {
            let key = key.read().map_err(|error| error.to_string())?;
            post(endpoint, formats::pagerduty(&messages[0], origin, &key)).await?;
        }
        Channel::Email(mail) => {
            let (subject, text) = formats::digest(messages, origin);
            return super::mail::send(mail, subject, text).await;
        }
        Channel::Command(command) => run(command, &formats::json(&messages[0], origin)).await?,
    }
    Ok(None)
}

/// Runs a receiver's command. The message is its input and its environment, and never part of a command line.
async fn run(command: &[String], message: &Value) -> Result<(), SendError> {
    let program = &command[0];
    let failed = |error: io::Error| format!("{program} cannot be run: {error}");
    let errors = scratch_file().map_err(failed)?;
    let mut child = spawn(command, message, &errors).map_err(failed)?;
    let group = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));

    let Ok(status) = tokio::time::timeout(TIMEOUT, child.wait()).await else {
        if let Some(group) = group {
            // It may have ended just now.
            let _ = kill_process_group(group, Signal::KILL);
        }
        return Err(format!("{program} did not finish within {} s", TIMEOUT.as_secs()).into());
    };
    let status = status.map_err(failed)?;
    if status.success() {
        return Ok(());
    }

    let why = format!("{program} exited with {status}: {}", read_complaint(errors).trim());
    Err(SendError {
        why: why.trim_end_matches([':', ' ']).to_owned(),
        is_rejection: false,
        retry_after: None,
    })
}

fn spawn(words: &[String], message: &Value, errors: &File) -> io::Result<Child> {
    // These are files and not pipes: the program need not read, and what it leaves running need not close them.
    let mut input = scratch_file()?;
    writeln!(input, "{message}")?;
    input.rewind()?;

    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).stdin(input).stdout(Stdio::null()).stderr(errors.try_clone()?);
    for (name, value) in message.as_object().into_iter().flatten() {
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text.replace('\0', " "),
            other => other.to_string(),
        };
        command.env(format!("SWELL_MESSAGE_{}", name.to_uppercase()), text);
    }
    command.env_remove("NOTIFY_SOCKET").process_group(0).kill_on_drop(true).spawn()
}

/// Returns the beginning of a command's standard error, on one line and without secrets.
fn read_complaint(mut errors: File) -> String {
    let mut bytes = Vec::new();
    if errors.rewind().is_ok() {
        let _ = errors.take(COMPLAINT_MAX as u64).read_to_end(&mut bytes);
    }
    let is_cut = bytes.len() == COMPLAINT_MAX;
    mask_cut(&String::from_utf8_lossy(&bytes), is_cut).replace(char::is_control, " ")
}

/// Creates a file in memory, so that a message can be sent about a full disk.
#[cfg(target_os = "linux")]
fn scratch_file() -> io::Result<File> {
    Ok(rustix::fs::memfd_create("message", rustix::fs::MemfdFlags::CLOEXEC)?.into())
}

#[cfg(not(target_os = "linux"))]
fn scratch_file() -> io::Result<File> {
    tempfile::tempfile()
}
