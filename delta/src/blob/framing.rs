//! The header and trailer of a tree delta: both digests, the new tree and the plan. All are validated before any file
//! is written.

use std::io::{self, Write};

use blake3::Hash;

use super::body;
use super::budget::WorkBudget;
use super::files::{File, files};
use super::plan::{self, PlannedGroup};
use crate::access::{ReadAt, ScratchMemory};
use crate::error::Reason;
use crate::limits::{Limits, PLAN_BYTES_MAX, TREE_ENCODING_BYTES_MAX};
use crate::options::Options;
use crate::reading::Subrange;
use crate::tree::{Tree, TreeError};

pub const DELTA_MAGIC: [u8; 6] = *b"GSDELT";
/// The format that this crate writes and reads.
pub const DELTA_VERSION: u16 = 3;

/// The base that a plan is encoded against.
const EMPTY: &Vec<u8> = &Vec::new();

const HEADER_BYTES: u64 = 6 + 2 + 32 + 32;
const TRAILER_BYTES: u64 = 4 * 4;

pub(super) fn write_header(old: &Tree, new: &Tree, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&DELTA_MAGIC)?;
    out.write_all(&DELTA_VERSION.to_le_bytes())?;
    out.write_all(old.digest().as_bytes())?;
    out.write_all(new.digest().as_bytes())
}

/// Writes the index, the plan and their sizes.
pub(super) fn write_trailer(
    old: &Tree,
    new: &Tree,
    plan: &[PlannedGroup],
    options: &Options,
    out: &mut impl Write,
) -> io::Result<()> {
    let encoding = new.encode();
    let index = body::make(&old.encode(), &encoding, options, &mut |_| {})?;
    let plan = plan::encode(plan);
    let packed = body::make(EMPTY, &plan, options, &mut |_| {})?;
    out.write_all(&index)?;
    out.write_all(&packed)?;
    for part in [&encoding, &index, &plan, &packed] {
        let bytes = u32::try_from(part.len()).expect("BUG: a part beyond TREE_ENCODING_BYTES_MAX");
        out.write_all(&bytes.to_le_bytes())?;
    }
    Ok(())
}

/// A delta whose header and trailer have been validated.
pub(crate) struct ParsedDelta<'a, D: ?Sized> {
    delta: &'a D,
    pub(crate) new: Tree,
    pub(crate) plan: Vec<PlannedGroup>,
    pub(crate) container_memory_bytes: u64,
    /// The index and the plan.
    pub(super) parts: [TrailerPart; 2],
}

/// Sizes of the index or the plan, for inspection.
#[derive(Clone, Copy)]
pub(super) struct TrailerPart {
    pub(super) name: &'static str,
    pub(super) raw_bytes: u64,
    pub(super) packed_bytes: u64,
}

impl<'a, D: ReadAt + ?Sized> ParsedDelta<'a, D> {
    /// Parses the header and trailer and checks them against `old`, `expected` and `limits`.
    pub(crate) fn read(old: &Tree, delta: &'a D, expected: &Hash, limits: &Limits) -> Result<Self, Reason> {
        check_limit("bytes of delta", delta.size(), limits.delta_bytes)?;
        let encoding = old.encode();
        read_header(blake3::hash(&encoding), expected, delta)?;
        let trailer = Trailer::read(delta)?;
        let new = trailer.read_index(&encoding, expected, delta)?;
        drop(encoding);
        check_limit("bytes of new files", new.bytes(), limits.new_bytes)?;
        check_limit("entries of the new tree", new.entries().len() as u64, u64::from(limits.entries))?;
        let plan = plan::decode(&trailer.read_plan(delta)?, old, &new)?;
        trailer.check_bodies(&plan)?;
        let container_memory_bytes = limits.container_memory_bytes;
        Ok(Self { delta, new, plan, container_memory_bytes, parts: trailer.parts() })
    }

    /// The new files that no group makes: an old file has their content, or they are empty.
    pub(crate) fn copies(&self) -> impl Iterator<Item = File<'_>> {
        let mut is_built = vec![false; self.new.entries().len()];
        for at in self.plan.iter().flat_map(|group| &group.files) {
            if let Some(is_built) = is_built.get_mut(*at as usize) {
                *is_built = true;
            }
        }
        files(&self.new).filter(move |file| is_built.get(file.at as usize) == Some(&false))
    }

    /// Whether a group makes any file whose content is wanted.
    pub(crate) fn makes_any(&self, group: &PlannedGroup, is_wanted: &dyn Fn(&Hash) -> bool) -> bool {
        group.files(&self.new).any(|file| is_wanted(file.digest))
    }

    /// The groups and their bodies, in order.
    pub(crate) fn groups(&self) -> impl Iterator<Item = (&PlannedGroup, Subrange<&'a D>)> {
        self.plan.iter().scan(HEADER_BYTES, |start, group| {
            let body = Subrange::new(self.delta, *start, group.bytes)?;
            *start += group.bytes;
            Some((group, body))
        })
    }
}

