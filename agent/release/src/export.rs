//! An exported file: releases with all that a machine without a network needs to trust and install them.
//!
//! Eight bytes of magic, the head's length as four bytes (little-endian), the head's BLAKE3, the head in the codec's
//! form, and then the blobs that it lists, one after the other. Nothing in it is trusted: the agent checks the facts'
//! signatures, and each blob against its digest.

use std::fs::File;
use std::io::{BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::trust::policy::FleetId;
use groundswell_protocol::wire::codec;
use tempfile::NamedTempFile;
use wincode::{SchemaRead, SchemaWrite};

use crate::disk::{open_regular, parent, sync_directory};
use crate::problem::Problem;

/// The extension by which an agent recognises an exported file in a watched folder.
pub const EXTENSION: &str = "swell";
pub const HEAD_BYTES_MAX: usize = 64 << 20;
/// The last byte is the format's version.
const MAGIC: [u8; 8] = *b"GSWEXPT1";
/// The length of what precedes the head: the magic, the head's length and its digest.
const PREAMBLE_BYTES: usize = 8 + 4 + 32;
const BLOBS_PER_PAGE: usize = 4_096;

/// The signed documents of an exported file, and the list of its blobs.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Head {
    pub fleet: FleetId,
    /// The documents, in the order in which an agent can accept them.
    pub facts: Vec<SignedFact>,
    pub rollouts: Vec<RolloutId>,
    /// The digest and size of each blob. They are split into pages, since the codec bounds the length of a list.
    pages: Vec<Vec<(Digest, u64)>>,
}

impl Head {
    pub fn new(
        fleet: FleetId,
        facts: Vec<SignedFact>,
        rollouts: Vec<RolloutId>,
        blobs: &[(Digest, u64)],
    ) -> Self {
        Self { fleet, facts, rollouts, pages: blobs.chunks(BLOBS_PER_PAGE).map(<[_]>::to_vec).collect() }
    }

    pub fn blobs(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.pages.iter().flatten().copied()
    }
}

/// Writes an exported file. The file appears under its name only when it is whole and durable.
pub struct Writer {
    file: BufWriter<NamedTempFile>,
    path: PathBuf,
}

impl Writer {
    /// Writes the head. The blobs must follow in the order in which it lists them.
    pub fn begin(path: &Path, head: &Head) -> Result<Self, Problem> {
        let bytes = codec::encode(head);
        if bytes.len() > HEAD_BYTES_MAX {
            return Err(Problem::refused(
                format!("cannot write {}", path.display()),
                "it would list too many files",
                "export fewer releases, or one --platform",
            ));
        }
        let length = u32::try_from(bytes.len()).expect("BUG: the limit fits in 32 bits");

        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o644);
        let file = tempfile::Builder::new()
            .permissions(mode)
            .tempfile_in(parent(path))
            .map_err(|error| Problem::writing(path, &error))?;
        let mut writer = Self { file: BufWriter::new(file), path: path.to_owned() };
        writer.add(&[&MAGIC[..], &length.to_le_bytes(), &Digest::of(&bytes).0, &bytes].concat())?;
        Ok(writer)
    }

    /// Appends the next bytes of the blobs.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), Problem> {
        self.file.write_all(bytes).map_err(|error| Problem::writing(&self.path, &error))
    }

    /// Makes the file durable, gives it its name, and returns its size.
    pub fn finish(self) -> Result<u64, Problem> {
        let finish = || {
            let file = self.file.into_inner()?;
            file.as_file().sync_all()?;
            let bytes = file.persist(&self.path)?.metadata()?.len();
            sync_directory(parent(&self.path)).map(|()| bytes)
        };
        finish().map_err(|error| Problem::writing(&self.path, &error))
    }
}

/// An exported file that is open for reading.
pub struct Exported {
    pub head: Head,
    pub file: File,
    /// Where the first blob begins.
    pub start: u64,
}

/// Returns the error for an exported file that did not arrive intact.
pub fn damaged(path: &Path, why: impl std::fmt::Display) -> Problem {
    Problem::bad_input(
        format!("cannot import {}", path.display()),
        why,
        "copy or export it again, and unmount the stick before you pull it",
    )
}

impl Exported {
    /// Reads the head, and checks that the file is long enough for all blobs.
    pub fn open(path: &Path) -> Result<Self, Problem> {
        let wrong_file = |why: &str, todo: &str| {
            Problem::bad_input(format!("cannot import {}", path.display()), why, todo)
        };
        if path.is_dir() {
            return Err(wrong_file("it is a directory", "name a file that `swell release export` wrote"));
        }
        let mut file = open_regular(path)?;
        let unreadable = |error: std::io::Error| damaged(path, format!("it cannot be read: {error}"));
        let size = file.metadata().map_err(unreadable)?.len();

        let mut preamble = Vec::new();
        (&mut file).take(PREAMBLE_BYTES as u64).read_to_end(&mut preamble).map_err(unreadable)?;
        let (length, digest) = match preamble.split_at_checked(MAGIC.len()) {
            Some((magic, [a, b, c, d, digest @ ..])) if magic == MAGIC => {
                (u32::from_le_bytes([*a, *b, *c, *d]) as usize, digest)
            }
            _ if MAGIC.starts_with(&preamble) || preamble.starts_with(&MAGIC) => {
                return Err(damaged(path, "it is empty, or cut short"));
            }
            _ if preamble.starts_with(&MAGIC[..MAGIC.len() - 1]) => {
                return Err(wrong_file("a later version of swell wrote it", "update this agent first"));
            }
            _ => {
                return Err(wrong_file(
                    "it is not an exported release",
                    "name a file that `swell release export` wrote",
                ));
            }
        };

        let mut bytes = Vec::new();
        (&mut file).take(length.min(HEAD_BYTES_MAX) as u64).read_to_end(&mut bytes).map_err(unreadable)?;
        let head = match codec::decode::<Head>(&bytes) {
            Ok(head) if Digest::of(&bytes).0 == digest => head,
            _ => return Err(damaged(path, "its beginning is damaged, or it is cut short")),
        };

        let start = (PREAMBLE_BYTES + length) as u64;
        let whole = head.blobs().fold(start, |sum, (_, bytes)| sum.saturating_add(bytes));
        if size < whole {
            return Err(damaged(path, format!("it is cut short, with {size} of {whole} bytes")));
        }
        Ok(Self { head, file, start })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_cut_anywhere_or_has_a_wrong_byte_in_its_head_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("web.swell");
        let head =
            Head::new(FleetId(Digest::of(b"fleet")), Vec::new(), Vec::new(), &[(Digest::of(b"blob"), 4)]);
        let mut writer = Writer::begin(&path, &head).unwrap();
        writer.add(b"blob").unwrap();
        assert!(!path.exists());
        writer.finish().unwrap();
        assert_eq!(Exported::open(&path).unwrap().head, head);
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            std::fs::write(&path, &whole[..at]).unwrap();
            assert!(Exported::open(&path).is_err_and(|problem| problem.why.contains("cut short")), "{at}");
            let mut changed = whole.clone();
            changed[at] ^= 1;
            std::fs::write(&path, changed).unwrap();
            assert_eq!(Exported::open(&path).is_err(), at < whole.len() - 4, "{at}");
        }
    }
}
