//! The history file: append-only JSON lines, compacted when it grows too long.
//!
//! A crash can truncate only the last line. Readers skip it, and the next record starts on a new line.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use groundswell_api::rollouts::RolloutRecord;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::disk::{parent, sync_directory, write_atomic};
use serde::Deserialize;

/// Rollouts that are kept.
pub const ROLLOUTS_MAX: usize = 500;
/// Line count that triggers compaction. A rollout has one line for its start and one for its end.
const LINES_MAX: usize = 4 * ROLLOUTS_MAX;
/// Read limit; enough for `LINES_MAX` records of the largest size.
const FILE_BYTES_MAX: u64 = 128 << 20;
const MODE: u32 = 0o600;

/// The history of one agent.
#[derive(Debug)]
pub struct HistoryFile {
    path: PathBuf,
    lines: usize,
}

impl HistoryFile {
    /// Opens the file, which need not exist, and returns the last record of each rollout.
    pub fn open(path: &Path) -> io::Result<(Self, Vec<RolloutRecord>)> {
        let text = read_text(path)?;
        Ok((Self { path: path.to_owned(), lines: text.lines().count() }, latest_records(&text)))
    }

    /// A handle for appending to a file that could not be read.
    pub(super) fn unread(path: PathBuf) -> Self {
        Self { path, lines: 0 }
    }

    /// Appends and syncs records. A failed write is rolled back.
    pub fn append(&mut self, records: &[RolloutRecord]) -> io::Result<()> {
        let mut lines = Vec::new();
        for record in records {
            serde_json::to_writer(&mut lines, record)?;
            lines.push(b'\n');
        }
        let is_new = !self.path.exists();
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(MODE).open(&self.path)?;
        let before = file.seek(SeekFrom::End(0))?;
        if before > 0 && !ends_with_newline(&mut file)? {
            lines.insert(0, b'\n');
        }
        if let Err(error) = file.write_all(&lines).and_then(|()| file.sync_data()) {
            // Best effort: readers skip a partial record anyway.
            let _ = file.set_len(before);
            return Err(error);
        }
        if is_new {
            sync_directory(parent(&self.path))?;
        }
        self.lines += records.len();
        if self.lines > LINES_MAX { self.compact() } else { Ok(()) }
    }

    /// Keeps the last line of each of the newest rollouts verbatim. Unreadable lines, perhaps from a newer agent, age
    /// out like any other.
    fn compact(&mut self) -> io::Result<()> {
        let text = read_text(&self.path)?;
        let mut seen = BTreeSet::new();
        let is_last = |line: &&str| rollout_of_line(line).is_none_or(|rollout| seen.insert(rollout));
        let mut kept: Vec<&str> = text.lines().rev().filter(is_last).take(ROLLOUTS_MAX).collect();
        kept.reverse();
        let shorter: String = kept.iter().flat_map(|line| [*line, "\n"]).collect();
        write_atomic(&self.path, shorter.as_bytes(), MODE)
            .map_err(|problem| io::Error::other(problem.why))?;
        self.lines = kept.len();
        Ok(())
    }
}

/// The last record of each rollout, newest first; empty if the file does not exist.
pub fn read(path: &Path) -> io::Result<Vec<RolloutRecord>> {
    Ok(latest_records(&read_text(path)?))
}

fn latest_records(text: &str) -> Vec<RolloutRecord> {
    let records = text.lines().rev().filter_map(|line| serde_json::from_str(line).ok());
    first_of_each_rollout(records.map(RolloutRecord::without_values))
}

pub(super) fn first_of_each_rollout(records: impl Iterator<Item = RolloutRecord>) -> Vec<RolloutRecord> {
    let mut seen = BTreeSet::new();
    records.filter(|record| seen.insert(record.rollout)).take(ROLLOUTS_MAX).collect()
}

fn rollout_of_line(line: &str) -> Option<RolloutId> {
    #[derive(Deserialize)]
    struct Line {
        rollout: RolloutId,
    }
    serde_json::from_str::<Line>(line).ok().map(|line| line.rollout)
}

fn read_text(path: &Path) -> io::Result<String> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

fn ends_with_newline(file: &mut File) -> io::Result<bool> {
    let mut last = [0];
    file.seek(SeekFrom::End(-1))?;
    file.read_exact(&mut last)?;
    Ok(last == *b"\n")
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::rollout;

    use super::*;

    fn record(sequence: u64) -> RolloutRecord {
        RolloutRecord { number: sequence, ..RolloutRecord::of(&rollout("web", sequence)) }
    }

    fn sequences(records: &[RolloutRecord]) -> Vec<u64> {
        records.iter().map(|record| record.order.sequence).collect()
    }

    #[test]
    fn truncated_line_does_not_affect_other_records() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("history.jsonl");
        let (mut file, before) = HistoryFile::open(&path).expect("none yet");
        assert!(before.is_empty());
        file.append(&[record(1), record(2)]).expect("written");
        let whole = std::fs::read(&path).expect("read");
        for cut in 0..whole.len() {
            std::fs::write(&path, &whole[..cut]).expect("cut");
            let (mut file, before) = HistoryFile::open(&path).expect("opened");
            file.append(&[record(3)]).expect("written");
            let expected = [vec![3], sequences(&before)].concat();
            assert_eq!(sequences(&read(&path).expect("read")), expected, "cut after {cut} bytes");
        }
    }

    #[test]
    fn the_file_is_bounded_and_keeps_the_newest() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("history.jsonl");
        let (mut file, _) = HistoryFile::open(&path).expect("none yet");
        let all: Vec<RolloutRecord> = (1..=LINES_MAX as u64).map(record).collect();
        file.append(&all).expect("written");
        std::fs::write(&path, [std::fs::read(&path).expect("read"), b"{\"later\": 1}\n".to_vec()].concat())
            .expect("w");
        file.append(&[record(5_000)]).expect("shortened");
        let text = std::fs::read_to_string(&path).expect("read");
        assert_eq!(text.lines().count(), ROLLOUTS_MAX);
        assert!(text.contains("{\"later\": 1}"), "what a later agent wrote stays");
        let kept = sequences(&read(&path).expect("read"));
        assert_eq!((kept[0], kept[1]), (5_000, LINES_MAX as u64));
    }
}