fn check_limit(what: &'static str, found: u64, limit: u64) -> Result<(), Reason> {
    if found > limit { Err(Reason::Limit { what, found, limit }) } else { Ok(()) }
}

/// The new tree's digest as stated in the header, unverified.
pub(super) fn target_digest(delta: &(impl ReadAt + ?Sized)) -> Result<Hash, Reason> {
    array(delta, 40).map(Hash::from_bytes)
}

fn read_header(here: Hash, expected: &Hash, delta: &(impl ReadAt + ?Sized)) -> Result<(), Reason> {
    if array(delta, 0)? != DELTA_MAGIC {
        return Err(Reason::NotADelta);
    }
    let version = u16::from_le_bytes(array(delta, 6)?);
    if version != DELTA_VERSION {
        return Err(Reason::Version(version));
    }
    let from = Hash::from_bytes(array(delta, 8)?);
    if from != here {
        return Err(Reason::OtherOld { found: from, here });
    }
    let to = Hash::from_bytes(array(delta, 40)?);
    if to != *expected {
        return Err(Reason::OtherNew { found: to, expected: *expected });
    }
    Ok(())
}

/// Offsets and sizes of the index and the plan.
struct Trailer {
    index_start: u64,
    index_bytes: u64,
    encoding_bytes: u64,
    plan_start: u64,
    plan_bytes: u64,
    packed_bytes: u64,
}

impl Trailer {
    fn read(delta: &(impl ReadAt + ?Sized)) -> Result<Self, Reason> {
        let end = delta.size().checked_sub(TRAILER_BYTES).ok_or(Reason::Truncated)?;
        let size = |at: u64| Ok::<_, Reason>(u32::from_le_bytes(array(delta, end + 4 * at)?));
        let encoding_bytes = size(0)?;
        if encoding_bytes as usize > TREE_ENCODING_BYTES_MAX {
            return Err(Reason::Tree(TreeError::TooLarge {
                what: "bytes of encoding",
                found: u64::from(encoding_bytes),
                limit: TREE_ENCODING_BYTES_MAX as u64,
            }));
        }
        let index_bytes = u64::from(size(1)?);
        let plan_bytes = size(2)?;
        let packed_bytes = u64::from(size(3)?);
        check_limit("bytes of plan", u64::from(plan_bytes), PLAN_BYTES_MAX as u64)?;
        let plan_start = end.checked_sub(packed_bytes).ok_or(Reason::Truncated)?;
        let index_start = plan_start.checked_sub(index_bytes).ok_or(Reason::Truncated)?;
        Ok(Self {
            index_start,
            index_bytes,
            encoding_bytes: u64::from(encoding_bytes),
            plan_start,
            plan_bytes: u64::from(plan_bytes),
            packed_bytes,
        })
    }

    fn parts(&self) -> [TrailerPart; 2] {
        let Self { index_bytes, encoding_bytes, plan_bytes, packed_bytes, .. } = *self;
        [
            TrailerPart { name: "index", raw_bytes: encoding_bytes, packed_bytes: index_bytes },
            TrailerPart { name: "plan", raw_bytes: plan_bytes, packed_bytes },
        ]
    }

    /// Decodes the new tree. It is a patch against the old tree's encoding, because both are mostly incompressible
    /// digests.
    fn read_index(
        &self,
        old: &[u8],
        expected: &Hash,
        delta: &(impl ReadAt + ?Sized),
    ) -> Result<Tree, Reason> {
        let body = Subrange::new(delta, self.index_start, self.index_bytes).ok_or(Reason::Truncated)?;
        let mut encoding = Vec::new();
        let work = &mut WorkBudget::small();
        body::apply(&old, &body, &ScratchMemory, 0, work, &mut encoding, self.encoding_bytes)?;
        if blake3::hash(&encoding) != *expected {
            return Err(Reason::Malformed("its index does not match its digest"));
        }
        Ok(Tree::decode(&encoding)?)
    }

    fn read_plan(&self, delta: &(impl ReadAt + ?Sized)) -> Result<Vec<u8>, Reason> {
        let packed = Subrange::new(delta, self.plan_start, self.packed_bytes).ok_or(Reason::Truncated)?;
        let mut plan = Vec::new();
        let work = &mut WorkBudget::small();
        body::apply(EMPTY, &packed, &ScratchMemory, 0, work, &mut plan, self.plan_bytes)?;
        Ok(plan)
    }

    /// The bodies must exactly fill the space between the header and the index.
    fn check_bodies(&self, plan: &[PlannedGroup]) -> Result<(), Reason> {
        let end = plan.iter().try_fold(HEADER_BYTES, |end, group| end.checked_add(group.bytes));
        if end != Some(self.index_start) {
            return Err(Reason::Malformed("its body sizes do not add up"));
        }
        Ok(())
    }
}

fn array<const N: usize>(delta: &(impl ReadAt + ?Sized), at: u64) -> Result<[u8; N], Reason> {
    let mut bytes = [0; N];
    delta.read_exact_at(&mut bytes, at).map_err(Reason::from_delta)?;
    Ok(bytes)
}
