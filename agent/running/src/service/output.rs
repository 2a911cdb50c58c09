//! Size-limited output files, one per service process. Their last lines appear in error reports.
//!
//! The process's keeper writes the file, so that no output depends on the agent: see [`Relay`]. An oversized file is
//! rotated by copying its tail aside and truncating it, under a lock that makes the keeper wait. While no agent
//! runs the keeper does this, at a higher limit.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, PipeWriter, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::task::JoinHandle;

use super::stamps::{self, Stamper};

/// The agent rotates a file above this size.
const FILE_MAX: u64 = 512 * 1024;
/// The keeper rotates a file above this size.
const UNWATCHED_MAX: u64 = 8 * FILE_MAX;
/// Size of the tail that rotation saves.
const ROTATED_BYTES: u64 = FILE_MAX / 2;
/// How many files a component's service keeps. Each start creates one.
const FILES_MAX: usize = 8;
/// How many files its tasks and hooks share, besides those.
const COMMAND_FILES_MAX: usize = 32;
/// Files reserved for the first run of a version. A crash loop creates a file per restart, and the first says most
/// about the cause.
const FIRST_RUNS_MAX: usize = 3;
const RESTART_MARK: &str = "again";
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// How much of the file's end is searched for last lines.
const TAIL_BYTES: u64 = 4 * 1024;
/// How many last lines are reported, and how many characters of each.
pub(super) const TAIL_LINES: usize = 10;
const TAIL_LINE_CHARACTERS: usize = 200;
/// Bytes per read of a [`Relay`]: what a pipe holds by default.
const RELAY_BYTES: usize = 64 * 1024;
/// Reads that empty the largest pipe that a program can ask for. More would follow a process that still writes.
const FLUSH_READS_MAX: usize = 16;

/// Whose output a file holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    FirstRun,
    Restart,
    /// A task or a hook of this name.
    Command(String),
}

impl Origin {
    fn is_command(&self) -> bool {
        matches!(self, Self::Command(_))
    }
}

/// The directory of one component's output files.
#[derive(Debug)]
pub(super) struct OutputDirectory {
    path: PathBuf,
    in_use: Mutex<Vec<(PathBuf, Weak<File>)>>,
}

impl OutputDirectory {
    /// Creates the directory if it is missing.
    pub(super) fn open(state_directory: &Path) -> io::Result<Self> {
        let path = state_directory.join("output");
        groundswell_storage::access::create_private(&path)?;
        Ok(Self { path, in_use: Mutex::default() })
    }

    /// Creates the file for a new process, and deletes the oldest beyond the limit, unless in use. Needs a tokio
    /// runtime.
    pub(super) fn create_next(&self, origin: Origin) -> io::Result<Output> {
        // The folder may have been deleted to free space.
        groundswell_storage::access::create_private(&self.path)?;
        let mut in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.retain(|(_, file)| file.strong_count() > 0);
        let mut files = self.files()?;
        let number = files.last().map_or(1, |last| last.number + 1);

        // Only files that are not in use count towards the limit, and may be deleted.
        files.retain(|file| !in_use.iter().any(|(path, _)| *path == self.path_of(file)));
        files.retain(|file| file.origin.is_command() == origin.is_command());
        let limit = if origin.is_command() { COMMAND_FILES_MAX } else { FILES_MAX };
        while files.len() >= limit {
            let index =
                if origin.is_command() { oldest_of_most_frequent(&files) } else { next_to_delete(&files) };
            let Some(index) = index else { break };
            let old = self.path_of(&files.remove(index));
            fs::remove_file(&old)?;
            let _ = fs::remove_file(rotated_path(&old));
        }

        let output = Output::create(self.path_of(&LogFile { number, origin }))?;
        in_use.push((output.path.clone(), Arc::downgrade(&output.file)));
        Ok(output)
    }

