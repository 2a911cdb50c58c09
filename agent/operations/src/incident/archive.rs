//! Writes the `.tar.gz` file of an incident, and keeps track of what is in it.

use std::io;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;

use crate::new_file::NewFile;

/// An archive that is being written, with all its files in one folder.
pub(super) struct Archive {
    tar: tar::Builder<GzEncoder<NewFile>>,
    folder: String,
    contents: Contents,
}

#[derive(Default)]
pub struct Contents {
    pub files: Vec<String>,
    /// How many of the files are logs of machines.
    pub logs: u64,
    /// The parts that could not be had, each with its reason. A missing part keeps no other out.
    pub missing: Vec<String>,
}

impl Archive {
    pub(super) fn new(file: NewFile, folder: String) -> Self {
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Self { tar, folder, contents: Contents::default() }
    }

    pub(super) fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(unix_seconds());
        self.contents.files.push(name.to_owned());
        self.tar.append_data(&mut header, format!("{}/{name}", self.folder), content)
    }

    pub(super) fn add_json(&mut self, name: &str, value: &impl serde::Serialize) -> io::Result<()> {
        self.add(name, &serde_json::to_vec_pretty(value)?)
    }

    pub(super) fn add_log(&mut self, machine: &str, log: &str) -> io::Result<()> {
        self.contents.logs += 1;
        self.add(&format!("logs/{machine}.log"), log.as_bytes())
    }

    pub(super) fn note_missing(&mut self, what: String) {
        self.contents.missing.push(what);
    }

    pub(super) fn missing(&self) -> &[String] {
        &self.contents.missing
    }

    /// Completes the file. `path` names it in errors.
    pub(super) fn finish(self, path: &Path) -> Result<Contents, Problem> {
        let written = self.tar.into_inner().and_then(GzEncoder::finish);
        let file = written.map_err(|error| Problem::writing(path, &error))?;
        file.finish()?;
        Ok(self.contents)
    }
}
