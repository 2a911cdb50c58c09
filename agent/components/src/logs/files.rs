//! Reads and follows the output files of the agent's own runner (`service::output`), one for each start of a process.
//!
//! A file is rotated by saving its tail as `NAME.log.earlier` and truncating it. A reader notices that because the last
//! bytes that it has read, its *mark*, are no longer in their place. It then looks for the mark in the saved tail.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::{StreamExt, stream};
use groundswell_api::logs::LogLine;
use groundswell_running::service::stamps;
use groundswell_storage::failures::optional;
use groundswell_units::clock::unix_ms;

use super::{LINE_BYTES_MAX, LogStream, Query, masked_lines};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A line without an end is shown after this many polls without more output.
const IDLE_POLLS_MAX: u32 = 10;
/// How much of a file is read at once.
const READ_MAX: u64 = 1 << 20;
const MARK_BYTES: usize = 256;
/// A line without an end that is this old will get none.
const ABANDONED_AFTER_MS: u64 = 5_000;
const SKIPPED: &str = "swell: lines are missing here, because they came faster than they could be read";

/// Streams the lines of all files in `folder`. The first batch has the past lines.
pub(super) fn read(folder: PathBuf, query: Query) -> LogStream {
    let reader = Reader { folder, files: BTreeMap::new() };
    stream::try_unfold(Batches { reader, query, is_first: true }, Batches::next).boxed()
}

/// The state of the stream between two batches.
struct Batches {
    reader: Reader,
    query: Query,
    is_first: bool,
}

impl Batches {
    async fn next(mut self) -> io::Result<Option<(Vec<LogLine>, Self)>> {
        if !self.is_first {
            if !self.query.follow {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let reading = tokio::task::spawn_blocking(move || {
            let lines =
                if self.is_first { self.reader.tail(&self.query)? } else { self.reader.poll(&self.query)? };
            self.is_first = false;
            Ok(Some((lines, self)))
        });
        reading.await?
    }
}

struct Reader {
    folder: PathBuf,
    files: BTreeMap<PathBuf, OpenLog>,
}

impl Reader {
    /// Returns the last lines of all processes, by time. Lines without a time count as written when their file last was.
    fn tail(&mut self, query: &Query) -> io::Result<Vec<LogLine>> {
        self.open_new()?;
        let mut lines = Vec::new();
        for (path, log) in &mut self.files {
            log.read_tail()?;
            let written_at = modified_unix_ms(path).unwrap_or(u64::MAX);
            let is_abandoned = unix_ms().saturating_sub(written_at) > ABANDONED_AFTER_MS;
            let unfinished = if query.follow && !is_abandoned { Unfinished::Keep } else { Unfinished::Take };
            for line in log.take_lines(unfinished) {
                let time = line.unix_ms.unwrap_or(written_at);
                if time >= query.since_unix_ms && query.matches(&line) {
                    lines.push((time, line));
                }
            }

            lines.sort_by_key(|(time, _)| *time);
            let surplus = lines.len().saturating_sub(query.lines);
            lines.drain(..surplus);
            if query.lines == 0 {
                log.discard_pending();
            }
        }
        Ok(lines.into_iter().map(|(_, line)| line).collect())
    }

    /// Returns the matching lines since the last call. A note that lines are missing is returned whatever the query.
    fn poll(&mut self, query: &Query) -> io::Result<Vec<LogLine>> {
        self.open_new()?;
        let mut lines = Vec::new();
        for (path, mut log) in std::mem::take(&mut self.files) {
            let metadata = log.file.metadata()?;
            if log.was_rotated(metadata.len()) {
                let has_lost_lines = log.read_rotated();
                if has_lost_lines {
                    lines.push(LogLine {
                        source: log.source.clone(),
                        unix_ms: log.unix_ms,
                        text: SKIPPED.to_owned(),
                    });
                }
            }
            log.read_more()?;

            let is_deleted = metadata.nlink() == 0;
            let is_idle = log.idle_polls >= IDLE_POLLS_MAX;
            let unfinished = if is_deleted || is_idle { Unfinished::Take } else { Unfinished::Keep };
            lines.extend(log.take_lines(unfinished).into_iter().filter(|line| query.matches(line)));
            if !is_deleted {
                self.files.insert(path, log);
            }
        }
        lines.sort_by_key(|line| line.unix_ms);
        Ok(lines)
    }

    fn open_new(&mut self) -> io::Result<()> {
        let Some(entries) = optional(fs::read_dir(&self.folder))? else { return Ok(()) };
        for entry in entries {
            let entry = entry?;
            let path = entry.path();
            let is_log = path.extension().is_some_and(|extension| extension == "log")
                && entry.file_type().is_ok_and(|kind| kind.is_file());
            if !is_log || self.files.contains_key(&path) {
                continue;
            }
            if let Some(log) = optional(OpenLog::open(&path))? {
                self.files.insert(path, log);
            }
        }
        Ok(())
    }
}

/// What to do with a last line that has no end yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unfinished {
    Keep,
    Take,
}

/// Lines that a program has written at the same time.
struct Chunk {
    unix_ms: Option<u64>,
    bytes: Vec<u8>,
}

/// One output file, and how far it has been read.
struct OpenLog {
    file: File,
    source: String,
    /// Where rotation saves the file's tail, and the time of the last such copy that was read.
    rotated: PathBuf,
    rotated_at: Option<SystemTime>,
    offset: u64,
    /// The bytes before `offset`. They reveal a truncation even after the file has grown again.
    mark: Vec<u8>,
    /// The bytes that were read, but not yet returned as lines.
    pending: Vec<u8>,
    /// Whether `pending` lacks the start of its first line.
    is_within_line: bool,
    idle_polls: u32,
    /// The time of the last line that had one. The rest of a line, and the keeper's own words, have none.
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

