//! Modules of LLVM bitcode in a wide form: whole bytes in place of bits, so that a number that grows does not move all that
//! follows by a few bits.
//!
//! A module is packed in the sense of [`containers`](super::containers): its bits are made again from the wide form. What could
//! not come back is not opened: numbers in more pieces than they need, bits that should be zero, sizes of blocks that are
//! not theirs.
//!
//! # The wide form
//! Numbers follow one another as they do among the bits, each in one of the two ways of [`Room`](way::Room), with these
//! differences:
//!
//! | in a module | in the wide form |
//! |---|---|
//! | the first four bytes, sizes of blocks, zeros before what is aligned | left out |
//! | numbers of types, values and attributes | codes made of what they name (`known.rs`) |
//! | blocks of instructions, places of names and functions | the distance from the last one, or from where it is |
//! | words of the table of symbols | what is not expected of them (`symbols.rs`) |
//! | an index of many modules, in the order of digests | in the order of modules and names (`index.rs`) |
//! | | a last byte: 1 for such an index, 0 for everything else |
//!
//! What a record means is of no consequence for whether it comes back: where it is not what it was taken for, other codes stand
//! in its place, and are undone alike.

mod bits;
mod codes;
mod format;
#[cfg(any(all(test, feature = "all-formats"), feature = "fuzzing"))]
pub(super) mod fuzzing;
mod index;
mod known;
mod meaning;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod samples;
mod symbols;
#[cfg(test)]
mod tests;
mod walk;
mod way;

pub(super) use format::Bitcode;

use std::io::{self, BufRead, Cursor, Read};

use index::{Index, Numbers};
use walk::walk;
use way::{Narrowing, Widening};

/// How a module begins.
pub(crate) const MAGIC: [u8; 4] = *b"BC\xc0\xde";
/// Larger modules are not opened.
const PACKED_BYTES_MAX: usize = 16 << 20;
/// Nor are those whose wide form is larger.
const WIDE_BYTES_MAX: usize = 32 << 20;
/// The last byte of a wide form says what it is: a module as it stands, or an index whose values have other numbers.
const MODULE: u8 = 0;
const INDEX: u8 = 1;

/// Indexes are in memory several times, and so are smaller.
const INDEX_BYTES_MAX: usize = 8 << 20;
/// What is known of a module takes at most so much.
const KNOWN_BYTES: usize = 32 << 20;
/// What widening or narrowing takes in memory: that and both forms, in vectors that grow by doubling.
pub(crate) const MEMORY_BYTES: u64 = (2 * (PACKED_BYTES_MAX + WIDE_BYTES_MAX) + KNOWN_BYTES) as u64;

/// The outermost blocks of modules: the module, who made it, names, symbols.
const OUTER_BLOCKS: [u32; 4] = [8, 13, 23, 25];
/// What says which block begins, and its size.
const HEAD_BYTES: usize = 8;

/// How many outermost blocks the module has that begins here. None if none does.
pub(crate) fn blocks(bytes: &[u8]) -> Option<u8> {
    let mut rest = bytes.strip_prefix(&MAGIC)?;
    let mut count = 0;
    while let Some((head, after)) = rest.split_first_chunk()
        && let Some(size) = size(head)
        && let Some(after) = after.get(size..)
        && count < u8::MAX
    {
        count += 1;
        rest = after;
    }
    (count > 0).then_some(count)
}

/// The size of the outermost block with this head, if it is one.
fn size(head: &[u8; HEAD_BYTES]) -> Option<usize> {
    let [begin, words] =
        [0, 4].map(|at| head[at..].first_chunk().map_or(0, |word| u32::from_le_bytes(*word)));
    // Two bits say that a block begins, eight which one, four how many bits the numbers of its abbreviations have.
    let is_outer = begin & 3 == 1 && OUTER_BLOCKS.contains(&(begin >> 2 & 0xff)) && begin >> 13 == 0;
    let bytes = usize::try_from(words).ok()?.checked_mul(4)?;
    (is_outer && bytes <= PACKED_BYTES_MAX).then_some(bytes)
}

