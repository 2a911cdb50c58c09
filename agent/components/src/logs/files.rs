//! Reads and follows the files of `service::output`: one for each process start, rotated by truncation.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::{StreamExt, stream};
use groundswell_api::logs::LogLine;
use groundswell_running::service::stamps;
use groundswell_units::clock::unix_ms;

use super::{LINE_BYTES_MAX, LogStream, Wanted, split};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A line without an end is shown after this many polls without more output.
const IDLE_POLLS_MAX: u32 = 10;
/// How much of a file is read at once.
const READ_MAX: u64 = 1 << 20;
const MARK_BYTES: usize = 256;
/// A line without an end that is this old will get none.
const ABANDONED_AFTER_MS: u64 = 5_000;
pub(super) const SKIPPED: &str =
    "swell: lines are missing here, because they came faster than they could be read";

/// The first batch has the past lines.
pub(super) fn read(folder: PathBuf, wanted: Wanted) -> LogStream {
    let reader = Reader { folder, files: BTreeMap::new() };
    let follow = wanted.follow;
    let batches = stream::try_unfold((reader, Some(wanted)), move |(mut reader, past)| async move {
        match (&past, follow) {
            (Some(_), _) => {}
            (None, true) => tokio::time::sleep(POLL_INTERVAL).await,
            (None, false) => return Ok(None),
        }
        tokio::task::spawn_blocking(move || {
            let lines = if let Some(wanted) = past { reader.tail(&wanted)? } else { reader.poll()? };
            Ok(Some((lines, (reader, None))))
        })
        .await?
    });
    batches.boxed()
}

struct Reader {
    folder: PathBuf,
    files: BTreeMap<PathBuf, OpenLog>,
}

impl Reader {
    /// The last lines of all processes, by time. Lines without one count as written when their file last was.
    fn tail(&mut self, wanted: &Wanted) -> io::Result<Vec<LogLine>> {
        self.open_new()?;
        let mut lines = Vec::new();
        for (path, file) in &mut self.files {
            file.offset = file.file.metadata()?.len().saturating_sub(READ_MAX);
            file.is_within_line = file.offset > 0;
            if file.offset == 0 {
                file.read_rotated();
            }
            file.read_more()?;
            let written = modified(path).and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
            let written = written.and_then(|time| time.as_millis().try_into().ok()).unwrap_or(u64::MAX);
            let timed = file
                .take_lines(!wanted.follow || unix_ms().saturating_sub(written) > ABANDONED_AFTER_MS)
                .into_iter()
                .map(|line| (line.unix_ms.unwrap_or(written), line));
            lines.extend(timed.filter(|(time, line)| *time >= wanted.since_unix_ms && wanted.matches(line)));
            lines.sort_by_key(|(time, _)| *time);
            lines.drain(..lines.len().saturating_sub(wanted.lines));
            if wanted.lines == 0 {
                file.is_within_line |= !file.pending.is_empty();
                file.pending.clear();
            }
        }
        Ok(lines.into_iter().map(|(_, line)| line).collect())
    }

    /// The lines since the last call.
    fn poll(&mut self) -> io::Result<Vec<LogLine>> {
        self.open_new()?;
        let mut lines = Vec::new();
        for (path, mut file) in std::mem::take(&mut self.files) {
            let metadata = file.file.metadata()?;
            if file.was_rotated(metadata.len()) && file.read_rotated() {
                lines.push(LogLine {
                    source: file.source.clone(),
                    unix_ms: file.unix_ms,
                    text: SKIPPED.to_owned(),
                });
            }
            file.read_more()?;
            let is_deleted = metadata.nlink() == 0;
            lines.extend(file.take_lines(is_deleted || file.idle_polls >= IDLE_POLLS_MAX));
            if !is_deleted {
                self.files.insert(path, file);
            }
        }
        lines.sort_by_key(|line| line.unix_ms);
        Ok(lines)
    }

    fn open_new(&mut self) -> io::Result<()> {
        for entry in unless_missing(fs::read_dir(&self.folder))?.into_iter().flatten() {
            let entry = entry?;
            let path = entry.path();
            if path.extension().is_some_and(|end| end == "log")
                && entry.file_type().is_ok_and(|kind| kind.is_file())
                && !self.files.contains_key(&path)
                && let Some(file) = unless_missing(OpenLog::open(&path))?
            {
                self.files.insert(path, file);
            }
        }
        Ok(())
    }
}

struct OpenLog {
    file: File,
    source: String,
    /// Where rotation saves the file's tail, and the time of the last such copy that was read.
    rotated: PathBuf,
    rotated_at: Option<SystemTime>,
    offset: u64,
    /// The bytes before `offset`. They reveal a truncation even after the file has grown again.
    mark: Vec<u8>,
    /// Read, but not yet returned.
    pending: Vec<u8>,
    /// Whether `pending` lacks the start of its first line.
    is_within_line: bool,
    idle_polls: u32,
    /// Of the last line that had a time. The rest of a line, and the keeper's own words, have none.
    unix_ms: Option<u64>,
}

