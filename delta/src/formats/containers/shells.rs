//! The layout of a file's containers, and its encoding in a delta.
//!
//! A file alternates between verbatim and compressed ranges, and so do the contents of each compressed range.
//! Containers are listed depth first, with one column of LEB128 numbers per attribute so that similar values are
//! adjacent:
//!
//! | numbers | meaning |
//! |---|---|
//! | 3 | count of all containers; count of top-level ones; bytes after the last top-level one |
//! | methods | count, then each as in `method.rs` |
//! | 1 each | method index |
//! | 1 each | count of directly nested containers |
//! | 1 each | bytes since the previous container, or since the start of the parent |
//! | 1 each | bytes after the last nested container, or the whole contents if there is none |
//! | 1 each with nested containers | size of the contents |
//! | 2 each for deflate | sizes of the token and block corrections |
//! | … | all token corrections, then all block corrections |

use std::collections::BTreeMap;

use super::deflate::Notes;
use super::method::{Check, Method};
use super::{DEPTH_MAX, NOTES_BYTES_MAX, SHELLS_MAX};
use crate::error::Reason;
use crate::numbers;

/// One compressed range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shell {
    /// Verbatim bytes before this container, since the previous one.
    pub(crate) gap: u64,
    pub(crate) method: Method,
    /// Empty unless the method is deflate.
    pub(crate) notes: Notes,
    /// Size of the contents, with nested containers still compressed.
    pub(crate) size: u64,
    /// The layout of the contents.
    pub(crate) chain: Chain,
}

/// The containers in a file, or in another container's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain {
    /// In file order.
    pub(crate) shells: Vec<Shell>,
    /// Verbatim bytes after the last container.
    pub(crate) tail: u64,
}

impl Chain {
    /// The size with everything decompressed. `None` on overflow.
    pub(crate) fn plain_bytes(&self) -> Option<u64> {
        self.shells.iter().try_fold(self.tail, |sum, shell| {
            sum.checked_add(shell.gap)?.checked_add(shell.chain.plain_bytes()?)
        })
    }

    /// Peak memory, given the `cost` of each method.
    pub(crate) fn memory_bytes(&self, of: fn(Method) -> u64) -> u64 {
        let each = self.shells.iter().map(|shell| of(shell.method) + shell.chain.memory_bytes(of));
        each.max().unwrap_or(0)
    }

    fn depth_first<'a>(&'a self, into: &mut Vec<&'a Shell>) {
        for shell in &self.shells {
            into.push(shell);
            shell.chain.depth_first(into);
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let mut all = Vec::new();
        self.depth_first(&mut all);
        numbers::put(out, all.len() as u64);
        numbers::put(out, self.shells.len() as u64);
        numbers::put(out, self.tail);
        let mut methods = BTreeMap::new();
        all.iter().for_each(|shell| {
            methods.insert(shell.method, 0);
        });
        numbers::put(out, methods.len() as u64);
        for (place, (method, number)) in methods.iter_mut().enumerate() {
            *number = place as u64;
            method.put(out);
        }
        let mut column = |of: &dyn Fn(&Shell) -> Option<u64>| {
            all.iter().filter_map(|shell| of(shell)).for_each(|number| numbers::put(out, number));
        };
        column(&|shell| methods.get(&shell.method).copied());
        column(&|shell| Some(shell.chain.shells.len() as u64));
        column(&|shell| Some(shell.gap));
        column(&|shell| Some(shell.chain.tail));
        column(&|shell| (!shell.chain.shells.is_empty()).then_some(shell.size));
        column(&|shell| has_notes(shell.method).then_some(shell.notes.tokens.len() as u64));
        column(&|shell| has_notes(shell.method).then_some(shell.notes.blocks.len() as u64));
        all.iter().for_each(|shell| out.extend_from_slice(&shell.notes.tokens));
        all.iter().for_each(|shell| out.extend_from_slice(&shell.notes.blocks));
    }