    /// The file of a process that an earlier agent started. Needs a tokio runtime.
    pub(super) fn reopen(&self, path: &Path) -> io::Result<Output> {
        let output =
            Output::from_file(path.to_owned(), OpenOptions::new().read(true).append(true).open(path)?);
        let mut in_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner);
        in_use.push((output.path.clone(), Arc::downgrade(&output.file)));
        Ok(output)
    }

    fn path_of(&self, file: &LogFile) -> PathBuf {
        let mark = match &file.origin {
            Origin::FirstRun => String::new(),
            Origin::Restart => format!(".{RESTART_MARK}"),
            Origin::Command(name) => format!(".{name}"),
        };
        self.path.join(format!("{:06}{mark}.log", file.number))
    }

    /// The files, the oldest first.
    fn files(&self) -> io::Result<Vec<LogFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let Some(stem) = name.to_str().and_then(|name| name.strip_suffix(".log")) else { continue };
            let mut parts = stem.splitn(2, '.');
            let Some(Ok(number)) = parts.next().map(str::parse::<u32>) else { continue };
            let origin = match parts.next() {
                None => Origin::FirstRun,
                Some(RESTART_MARK) => Origin::Restart,
                Some(command) => Origin::Command(command.to_owned()),
            };
            if number < u32::MAX {
                files.push(LogFile { number, origin });
            }
        }
        files.sort_unstable();
        Ok(files)
    }
}

/// The parsed name of an output file.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LogFile {
    number: u32,
    origin: Origin,
}

/// Returns the index of the oldest file of the command that has most, so that a frequent one displaces only itself.
fn oldest_of_most_frequent(files: &[LogFile]) -> Option<usize> {
    let runs = |file: &LogFile| files.iter().filter(|other| other.origin == file.origin).count();
    let most = files.iter().map(runs).max()?;
    files.iter().position(|file| runs(file) == most)
}

/// Returns the index of the oldest file of a restart. If there is none, or first runs have more than their reserved
/// number, it is the oldest of a first run.
fn next_to_delete(files: &[LogFile]) -> Option<usize> {
    let first_runs = files.iter().filter(|file| file.origin == Origin::FirstRun).count();
    if first_runs > FIRST_RUNS_MAX || first_runs == files.len() {
        files.iter().position(|file| file.origin == Origin::FirstRun)
    } else {
        files.iter().position(|file| file.origin == Origin::Restart)
    }
}

/// One process's output file, rotated for as long as this value lives.
#[derive(Debug)]
pub(super) struct Output {
    path: PathBuf,
    file: Arc<File>,
    rotation_task: JoinHandle<()>,
}

impl Output {
    fn create(path: PathBuf) -> io::Result<Self> {
        let file = OpenOptions::new().create_new(true).read(true).append(true).open(&path)?;
        Ok(Self::from_file(path, file))
    }

