//! `swell agent --record`: writes the core's inputs and effects to a file, for replay by `swell-sim`.
//!
//! An input is written before it is handled, and effects before they are performed, each in one unsynced write. So a
//! recording survives an agent crash, but a power failure loses its tail. If the file is full or a write fails,
//! recording stops with a warning and the agent carries on.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use groundswell_protocol::node::Input;
use groundswell_protocol::recording::format::{append, opening};
use groundswell_protocol::recording::{Block, Closing, Effects, Head};
use groundswell_protocol::time::Time;

/// Enough for three hours of rollouts (measured: 21 kB/s with 30 nodes and a beacon per second), or days when idle.
const RECORDING_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// How many recordings of one node a directory keeps. Each start of the agent creates one.
const RECORDINGS_MAX: usize = 8;
const FILE_EXTENSION: &str = "rec";

pub(crate) struct Recorder {
    path: PathBuf,
    /// `None` once it has ended.
    file: Option<File>,
    bytes_left: u64,
    block: Vec<u8>,
}

impl Recorder {
    /// Starts recording to the new file `target`, or to a new file inside it if it is a directory or ends in `/`. An
    /// error carries the path that exists already or cannot be written.
    pub(crate) fn begin(target: &Path, head: Head) -> Result<Self, (PathBuf, io::Error)> {
        Self::begin_with_limit(target, head, RECORDING_BYTES_MAX)
    }

    fn begin_with_limit(target: &Path, head: Head, bytes_max: u64) -> Result<Self, (PathBuf, io::Error)> {
        let path = prepare_path(target, &head).map_err(|error| (target.to_owned(), error))?;
        let failed = |error| (path.clone(), error);
        // A recording contains the node's private state.
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path).map_err(failed)?;
        let bytes = opening(head);
        file.write_all(&bytes).map_err(failed)?;
        let left = bytes_max.saturating_sub(bytes.len() as u64);
        tracing::info!(path = %path.display(), "Recording this node's inputs and effects.");
        Ok(Self { path, file: Some(file), bytes_left: left, block: Vec::new() })
    }

    pub(crate) fn record_input(&mut self, now: Time, input: &Input<'_>) {
        if self.file.is_some() {
            self.write(&Block::Input { now, input: input.clone() });
        }
    }

    pub(crate) fn record_effects(&mut self, effects: &Effects) {
        if self.file.is_some() {
            self.write(&Block::Effects(effects.clone()));
        }
    }

    pub(crate) fn finish(mut self) {
        self.close(Closing::Ended);
    }

    fn write(&mut self, block: &Block<'_>) {
        let Some(file) = &mut self.file else { return };
        self.block.clear();
        append(&mut self.block, block);
        let bytes = self.block.len() as u64;
        if bytes > self.bytes_left {
            tracing::warn!(
                path = %self.path.display(),
                "The recording is full and ends here: restart the agent to begin a new one."
            );
            self.close(Closing::Full);
            return;
        }
        self.bytes_left -= bytes;
        if let Err(error) = file.write_all(&self.block) {
            tracing::warn!(path = %self.path.display(), "The recording ends here, it cannot be written: {error}.");
            self.file = None;
        }
    }

    fn close(&mut self, closing: Closing) {
        let Some(mut file) = self.file.take() else { return };
        self.block.clear();
        append(&mut self.block, &Block::Closing(closing));
        if let Err(error) = file.write_all(&self.block) {
            tracing::warn!(path = %self.path.display(), "Could not write the recording's end marker: {error}.");
        }
    }
}

/// Picks the file to write. In a directory it is named after the node and start time, and the oldest are deleted.
fn prepare_path(target: &Path, head: &Head) -> io::Result<PathBuf> {
    let is_directory = target.is_dir() || target.as_os_str().as_encoded_bytes().ends_with(b"/");
    if !is_directory {
        return Ok(target.to_owned());
    }
    fs::create_dir_all(target)?;
    let own_prefix = format!("swell-{}-", head.node.short());
    let mut old: Vec<PathBuf> = Vec::new();
    for entry in fs::read_dir(target)? {
        let path = entry?.path();
        let is_own = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(&own_prefix));
        if is_own && path.extension().is_some_and(|ending| ending == FILE_EXTENSION) {
            old.push(path);
        }
    }
    // Names end in a 13-digit timestamp, so they sort by time.
    old.sort();
    for path in old.iter().take((old.len() + 1).saturating_sub(RECORDINGS_MAX)) {
        fs::remove_file(path)?;
    }
    Ok(target.join(format!("{own_prefix}{:013}.{FILE_EXTENSION}", head.origin_unix_ms)))
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::recording::Recording;
    use groundswell_protocol::trust::policy::FleetId;

    use super::*;

    fn head(origin_unix_ms: u64) -> Head {
        Head {
            fleet: FleetId(Digest([1; 32])),
            node: PublicKey([2; 32]),
            components: Vec::new(),
            program: "test".to_owned(),
            origin_unix_ms,
            entropy: [3; 32],
            restored: Vec::new(),
        }
    }

    fn blocks(path: &Path) -> Vec<String> {
        let bytes = fs::read(path).expect("a file");
        let mut recording = Recording::open(&bytes).expect("a recording");
        let mut blocks = Vec::new();
        while let Some(block) = recording.next_block().expect("known blocks") {
            blocks.push(format!("{block:?}"));
        }
        blocks
    }

    #[test]
    fn full_recording_ends_with_a_marker_and_respects_its_limit() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("one");
        let mut recorder = Recorder::begin_with_limit(&path, head(1), 1_000).expect("begun");
        for second in 0..100 {
            recorder.record_input(Time(second), &Input::WallClock(second));
            recorder.record_effects(&Effects::default());
        }
        recorder.finish();
        let blocks = blocks(&path);
        assert_eq!(blocks.last().map(String::as_str), Some("Closing(Full)"));
        assert!(blocks.len() > 10 && fs::metadata(&path).expect("a file").len() <= 1_016);
    }

    #[test]
    fn recordings_are_never_overwritten_and_a_directory_keeps_the_newest() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("one");
        Recorder::begin(&path, head(1)).expect("begun").finish();
        assert_eq!(blocks(&path), ["Closing(Ended)"]);
        assert_eq!(Recorder::begin(&path, head(1)).err().expect("refused").0, path);

        let directory = dir.path().join("many/");
        for moment in 0..40 {
            Recorder::begin(&directory, head(moment)).expect("begun").finish();
        }
        let mut names: Vec<_> = fs::read_dir(&directory)
            .expect("listed")
            .map(|entry| entry.expect("an entry").file_name())
            .collect();
        names.sort();
        assert_eq!(names.len(), RECORDINGS_MAX);
        assert_eq!(names[0].to_string_lossy(), "swell-02020202-0000000000032.rec");
    }
}
