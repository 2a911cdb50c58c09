//! Reads and follows systemd's journal through `journalctl`.

use std::io;
use std::os::unix::fs::FileExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use groundswell_api::logs::LogLine;
use serde::Deserialize;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::{LogStream, Query, masked_lines};

/// Larger entries are skipped.
const ENTRY_MAX: u64 = 1 << 20;
/// Where journald splits a program's lines.
const SPLIT_AT: usize = 48 << 10;

/// A search that has not found enough by then says so.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(20);

/// Streams the lines of the entries that `matches` select. The first batch has the past lines.
pub(super) fn read(matches: Vec<String>, query: Query) -> LogStream {
    stream::once(search_and_follow(matches, query)).try_flatten().boxed()
}

async fn search_and_follow(matches: Vec<String>, query: Query) -> io::Result<LogStream> {
    let (past, newest) = search(journalctl(&matches).arg("--reverse"), &query).await?;
    let past = stream::iter([Ok(past)]);
    if !query.follow {
        return Ok(past.boxed());
    }

    let mut command = journalctl(&matches);
    command.args(["--follow", "--no-tail"]);
    if let Some(cursor) = newest {
        command.arg(format!("--after-cursor={cursor}"));
    }
    let later = lines_of(&mut command).map_ok(move |mut lines| {
        lines.retain(|line| query.matches(line));
        lines
    });
    Ok(past.chain(later).boxed())
}

fn journalctl(matches: &[String]) -> Command {
    let mut command = Command::new("journalctl");
    command.args(["--no-pager", "--all", "--output=json"]);
    command.arg("--output-fields=MESSAGE,SYSLOG_IDENTIFIER,_PID,PODMAN_EVENT").args(matches);
    command
}

/// Reads from the newest entry back, since `journalctl --grep` would see secrets. Also returns that entry's cursor.
async fn search(command: &mut Command, query: &Query) -> io::Result<(Vec<LogLine>, Option<String>)> {
    let mut reader = Reader::start(command)?;
    let began = Instant::now();
    let mut found = Vec::new();
    let mut newest = None;
    while let Some(entry) = reader.next_entry().await? {
        if newest.is_none() {
            newest = cursor_of(&entry);
        }
        let lines = parse(&entry).unwrap_or_default();
        let time = lines.first().and_then(|line| line.unix_ms);
        if time.is_some_and(|time| time < query.since_unix_ms) {
            break;
        }

        found.extend(lines.into_iter().rev().filter(|line| query.matches(line)));
        if found.len() >= query.lines && newest.is_some() {
            break;
        }
        if began.elapsed() > SEARCH_TIME_MAX {
            let text =
                "the search took too long, and ended here: earlier lines were not looked at".to_owned();
            found.push(LogLine { source: "swell".to_owned(), unix_ms: time, text });
            break;
        }
    }

    found.truncate(query.lines);
    found.reverse();
    Ok((found, newest))
}

/// Starts `command`, and streams a batch of lines for each entry that it prints.
fn lines_of(command: &mut Command) -> LogStream {
    let reader = match Reader::start(command) {
        Ok(reader) => reader,
        Err(error) => return stream::iter([Err(error)]).boxed(),
    };
    let batches = stream::try_unfold(reader, |mut reader| async move {
        let Some(entry) = reader.next_entry().await? else { return Ok(None) };
        let lines = parse(&entry).unwrap_or_default();
        Ok(Some((lines, reader)))
    });
    batches.boxed()
}

/// A running `journalctl`, which is killed when this is dropped. If the agent is killed, it ends on the closed pipe.
struct Reader {
    child: Child,
    output: BufReader<ChildStdout>,
    /// Its standard error is a file in memory, since a pipe that is only read at the end could fill up.
    errors: std::fs::File,
}

impl Reader {
    fn start(command: &mut Command) -> io::Result<Self> {
        let errors = rustix::fs::memfd_create("journalctl", rustix::fs::MemfdFlags::CLOEXEC)?;
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(errors.try_clone()?);
        let started = command.kill_on_drop(true).spawn();
        let mut child =
            started.map_err(|error| io::Error::other(format!("cannot run journalctl: {error}")))?;
        let output = BufReader::new(child.stdout.take().expect("BUG: its output is piped"));
        Ok(Self { child, output, errors: errors.into() })
    }

    async fn next_entry(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut entry = Vec::new();
        if (&mut self.output).take(ENTRY_MAX).read_until(b'\n', &mut entry).await? > 0 {
            return Ok(Some(entry));
        }

        let status = self.child.wait().await?;
        if status.success() {
            return Ok(None);
        }

        let mut why = [0; 1024];
        let length = self.errors.read_at(&mut why, 0)?;
        let why = String::from_utf8_lossy(&why[..length]);
        Err(io::Error::other(format!("journalctl exited ({status}): {}", why.trim())))
    }
}

fn cursor_of(entry: &[u8]) -> Option<String> {
    let entry: Value = serde_json::from_slice(entry).ok()?;
    entry["__CURSOR"].as_str().map(str::to_owned)
}

/// Returns the lines of an entry in JSON, or `None` if it is unreadable or not to be shown.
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
    let unix_ms = micros.map(|micros| micros / 1000);
    let is_cut = message.len() >= SPLIT_AT;
    Some(masked_lines(&message, &source, unix_ms, is_cut))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[tokio::test]
    async fn a_search_counts_only_lines_that_match_and_ends_at_its_time() {
        let script = r#"for n in 9 8 7 6 5 4; do
            echo "{\"MESSAGE\":\"Line $n\",\"__CURSOR\":\"c$n\",\"__REALTIME_TIMESTAMP\":\"${n}000\"}"; done"#;
        let found = async |lines, since_unix_ms| {
            let pattern = groundswell_api::logs::pattern("line [468]").ok();
            let query = Query { lines, follow: false, since_unix_ms, pattern };
            let (lines, newest) = search(Command::new("sh").args(["-c", script]), &query).await.unwrap();
            lines.into_iter().map(|line| line.text).chain(newest).collect::<Vec<_>>()
        };
        assert_eq!(found(2, 0).await, ["Line 6", "Line 8", "c9"]);
        assert_eq!(found(9, 7).await, ["Line 8", "c9"]);
        assert_eq!(found(0, 0).await, ["c9"]);
    }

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
        assert_eq!(error.to_string(), "journalctl exited (exit status: 1): no access");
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
