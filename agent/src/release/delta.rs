//! One delta of a release, within a bound of time.
//!
//! Compressors cannot be interrupted, so it is made on a thread that can be left behind. That ends with its next write, or
//! with the process.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use groundswell_delta::{DiffError, Effort, Options, Tree, diff_trees};
use groundswell_protocol::digest::Digest;

use super::directory::Places;
use super::files::ChunkedFiles;
use super::problem::Problem;
use crate::slots::files::Directory;

const TELL_EVERY: Duration = Duration::from_millis(200);
/// Enough for deflate, and too little for xz, which takes longest to pack again.
const QUICK_CONTAINER_BYTES: u64 = 16 << 20;

/// Two versions.
pub(super) struct Pair {
    pub(super) old_tree: Tree,
    pub(super) old: OldFiles,
    pub(super) new_tree: Tree,
    pub(super) new: PathBuf,
}

/// The folder with an earlier version's bytes.
pub(super) enum OldFiles {
    Plain(PathBuf),
    Chunks(PathBuf),
}

/// A delta among the release's blobs.
pub(super) struct Made {
    pub(super) blob: Digest,
    pub(super) bytes: u64,
    /// Whether the smallest kind took too long.
    pub(super) quick: bool,
}

/// How many threads may work at a time: as many as this machine has processors.
pub(crate) fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The smallest delta, else a quick one, else none: each has `time`. `tell` hears the new bytes that are done.
pub(super) fn make(
    pair: Pair,
    places: &Places<'_>,
    time: Duration,
    tell: &dyn Fn(u64),
) -> Result<Option<Made>, Problem> {
    let best = Options { threads: processors(), ..Options::default() };
    let quick = Options { effort: Effort::Fast, container_memory_bytes: QUICK_CONTAINER_BYTES, ..best };
    let (pair, part) = (Arc::new(pair), places.0.join("delta.part"));
    let unwritten = |error: io::Error| Problem::writing(&part, &error);
    for options in [best, quick] {
        let file = File::create_new(&part).map_err(unwritten)?;
        if let Some((blob, bytes)) = within(time, Arc::clone(&pair), options, (file, part.clone()), tell)? {
            std::fs::rename(&part, places.blob(&blob)).map_err(unwritten)?;
            return Ok(Some(Made { blob, bytes, quick: options == quick }));
        }
        std::fs::remove_file(&part).map_err(unwritten)?;
    }
    Ok(None)
}

fn within(
    time: Duration,
    pair: Arc<Pair>,
    options: Options,
    out: (File, PathBuf),
    tell: &dyn Fn(u64),
) -> Result<Option<(Digest, u64)>, Problem> {
    let (began, done) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let ((ended, outcome), progress) = (channel(), Arc::downgrade(&done));
    std::thread::spawn(move || ended.send(pair.write(&options, out, &progress)));
    while let Some(left) = time.checked_sub(began.elapsed()) {
        match outcome.recv_timeout(left.min(TELL_EVERY)) {
            Ok(outcome) => return outcome.map(Some),
            Err(RecvTimeoutError::Timeout) => tell(done.load(Ordering::Relaxed)),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(Problem::local(
                    "cannot make a delta",
                    "BUG: it ended early",
                    "build without --from",
                ));
            }
        }
    }
    Ok(None)
}

impl Pair {
    fn write(
        &self,
        options: &Options,
        (file, path): (File, PathBuf),
        progress: &Weak<AtomicU64>,
    ) -> Result<(Digest, u64), Problem> {
        let open = |path: &PathBuf| Directory::open(path).map_err(|error| Problem::reading(path, &error));
        let (old, new, files) = (&self.old_tree, &self.new_tree, open(&self.new)?);
        let mut out = Output { file: BufWriter::new(file), hasher: blake3::Hasher::new(), progress };
        let tell =
            &mut |bytes| progress.upgrade().iter().for_each(|done| done.store(bytes, Ordering::Relaxed));
        let (from, made) = match &self.old {
            OldFiles::Plain(from) => {
                (from, diff_trees(old, &open(from)?, new, &files, options, &mut out, tell))
            }
            OldFiles::Chunks(from) => {
                (from, diff_trees(old, &ChunkedFiles::new(old, from), new, &files, options, &mut out, tell))
            }
        };
        match made {
            Ok(summary) => Ok((Digest(*out.hasher.finalize().as_bytes()), summary.bytes)),
            Err(DiffError::Write(error)) => Err(Problem::writing(&path, &error)),
            Err(error) => Err(Problem::bad_input(
                format!("cannot make the delta from {}", from.display()),
                error.to_string(),
                "leave the files alone until the release is built; if one is damaged, get an undamaged copy",
            )),
        }
    }
}

/// Hashes what is written, for as long as somebody watches the progress.
struct Output<'a> {
    file: BufWriter<File>,
    hasher: blake3::Hasher,
    progress: &'a Weak<AtomicU64>,
}

impl Write for Output<'_> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        if self.progress.strong_count() == 0 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let written = self.file.write(buffer)?;
        self.hasher.update(&buffer[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