    fn from_file(path: PathBuf, file: File) -> Self {
        let file = Arc::new(file);
        let rotation_task = tokio::spawn(rotate_periodically(path.clone(), Arc::downgrade(&file)));
        Self { path, file, rotation_task }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// A descriptor to give to the process.
    pub(super) fn descriptor(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// The last lines written, cleaned of control characters: they end up on terminals.
    pub(super) fn last_lines(&self) -> Vec<String> {
        let Ok(length) = self.file.metadata().map(|metadata| metadata.len()) else { return Vec::new() };
        let start = length.saturating_sub(TAIL_BYTES);
        let mut bytes = vec![0; usize::try_from(length - start).unwrap_or(0)];
        let read = self.file.read_at(&mut bytes, start).unwrap_or(0);
        let mut lines = bytes[..read].split_inclusive(|byte| *byte == b'\n').peekable();
        // The first line is dropped, since it may begin within a time, or within a secret.
        lines.next_if(|first| start > 0 && first.len() < read);
        let text: Vec<u8> = lines.flat_map(|line| stamps::take_off(line).1).copied().collect();
        tail_lines(&String::from_utf8_lossy(&text))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.rotation_task.abort();
    }
}

/// Returns the last lines that are not blank, shortened, and without secrets or control characters.
pub(super) fn tail_lines(text: &str) -> Vec<String> {
    let text = groundswell_secrets::mask::mask_cut(text, text.len() as u64 >= TAIL_BYTES);
    let filled: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let clean = |line: &&str| {
        let characters = line.chars().take(TAIL_LINE_CHARACTERS);
        characters.map(|character| if character.is_control() { '\u{b7}' } else { character }).collect()
    };
    filled[filled.len().saturating_sub(TAIL_LINES)..].iter().map(clean).collect()
}

async fn rotate_periodically(path: PathBuf, file: Weak<File>) {
    let mut checks = crate::beat::Ticks::starting_now(SIZE_CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let Some(file) = file.upgrade() else { return };
        if file.metadata().is_ok_and(|metadata| metadata.len() > FILE_MAX) {
            let path = path.clone();
            let file = Arc::clone(&file);
            let cut = tokio::task::spawn_blocking(move || rotate(&path, &file)).await;
            if let Ok(Err(error)) = cut {
                tracing::warn!(%error, "could not rotate a service's output");
            }
        }
    }
}

/// Stands between a program and its keeper's output file. Opening `/dev/stderr` opens anew what is behind it, and a
/// shell's `>` would empty a file.
pub(super) struct Relay {
    pipe: Receiver,
    /// Held so that the pipe never ends.
    _writer: PipeWriter,
    file: File,
    buffer: Vec<u8>,
    stamper: Stamper,
}

impl Relay {
    /// Takes both outputs of `command`, in one pipe to keep their order. `None` unless the keeper writes to a file.
    pub(super) fn attach(command: &mut Command) -> io::Result<Option<Self>> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        if !file.metadata()?.is_file() {
            return Ok(None);
        }
        let (reader, writer) = io::pipe()?;
        command.stdout(writer.try_clone()?).stderr(writer.try_clone()?);
        let pipe = Receiver::from_owned_fd(OwnedFd::from(reader))?;
        Ok(Some(Self {
            pipe,
            _writer: writer,
            file,
            buffer: vec![0; RELAY_BYTES],
            stamper: Stamper::default(),
        }))
    }

    /// Waits for output, and writes it. Cancel-safe.
    pub(super) async fn pass_on(relay: &mut Option<Self>) {
        if let Some(relay) = relay
            && let Ok(length) = relay.pipe.read(&mut relay.buffer).await
        {
            return relay.write(length);
        }
        std::future::pending::<()>().await;
    }

    /// Writes what waits in the pipe.
    pub(super) fn flush(&mut self) {
        for _ in 0..FLUSH_READS_MAX {
            let Ok(length) = rustix::io::read(&self.pipe, &mut self.buffer[..]) else { return };
            self.write(length);
        }
    }

    fn write(&mut self, length: usize) {
        let stamped = self.stamper.stamp(&self.buffer[..length], jiff::Timestamp::now());
        lock_if_possible(&self.file);
        // On a full disk the service goes on without its log.
        let _ = self.file.write_all(&stamped);
        let _ = self.file.unlock();
    }
}

/// Rotates the calling keeper's standard output if it exceeds [`UNWATCHED_MAX`].
pub(super) fn rotate_own_output() {
    let Ok(output) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    if output.metadata().is_ok_and(|found| found.is_file() && found.len() > UNWATCHED_MAX)
        && let Ok(path) = fs::read_link("/proc/self/fd/1")
    {
        // The file is truncated even if its tail cannot be saved.
        let _ = rotate(&path, &output);
    }
}

/// Locks the file, or gives up after [`LOCK_TIMEOUT`]: neither the agent nor a keeper may hang because the other does.
fn lock_if_possible(file: &File) {
    let began = Instant::now();
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && began.elapsed() < LOCK_TIMEOUT {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Saves the tail, then truncates the file even if saving failed.
pub fn rotate(path: &Path, file: &File) -> io::Result<()> {
    // Opened anew, since the keeper's descriptor shares its position and its lock with `file`.
    let source = File::open(path).inspect(lock_if_possible);
    let kept = match &source {
        Ok(source) => save_tail(path, source),
        Err(error) => Err(error.kind().into()),
    };
    file.set_len(0)?;
    kept
}

fn save_tail(path: &Path, mut source: &File) -> io::Result<()> {
    let length = source.metadata()?.len();
    source.seek(SeekFrom::Start(length.saturating_sub(ROTATED_BYTES)))?;
    let mut target = File::create(rotated_path(path))?;
    io::copy(&mut source.take(ROTATED_BYTES), &mut target)?;
    Ok(())
}

fn rotated_path(path: &Path) -> PathBuf {
    path.with_extension("log.earlier")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn last_lines_are_limited_and_free_of_control_characters() {
        let text = format!("\u{1b}[31mred\n\n{}\n", "x".repeat(500));
        let lines = tail_lines(&text);
        assert_eq!(lines[0], "\u{b7}[31mred");
        assert_eq!(lines[1].len(), TAIL_LINE_CHARACTERS);
        assert_eq!(tail_lines(&"line\n".repeat(99)).len(), TAIL_LINES);
        assert!(tail_lines("").is_empty());
    }

    #[tokio::test]
    async fn a_chatty_process_fills_neither_a_file_nor_the_directory() {
        let state = tempfile::tempdir().expect("temporary directory");
        let directory = OutputDirectory::open(state.path()).expect("directory");
        let first = directory.create_next(Origin::FirstRun).expect("file");
        let mut writer = first.descriptor().expect("descriptor");
        writer.write_all(&vec![b'a'; 700_000]).expect("write");
        writer.write_all(b"\nlast\n").expect("write");
        rotate(first.path(), &first.file).expect("cut");
        assert_eq!(fs::metadata(rotated_path(first.path())).expect("kept").len(), ROTATED_BYTES);
        writer.write_all(b"after\n").expect("write");
        assert_eq!(first.last_lines(), ["after"], "the writer goes on at the new end");

        let others: Vec<PathBuf> =
            (0..20).map(|_| directory.create_next(Origin::FirstRun).expect("file").path.clone()).collect();
        assert!(directory.files().expect("files").len() <= FILES_MAX + 1);
        assert!(first.path().exists(), "the file in use stays");
        assert!(others.last().expect("files").exists());
    }

    #[tokio::test]
    async fn a_frequent_task_displaces_only_its_own_output() {
        let state = tempfile::tempdir().expect("temporary directory");
        let directory = OutputDirectory::open(state.path()).expect("directory");
        let create = |origin| directory.create_next(origin).expect("file").path.clone();
        let service = create(Origin::FirstRun);
        let rare = create(Origin::Command("task-nightly".to_owned()));
        let frequent: Vec<PathBuf> =
            (0..99).map(|_| create(Origin::Command("task-poll".to_owned()))).collect();
        for _ in 0..99 {
            create(Origin::Restart);
        }
        assert!(service.exists() && rare.exists() && frequent[98].exists() && !frequent[0].exists());
        assert_eq!(directory.files().expect("files").len(), FILES_MAX + COMMAND_FILES_MAX);
    }

    #[test]
    fn rotation_waits_for_a_write_that_has_begun() {
        let folder = tempfile::tempdir().expect("temporary directory");
        let path = folder.path().join("000001.log");
        let mut file = &OpenOptions::new().create(true).append(true).open(&path).expect("file");
        lock_if_possible(file);
        let began = Instant::now();
        std::thread::scope(|scope| {
            let path = &path;
            let shared = file;
            scope.spawn(move || rotate(path, shared).expect("cut"));
            std::thread::sleep(LOCK_TIMEOUT / 20);
            file.write_all(b"late\n").and_then(|()| file.unlock()).expect("write");
        });
        assert!(fs::read(rotated_path(&path)).expect("kept") == b"late\n" || began.elapsed() > LOCK_TIMEOUT);
    }

    #[tokio::test]
    async fn a_crash_loop_keeps_the_first_output_and_the_latest() {
        let state = tempfile::tempdir().expect("temporary directory");
        let directory = OutputDirectory::open(state.path()).expect("directory");
        let before: Vec<PathBuf> =
            (0..10).map(|_| directory.create_next(Origin::FirstRun).expect("file").path.clone()).collect();
        let first = directory.create_next(Origin::FirstRun).expect("file").path.clone();
        let restarts: Vec<PathBuf> =
            (0..50).map(|_| directory.create_next(Origin::Restart).expect("file").path.clone()).collect();
        assert!(first.exists() && before[9].exists() && !before[0].exists());
        assert!(restarts[45..].iter().all(|instance| instance.exists()) && !restarts[44].exists());
        assert_eq!(directory.files().expect("files").len(), FILES_MAX);
    }
}