    /// Reads the end of the file. If that is all of it, the saved tail is read first.
    fn read_tail(&mut self) -> io::Result<()> {
        self.offset = self.file.metadata()?.len().saturating_sub(READ_MAX);
        self.is_within_line = self.offset > 0;
        if self.offset == 0 {
            self.read_rotated();
        }
        self.read_more()
    }

    fn discard_pending(&mut self) {
        if !self.pending.is_empty() {
            self.is_within_line = true;
            self.pending.clear();
        }
    }

    fn was_rotated(&self, length: u64) -> bool {
        if self.mark.is_empty() {
            // The copy is made first: a file that is longer than it may not have been truncated yet.
            let copy = fs::metadata(&self.rotated);
            return copy.is_ok_and(|copy| copy.modified().ok() != self.rotated_at && length < copy.len());
        }

        let mark_offset = self.offset - self.mark.len() as u64;
        let mut found = vec![0; self.mark.len()];
        self.file.read_exact_at(&mut found, mark_offset).is_err() || found != self.mark
    }

    /// Takes what is new in the saved tail, if there is one, and goes to the start of the file. Returns whether lines
    /// were lost.
    fn read_rotated(&mut self) -> bool {
        let mark = std::mem::take(&mut self.mark);
        let mut saved = Vec::new();
        let rotated_at = modified(&self.rotated);
        if rotated_at != self.rotated_at {
            self.rotated_at = rotated_at;
            let _ = File::open(&self.rotated).and_then(|file| file.take(READ_MAX).read_to_end(&mut saved));
        }

        let found = saved.windows(mark.len().max(1)).rposition(|window| window == mark);
        let start = match found {
            Some(at) => at + mark.len(),
            None => {
                // There is a gap, and the copy begins in the middle of a line.
                if !self.pending.is_empty() {
                    self.pending.push(b'\n');
                }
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

        let newest = &self.pending[self.pending.len() - read.min(MARK_BYTES)..];
        self.mark.extend(newest);
        let surplus = self.mark.len().saturating_sub(MARK_BYTES);
        self.mark.drain(..surplus);
        Ok(())
    }

    /// Turns the pending bytes into lines. An unfinished line that is too long is never kept.
    fn take_lines(&mut self, unfinished: Unfinished) -> Vec<LogLine> {
        let mut bytes = std::mem::take(&mut self.pending);
        let end_of_lines = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        if unfinished == Unfinished::Keep && bytes.len() - end_of_lines <= LINE_BYTES_MAX {
            self.pending = bytes.split_off(end_of_lines);
        }
        if bytes.is_empty() {
            return Vec::new();
        }

        let begins_within_line = self.is_within_line;
        let ends_within_line = !bytes.ends_with(b"\n");
        self.is_within_line = ends_within_line;

        // What was written at once is masked together, since a secret may have several lines.
        let chunks = self.group_by_time(&bytes);
        let mut lines = Vec::new();
        for (index, chunk) in chunks.iter().enumerate() {
            let lacks_start = index == 0 && begins_within_line;
            let lacks_end = index + 1 == chunks.len() && ends_within_line;
            lines.extend(masked_lines(&chunk.bytes, &self.source, chunk.unix_ms, lacks_start || lacks_end));
        }
        lines
    }

    /// Takes the time stamps off the lines, and joins neighbours that have the same time.
    fn group_by_time(&mut self, bytes: &[u8]) -> Vec<Chunk> {
        let mut chunks: Vec<Chunk> = Vec::new();
        for stamped in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (time, line) = stamps::take_off(stamped);
            self.unix_ms = time.or(self.unix_ms);
            match chunks.last_mut() {
                Some(chunk) if chunk.unix_ms == self.unix_ms => chunk.bytes.extend(line),
                _ => chunks.push(Chunk { unix_ms: self.unix_ms, bytes: line.to_vec() }),
            }
        }
        chunks
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}

fn modified_unix_ms(path: &Path) -> Option<u64> {
    let since_epoch = modified(path)?.duration_since(SystemTime::UNIX_EPOCH).ok()?;
    since_epoch.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const FOLLOW: Query = Query { lines: 0, follow: true, since_unix_ms: 0, pattern: None };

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

    fn last(lines: usize, follow: bool) -> Query {
        Query { lines, follow, since_unix_ms: 0, pattern: None }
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
            shown(reader.tail(&Query { since_unix_ms: 2_000, pattern, ..last(9, false) })),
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
        assert_eq!(shown(reader.poll(&FOLLOW)), ["1 half", "1 longer than before", "2 b"]);
        append(&reader, "000001.log", "last");
        fs::remove_file(first).unwrap();
        assert_eq!(shown(reader.poll(&FOLLOW)), ["1 last"]);
        let later: Vec<_> = (0..2 * IDLE_POLLS_MAX).flat_map(|_| shown(reader.poll(&FOLLOW))).collect();
        assert_eq!((later, reader.files.len()), (vec!["2 prompt".to_owned()], 1));
    }

    #[test]
    fn an_endless_line_is_split_between_characters() {
        let (_folder, mut reader) = reader();
        let text = "東".repeat(LINE_BYTES_MAX);
        append(&reader, "000001.log", &text);
        let lines = crate::logs::split_long_lines(reader.poll(&FOLLOW).unwrap());
        assert!(lines.iter().all(|line| line.text.len() <= LINE_BYTES_MAX));
        assert_eq!(lines.into_iter().map(|line| line.text).collect::<String>(), text);
    }

    #[test]
    fn a_long_line_is_searched_whole_and_a_gap_is_named() {
        let (folder, mut reader) = reader();
        append(&reader, "000001.log", &format!("error {} abc\n", "x".repeat(LINE_BYTES_MAX)));
        let pattern = groundswell_api::logs::pattern("error.*abc").ok();
        assert_eq!(shown(reader.tail(&Query { pattern, ..last(9, true) })).len(), 1);
        append(&reader, "000001.log.earlier", "cut\nmuch later\n");
        fs::write(folder.path().join("000001.log"), "").unwrap();
        assert_eq!(shown(reader.poll(&FOLLOW)), [format!("1 {SKIPPED}"), "1 much later".to_owned()]);
    }

    #[test]
    fn a_search_that_follows_hides_other_lines_but_no_gap() {
        let (folder, mut reader) = reader();
        let query = Query { pattern: groundswell_api::logs::pattern("error").ok(), ..FOLLOW };
        append(&reader, "000001.log", "fine\nan error\n");
        assert_eq!(shown(reader.poll(&query)), ["1 an error"]);
        append(&reader, "000001.log.earlier", "cut\nmuch later\n");
        fs::write(folder.path().join("000001.log"), "").unwrap();
        assert_eq!(shown(reader.poll(&query)), [format!("1 {SKIPPED}")]);
    }

    #[test]
    fn the_last_words_of_a_crash_are_not_shown_as_new() {
        let (folder, mut reader) = reader();
        append(&reader, "000001.log", "no end");
        File::open(folder.path().join("000001.log")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(shown(reader.tail(&Query { since_unix_ms: 1, ..last(9, true) })), [""; 0]);
        assert!((0..2 * IDLE_POLLS_MAX).all(|_| shown(reader.poll(&FOLLOW)).is_empty()));
    }

    #[test]
    fn a_secret_that_is_written_in_two_goes_is_masked() {
        groundswell_secrets::mask::learn(b"Zq7-in-halves");
        let (_folder, mut reader) = reader();
        append(&reader, "000001.log", "with Zq7-in");
        let first: Vec<_> = (0..=IDLE_POLLS_MAX).flat_map(|_| shown(reader.poll(&FOLLOW))).collect();
        append(&reader, "000001.log", "-halves it failed\n");
        assert_eq!(
            [first, shown(reader.poll(&FOLLOW))].concat(),
            ["1 with [secret]", "1 [secret] it failed"]
        );
    }
}