impl OpenLog {
    fn open(path: &Path) -> io::Result<Self> {
        let name = path.file_prefix().unwrap_or_default().to_string_lossy();
        Ok(Self {
            file: File::open(path)?,
            source: name.trim_start_matches('0').to_owned(),
            rotated: path.with_extension("log.earlier"),
            rotated_at: None,
            offset: 0,
            mark: Vec::new(),
            pending: Vec::new(),
            is_within_line: false,
            idle_polls: 0,
            unix_ms: None,
        })
    }

    fn was_rotated(&self, length: u64) -> bool {
        if self.mark.is_empty() {
            // The copy is made first: a file that is longer than it may not have been truncated yet.
            let copy = fs::metadata(&self.rotated);
            return copy.is_ok_and(|copy| copy.modified().ok() != self.rotated_at && length < copy.len());
        }
        let mut found = vec![0; self.mark.len()];
        self.file.read_exact_at(&mut found, self.offset - self.mark.len() as u64).is_err()
            || found != self.mark
    }

    /// Takes what is new in the saved tail, if there is one, and goes to the start of the file. Returns whether lines
    /// were lost.
    fn read_rotated(&mut self) -> bool {
        let mark = std::mem::take(&mut self.mark);
        let mut saved = Vec::new();
        if std::mem::replace(&mut self.rotated_at, modified(&self.rotated)) != self.rotated_at {
            let _ = File::open(&self.rotated).and_then(|file| file.take(READ_MAX).read_to_end(&mut saved));
        }
        let found = saved.windows(mark.len().max(1)).rposition(|window| window == mark);
        let start = match found {
            Some(at) => at + mark.len(),
            None => {
                // There is a gap, and the copy begins in the middle of a line.
                self.pending.extend(self.pending.last().map(|_| b'\n'));
                saved.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1)
            }
        };
        self.pending.extend(&saved[start..]);
        self.offset = 0;
        found.is_none() && !saved.is_empty()
    }

    fn read_more(&mut self) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(self.offset))?;
        let read = (&self.file).take(READ_MAX).read_to_end(&mut self.pending)?;
        self.offset += read as u64;
        self.idle_polls = if read == 0 { self.idle_polls.saturating_add(1) } else { 0 };
        self.mark.extend(&self.pending[self.pending.len() - read.min(MARK_BYTES)..]);
        self.mark.drain(..self.mark.len().saturating_sub(MARK_BYTES));
        Ok(())
    }

    /// With `unfinished`, also a last line that has no end yet.
    fn take_lines(&mut self, unfinished: bool) -> Vec<LogLine> {
        let mut bytes = std::mem::take(&mut self.pending);
        let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        if !unfinished && bytes.len() - end <= LINE_BYTES_MAX {
            self.pending = bytes.split_off(end);
        }
        let Some(last) = bytes.last() else { return Vec::new() };
        let began_within = std::mem::replace(&mut self.is_within_line, *last != b'\n');
        // What was written at once is masked together, since a secret may have several lines.
        let mut writes: Vec<(Option<u64>, Vec<u8>)> = Vec::new();
        for (time, line) in bytes.split_inclusive(|byte| *byte == b'\n').map(stamps::take_off) {
            self.unix_ms = time.or(self.unix_ms);
            match writes.last_mut().filter(|(time, _)| *time == self.unix_ms) {
                Some((_, text)) => text.extend(line),
                None => writes.push((self.unix_ms, line.to_vec())),
            }
        }
        let is_cut = |index| index == 0 && began_within || index + 1 == writes.len() && self.is_within_line;
        let each = writes.iter().enumerate();
        each.flat_map(|(index, (time, text))| split(text, &self.source, *time, is_cut(index))).collect()
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

fn unless_missing<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn reader() -> (tempfile::TempDir, Reader) {
        let folder = tempfile::tempdir().unwrap();
        let reader = Reader { folder: folder.path().to_owned(), files: BTreeMap::new() };
        (folder, reader)
    }

    fn append(reader: &Reader, name: &str, text: &str) {
        let mut file = File::options().create(true).append(true).open(reader.folder.join(name)).unwrap();
        file.write_all(text.as_bytes()).unwrap();
    }

    fn shown(lines: io::Result<Vec<LogLine>>) -> Vec<String> {
        lines.unwrap().iter().map(|line| format!("{} {}", line.source, line.text)).collect()
    }

    fn last(lines: usize, follow: bool) -> Wanted {
        Wanted { lines, follow, since_unix_ms: 0, pattern: None }
    }

    #[test]
    fn processes_are_merged_by_time_and_searched_after_masking() {
        groundswell_secrets::mask::learn(b"Kq9-not-to-be-found");
        let (_folder, mut reader) = reader();
        let line = |second, text| format!("1970-01-01T00:00:0{second}.000Z {text}\n");
        append(
            &reader,
            "000001.log",
            &[line(1, "a"), line(3, "c Kq9-not-to-be-found"), line(5, "e")].concat(),
        );
        append(&reader, "000002.log", &[line(2, "b"), "swell: no time\n".to_owned(), line(4, "d")].concat());
        assert_eq!(
            shown(reader.tail(&last(5, false))),
            ["2 b", "2 swell: no time", "1 c [secret]", "2 d", "1 e"]
        );
        let pattern = groundswell_api::logs::pattern("^[abd]$|kq9").ok();
        assert_eq!(
            shown(reader.tail(&Wanted { since_unix_ms: 2_000, pattern, ..last(9, false) })),
            ["2 b", "2 d"]
        );
    }

    #[test]
    fn the_tail_spans_rotations_and_restarts() {
        let (_folder, mut reader) = reader();
        append(&reader, "000001.log.earlier", "cut\na\nb\nha");
        append(&reader, "000001.log", "lf\r\n");
        append(&reader, "000002.again.log", "no end");
        assert_eq!(shown(reader.tail(&last(3, false))), ["1 b", "1 half", "2 no end"]);
    }

    #[test]
    fn following_shows_each_line_once_across_rotation_and_deletion() {
        let (folder, mut reader) = reader();
        let first = folder.path().join("000001.log");
        append(&reader, "000001.log", "a\nha");
        assert_eq!(shown(reader.tail(&last(9, true))), ["1 a"]);
        append(&reader, "000001.log", "lf\n");
        fs::copy(&first, first.with_extension("log.earlier")).unwrap();
        fs::write(&first, "longer than before\n").unwrap();
        append(&reader, "000002.log", "b\nprompt");
        assert_eq!(shown(reader.poll()), ["1 half", "1 longer than before", "2 b"]);
        append(&reader, "000001.log", "last");
        fs::remove_file(first).unwrap();
        assert_eq!(shown(reader.poll()), ["1 last"]);
        let later: Vec<_> = (0..2 * IDLE_POLLS_MAX).flat_map(|_| shown(reader.poll())).collect();
        assert_eq!((later, reader.files.len()), (vec!["2 prompt".to_owned()], 1));
    }

    #[test]
    fn an_endless_line_is_split_between_characters() {
        let (_folder, mut reader) = reader();
        let text = "東".repeat(LINE_BYTES_MAX);
        append(&reader, "000001.log", &text);
        let lines = crate::logs::in_pieces(reader.poll().unwrap());
        assert!(lines.iter().all(|line| line.text.len() <= LINE_BYTES_MAX));
        assert_eq!(lines.into_iter().map(|line| line.text).collect::<String>(), text);
    }

    #[test]
    fn a_long_line_is_searched_whole_and_a_gap_is_named() {
        let (folder, mut reader) = reader();
        append(&reader, "000001.log", &format!("error {} abc\n", "x".repeat(LINE_BYTES_MAX)));
        let pattern = groundswell_api::logs::pattern("error.*abc").ok();
        assert_eq!(shown(reader.tail(&Wanted { pattern, ..last(9, true) })).len(), 1);
        append(&reader, "000001.log.earlier", "cut\nmuch later\n");
        fs::write(folder.path().join("000001.log"), "").unwrap();
        assert_eq!(shown(reader.poll()), [format!("1 {SKIPPED}"), "1 much later".to_owned()]);
    }

    #[test]
    fn the_last_words_of_a_crash_are_not_shown_as_new() {
        let (folder, mut reader) = reader();
        append(&reader, "000001.log", "no end");
        File::open(folder.path().join("000001.log")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(shown(reader.tail(&Wanted { since_unix_ms: 1, ..last(9, true) })), [""; 0]);
        assert!((0..2 * IDLE_POLLS_MAX).all(|_| shown(reader.poll()).is_empty()));
    }

    #[test]
    fn a_secret_that_is_written_in_two_goes_is_masked() {
        groundswell_secrets::mask::learn(b"Zq7-in-halves");
        let (_folder, mut reader) = reader();
        append(&reader, "000001.log", "with Zq7-in");
        let first: Vec<_> = (0..=IDLE_POLLS_MAX).flat_map(|_| shown(reader.poll())).collect();
        append(&reader, "000001.log", "-halves it failed\n");
        assert_eq!([first, shown(reader.poll())].concat(), ["1 with [secret]", "1 [secret] it failed"]);
    }
}
