//! An encrypted release: a tree of two files that hides another tree, names included.
//!
//! | file | holds |
//! |---|---|
//! | [`KEYS_FILE`] | an [`Envelope`], whose content is the hidden tree's digest and the length of its index |
//! | [`DATA_FILE`] | each distinct chunk in the tree's order, and then the index, encrypted one by one |
//!
//! Under one key equal chunks stay equal, so deltas work between releases that share it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use groundswell_delta::{ChunkRef, EntryKind, ReadTree, Reading, TREE_ENCODING_BYTES_MAX, Tree, chunks};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::census::Census;

use super::envelope::{Envelope, Header};
use super::{DataKey, TAG_BYTES};
use crate::build::{
    BuildProgress, BuildStep, check_privileges, files_changed_problem, open_directory, scan_with_progress,
};
use crate::definition::DefinitionSource;
use crate::keys::fill_with_randomness;
use crate::problem::Problem;

pub const KEYS_FILE: &str = "groundswell-encrypted.keys";
pub const DATA_FILE: &str = "groundswell-encrypted.data";
/// The content of the envelope begins with this many random bytes, which name the rest.
const SALT_BYTES: usize = 16;

/// Says with which key and for whom a tree is encrypted.
pub struct Encryption<'a> {
    pub key: &'a DataKey,
    pub header: Header,
    pub census: &'a Census,
    pub definition: Option<&'a DefinitionSource>,
    /// These files stay out.
    pub withheld: &'a [String],
}

/// Encrypts the folder `tree`, and writes [`KEYS_FILE`] and [`DATA_FILE`] into the folder `out`.
pub fn encrypt(
    tree: &Path,
    encryption: Encryption<'_>,
    out: &Path,
    report: &dyn Fn(BuildProgress),
) -> Result<(), Problem> {
    let mut files = open_directory(tree)?.without(encryption.withheld);
    check_privileges(&files)?;
    files.definition = encryption.definition.map(|source| source.path.clone());
    crate::contents::check(&files)?;
    let hidden = scan_with_progress(&files, BuildStep::Scan, 0, report)?;
    if hidden.bytes() == 0 {
        let what = format!("cannot encrypt {}", tree.display());
        return Err(Problem::bad_input(what, "it contains no data", "name the directory with the files"));
    }

    // Write each distinct chunk, encrypted under its digest.
    let path = out.join(DATA_FILE);
    let mut written = BTreeSet::new();
    let mut done = 0;
    let writing = |error: io::Error| Problem::writing(&path, &error);
    let mut data = BufWriter::new(File::create(&path).map_err(writing)?);
    for entry in hidden.entries() {
        let EntryKind::File { chunks: expected, .. } = &entry.kind else { continue };
        let reading = |error: io::Error| Problem::reading(&tree.join(entry.path.as_str()), &error);
        let mut found = chunks(Reading::new(files.open(&entry.path).map_err(reading)?));
        for expected in expected {
            let chunk =
                found.next().transpose().map_err(reading)?.filter(|chunk| chunk.digest == expected.digest);
            let chunk = chunk.ok_or_else(|| files_changed_problem(tree))?;
            done += u64::from(expected.bytes);
            report(BuildProgress { step: BuildStep::Encrypt, number: 0, done, total: Some(hidden.bytes()) });
            if written.insert(digest_of(expected)) {
                data.write_all(&encryption.key.encrypt(chunk.digest.as_bytes(), chunk.bytes))
                    .map_err(writing)?;
            }
        }
    }

    // Append the index. The envelope gets its digest and length, by which a reader finds and decrypts it.
    let index = hidden.encode();
    let digest = Digest::of(&index);
    let mut salt = [0; SALT_BYTES];
    fill_with_randomness(&mut salt)?;
    let index_reference =
        encryption.key.encrypt(&salt, [&digest.0[..], &(index.len() as u64).to_le_bytes()].concat());
    data.write_all(&encryption.key.encrypt(&digest.0, index)).and_then(|()| data.flush()).map_err(writing)?;
    let envelope = Envelope::make(
        encryption.header,
        encryption.key,
        encryption.census,
        &[&salt[..], &index_reference].concat(),
        &|| {},
    );
    std::fs::write(out.join(KEYS_FILE), envelope).map_err(|error| Problem::writing(out, &error))
}

fn digest_of(chunk: &ChunkRef) -> Digest {
    Digest(*chunk.digest.as_bytes())
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its encrypted files are damaged")
}

/// The hidden tree's digest, and the length of its index.
pub fn hidden_tree(envelope: &Envelope<'_>, key: &DataKey) -> io::Result<(Digest, usize)> {
    let read = || {
        let (salt, index_reference) = envelope.content.split_at_checked(SALT_BYTES)?;
        let index_reference = key.decrypt(salt, index_reference.to_vec())?;
        let (digest, length) = index_reference.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(length.try_into().ok()?)).ok()?;
        (length <= TREE_ENCODING_BYTES_MAX).then_some((Digest(*digest), length))
    };
    read().ok_or_else(damaged)
}

/// Reads the hidden tree.
pub struct Decrypter {
    pub digest: Digest,
    pub index: Vec<u8>,
    /// The total size of the hidden files.
    pub bytes: u64,
    key: DataKey,
    data: File,
    /// Where each chunk lies in `data`.
    extents: BTreeMap<Digest, Extent>,
}

/// Where an encrypted piece lies in the data file.
#[derive(Clone, Copy)]
struct Extent {
    offset: u64,
    /// The length of the plain text, without the tag.
    length: usize,
}

impl Decrypter {
    /// Decrypts the index at the end of `data`, and works out from it where each chunk lies.
    pub fn open(envelope: &Envelope<'_>, key: DataKey, data: File) -> io::Result<Self> {
        let (digest, length) = hidden_tree(envelope, &key)?;
        let offset = data.metadata()?.len().checked_sub((length + TAG_BYTES) as u64).ok_or_else(damaged)?;
        let index = read_piece(&data, &key, &digest, Extent { offset, length })?;
        let tree = Tree::decode(&index).map_err(|_| damaged())?;

        let mut extents = BTreeMap::new();
        let mut offset = 0;
        for entry in tree.entries() {
            let EntryKind::File { chunks, .. } = &entry.kind else { continue };
            for chunk in chunks {
                extents.entry(digest_of(chunk)).or_insert_with(|| {
                    let extent = Extent { offset, length: chunk.bytes as usize };
                    offset += u64::from(chunk.bytes) + TAG_BYTES as u64;
                    extent
                });
            }
        }
        Ok(Self { digest, index, bytes: tree.bytes(), key, data, extents })
    }

    /// Decrypts one chunk. Returns `None` if the tree has no such chunk.
    pub fn chunk(&self, digest: &Digest) -> io::Result<Option<Vec<u8>>> {
        self.extents.get(digest).map(|extent| read_piece(&self.data, &self.key, digest, *extent)).transpose()
    }
}

fn read_piece(data: &File, key: &DataKey, name: &Digest, extent: Extent) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; extent.length + TAG_BYTES];
    data.read_exact_at(&mut bytes, extent.offset)?;
    key.decrypt(&name.0, bytes).ok_or_else(damaged)
}
