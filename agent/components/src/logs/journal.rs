//! Reads and follows systemd's journal through `journalctl`.

use std::io;
use std::os::unix::fs::FileExt;
use std::process::Stdio;

use futures::{StreamExt, stream};
use groundswell_api::logs::{LogLine, LogRequest};
use serde::Deserialize;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::{LogStream, split};

/// Larger entries are skipped.
const ENTRY_MAX: u64 = 1 << 20;
/// Where journald splits a program's lines.
const SPLIT_AT: usize = 48 << 10;

pub(super) fn read(matches: &[String], request: LogRequest) -> LogStream {
    let mut command = Command::new("journalctl");
    command.args(["--no-pager", "--all", "--output=json"]);
    command.arg("--output-fields=MESSAGE,SYSLOG_IDENTIFIER,_PID,PODMAN_EVENT");
    command.arg(format!("--lines={}", request.lines)).args(request.follow.then_some("--follow"));
    lines_of(command.args(matches))
}

fn lines_of(command: &mut Command) -> LogStream {
    match Reader::start(command) {
        Ok(reader) => stream::try_unfold(reader, Reader::next).boxed(),
        Err(error) => {
            stream::iter([Err(io::Error::other(format!("cannot run journalctl: {error}")))]).boxed()
        }
    }
}

/// Dropping it kills `journalctl`. If the agent is killed, `journalctl` ends on the closed pipe.
struct Reader {
    child: Child,
    output: BufReader<ChildStdout>,
    /// A pipe that is only read at the end could fill up.
    errors: std::fs::File,
}

impl Reader {
    fn start(command: &mut Command) -> io::Result<Self> {
        let errors = rustix::fs::memfd_create("journalctl", rustix::fs::MemfdFlags::CLOEXEC)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let mut child = command.kill_on_drop(true).spawn()?;
        let output = BufReader::new(child.stdout.take().expect("BUG: its output is piped"));
        Ok(Self { child, output, errors: errors.into() })
    }

    async fn next(mut self) -> io::Result<Option<(Vec<LogLine>, Self)>> {
        let mut entry = Vec::new();
        if (&mut self.output).take(ENTRY_MAX).read_until(b'\n', &mut entry).await? > 0 {
            return Ok(Some((parse(&entry).unwrap_or_default(), self)));
        }
        let status = self.child.wait().await?;
        if status.success() {
            return Ok(None);
        }
        let mut why = [0; 1024];
        let length = self.errors.read_at(&mut why, 0)?;
        let why = String::from_utf8_lossy(&why[..length]);
        Err(io::Error::other(format!("journalctl ended ({status}): {}", why.trim())))
    }
}

fn parse(entry: &[u8]) -> Option<Vec<LogLine>> {
    let entry: Value = serde_json::from_slice(entry).ok()?;
    let field = |name: &str| entry[name].as_str().unwrap_or_default();
    // Podman notes each start and each probe in the unit's journal, which would bury the program's output.
    if !field("PODMAN_EVENT").is_empty() {
        return None;
    }
    let message = match &entry["MESSAGE"] {
        Value::String(text) => text.as_bytes().to_vec(),
        // What is not printable comes as a list of bytes.
        other => Vec::deserialize(other).ok()?,
    };
    let source = format!("{:.80}[{}]", field("SYSLOG_IDENTIFIER"), field("_PID"));
    let micros = field("__REALTIME_TIMESTAMP").parse::<u64>().ok();
    Some(split(&message, &source, micros.map(|micros| micros / 1000), message.len() >= SPLIT_AT))
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn entries_may_hold_bytes_and_several_lines() {
        let entry =
            br#"{"MESSAGE":[97,10,255],"SYSLOG_IDENTIFIER":"web","_PID":"7","__REALTIME_TIMESTAMP":"5000"}"#;
        let line = |text: &str| LogLine { source: "web[7]".into(), unix_ms: Some(5), text: text.into() };
        assert_eq!(parse(entry), Some(vec![line("a"), line("\u{fffd}")]));
        assert_eq!(parse(b"-- No entries --"), None);
    }

    #[tokio::test]
    async fn a_failure_is_reported_in_the_words_of_the_program() {
        let mut lines = lines_of(Command::new("sh").args(["-c", "echo no access >&2; exit 1"]));
        let error = lines.next().await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "journalctl ended (exit status: 1): no access");
    }

    #[tokio::test]
    async fn the_program_ends_with_its_reader() {
        let script = r#"echo "{\"MESSAGE\":\"/proc/$$\"}"; exec sleep 60"#;
        let line = lines_of(Command::new("sh").args(["-c", script])).next().await.unwrap().unwrap().remove(0);
        let began = Instant::now();
        while Path::new(&line.text).exists() {
            assert!(began.elapsed() < Duration::from_secs(30), "it still runs");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