/// Reads the wide form of the module that a reader gives, and takes no more of it than so many outermost blocks.
pub(crate) struct Widened<R> {
    packed: Option<R>,
    blocks: u8,
    wide: Cursor<Vec<u8>>,
}

impl<R: BufRead> Widened<R> {
    pub(crate) fn new(packed: R, blocks: u8) -> Self {
        Self { packed: Some(packed), blocks, wide: Cursor::default() }
    }
}

impl<R: BufRead> Read for Widened<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(packed) = self.packed.take() {
            let module = load(packed, self.blocks)?;
            self.wide = Cursor::new(widen(&module).ok_or(io::ErrorKind::InvalidData)?);
        }
        self.wide.read(buffer)
    }
}

/// Reads a module's outermost blocks with their heads.
fn load(mut packed: impl Read, blocks: u8) -> io::Result<Vec<u8>> {
    let mut magic = [0; MAGIC.len()];
    packed.read_exact(&mut magic)?;
    let mut module = Vec::new();
    for _ in 0..blocks {
        let mut head = [0; HEAD_BYTES];
        packed.read_exact(&mut head)?;
        module.extend_from_slice(&head);
        let size = size(&head).filter(|size| module.len() + size <= PACKED_BYTES_MAX);
        let size = size.ok_or(io::ErrorKind::InvalidData)?;
        if packed.by_ref().take(size as u64).read_to_end(&mut module)? < size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    if magic == MAGIC { Ok(module) } else { Err(io::ErrorKind::InvalidData.into()) }
}

/// The wide form of outermost blocks.
fn widen(blocks: &[u8]) -> Option<Vec<u8>> {
    let (mut wide, index) = widen_with(blocks, &Numbers::default())?;
    if index.is_any() && wide.len() <= INDEX_BYTES_MAX {
        let numbers = index.by_name();
        let (renumbered, index) = widen_with(blocks, &numbers)?;
        if let Some(mut arranged) = index.arranged(&renumbered, &numbers) {
            arranged.push(INDEX);
            // Who made the index may number values otherwise.
            if narrow(&arranged).is_some_and(|module| module.strip_prefix(&MAGIC) == Some(blocks)) {
                return Some(arranged);
            }
        }
    }
    wide.push(MODULE);
    Some(wide)
}

fn widen_with(blocks: &[u8], numbers: &Numbers) -> Option<(Vec<u8>, Index)> {
    let mut way = Widening::new(blocks, WIDE_BYTES_MAX);
    let index = walk(&mut way, numbers)?;
    Some((way.into_bytes(), index))
}

/// The module with a wide form.
fn narrow(wide: &[u8]) -> Option<Vec<u8>> {
    let (kind, wide) = wide.split_last()?;
    let (module, index) = narrow_with(wide, &Numbers::default())?;
    match *kind {
        MODULE => Some(module),
        INDEX if wide.len() <= 2 * INDEX_BYTES_MAX => {
            let numbers = index.by_digest();
            Some(narrow_with(&index.arranged(wide, &numbers)?, &numbers)?.0)
        }
        _ => None,
    }
}

fn narrow_with(wide: &[u8], numbers: &Numbers) -> Option<(Vec<u8>, Index)> {
    let mut way = Narrowing::new(wide, MAGIC);
    let index = walk(&mut way, numbers)?;
    Some((way.into_bytes(), index))
}

/// Makes a module again from its wide form.
#[derive(Default)]
pub(crate) struct Narrower {
    wide: Vec<u8>,
}

impl Narrower {
    /// Takes the next part of the wide form. False if it is too large to be one.
    pub(crate) fn feed(&mut self, wide: &[u8]) -> bool {
        self.wide.extend_from_slice(wide);
        self.wide.len() <= WIDE_BYTES_MAX
    }

    /// The module. None if it was no wide form.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        narrow(&self.wide)
    }
}