    /// Decodes an untrusted layout and advances `bytes` past it.
    pub(crate) fn take(bytes: &mut &[u8]) -> Result<Self, Reason> {
        let count = numbers::take_at_most(bytes, SHELLS_MAX as u64, "containers in a file")?;
        let outer = numbers::take_at_most(bytes, count, "containers in a file")?;
        let tail = numbers::take(bytes)?;
        let kinds = numbers::take_at_most(bytes, count, "kinds of containers")?;
        let methods: Vec<Method> = (0..kinds).map(|_| Method::take(bytes)).collect::<Result<_, _>>()?;
        let mut column = |most: u64| -> Result<Vec<u64>, Reason> {
            (0..count).map(|_| numbers::take_at_most(bytes, most, "units in a container")).collect()
        };
        let kind = column(kinds.saturating_sub(1))?;
        let inner = column(count)?;
        let gap = column(SIZE_MAX)?;
        let tails = column(SIZE_MAX)?;
        let mut shells = Vec::with_capacity(whole(count));
        for place in 0..whole(count) {
            let method =
                *methods.get(whole(kind[place])).ok_or(Reason::Malformed("invalid container method"))?;
            let chain = Chain { shells: Vec::new(), tail: tails[place] };
            shells.push(Shell {
                gap: gap[place],
                method,
                notes: Notes::default(),
                size: tails[place],
                chain,
            });
        }
        for (shell, _) in shells.iter_mut().zip(&inner).filter(|(_, inner)| **inner > 0) {
            shell.size = numbers::take_at_most(bytes, SIZE_MAX, "bytes in a container")?;
        }
        take_notes(&mut shells, bytes)?;
        let mut rest = shells.into_iter().zip(inner.into_iter().map(whole));
        let shells = nest(&mut rest, whole(outer), DEPTH_MAX)?;
        if rest.next().is_some() {
            return Err(Reason::Malformed("a nested container has no parent"));
        }
        Ok(Self { shells, tail })
    }
}

/// Larger than any real size, and small enough that sums cannot overflow.
const SIZE_MAX: u64 = 1 << 40;

/// For numbers that have already been bounds-checked.
fn whole(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn has_notes(method: Method) -> bool {
    matches!(method, Method::Deflate { .. })
}

fn take_notes(shells: &mut [Shell], bytes: &mut &[u8]) -> Result<(), Reason> {
    let noted = || shells.iter().filter(|shell| has_notes(shell.method)).count();
    let mut left = NOTES_BYTES_MAX as u64;
    let mut sizes = Vec::with_capacity(2 * noted());
    for _ in 0..2 * noted() {
        let size = numbers::take_at_most(bytes, left, "bytes of container corrections")?;
        left -= size;
        sizes.push(whole(size));
    }
    let (tokens, blocks) = sizes.split_at(noted());
    let mut take = |size: &usize| {
        let (part, rest) = bytes.split_at_checked(*size).ok_or(Reason::Truncated)?;
        *bytes = rest;
        Ok::<_, Reason>(part.to_vec())
    };
    let mut noted: Vec<&mut Shell> = shells.iter_mut().filter(|shell| has_notes(shell.method)).collect();
    for (shell, size) in noted.iter_mut().zip(tokens) {
        shell.notes.tokens = take(size)?;
    }
    for (shell, size) in noted.iter_mut().zip(blocks) {
        shell.notes.blocks = take(size)?;
    }
    Ok(())
}

/// Rebuilds the tree from a depth-first list of containers and their child counts.
fn nest(
    rest: &mut impl Iterator<Item = (Shell, usize)>,
    count: usize,
    depth: usize,
) -> Result<Vec<Shell>, Reason> {
    if count > 0 && depth == 0 {
        return Err(Reason::Malformed("containers are nested too deeply"));
    }
    let mut shells = Vec::new();
    for _ in 0..count {
        let (mut shell, inner) = rest.next().ok_or(Reason::Malformed("a container is missing"))?;
        shell.chain.shells = nest(rest, inner, depth - 1)?;
        shells.push(shell);
    }
    Ok(shells)
}

/// The size of the checksum that follows a stream.
pub(crate) fn check_bytes(method: Method) -> usize {
    match method {
        Method::Deflate { check, .. } => check.bytes(),
        _ => Check::None.bytes(),
    }
}
