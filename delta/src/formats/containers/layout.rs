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

use super::deflate::Corrections;
use super::method::{Method, Trailer};
use super::{CONTAINERS_MAX, CORRECTION_BYTES_MAX, DEPTH_MAX};
use crate::error::Reason;
use crate::numbers;

/// One compressed range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    /// Verbatim bytes before this container, since the previous one.
    pub(crate) gap: u64,
    pub(crate) method: Method,
    /// Empty unless the method is deflate.
    pub(crate) corrections: Corrections,
    /// Size of the contents, with nested containers still compressed.
    pub(crate) size: u64,
    /// The layout of the contents.
    pub(crate) layout: ContainerLayout,
}

/// The containers in a file, or in another container's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerLayout {
    /// In file order.
    pub(crate) containers: Vec<Container>,
    /// Verbatim bytes after the last container.
    pub(crate) tail: u64,
}

impl ContainerLayout {
    /// The size with everything decompressed. `None` on overflow.
    pub(crate) fn plain_bytes(&self) -> Option<u64> {
        self.containers.iter().try_fold(self.tail, |sum, container| {
            sum.checked_add(container.gap)?.checked_add(container.layout.plain_bytes()?)
        })
    }

    /// Peak memory, given the `cost` of each method.
    pub(crate) fn memory_bytes(&self, cost: fn(Method) -> u64) -> u64 {
        let each = self
            .containers
            .iter()
            .map(|container| cost(container.method) + container.layout.memory_bytes(cost));
        each.max().unwrap_or(0)
    }

    fn depth_first<'a>(&'a self, into: &mut Vec<&'a Container>) {
        for container in &self.containers {
            into.push(container);
            container.layout.depth_first(into);
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut all = Vec::new();
        self.depth_first(&mut all);
        numbers::put(out, all.len() as u64);
        numbers::put(out, self.containers.len() as u64);
        numbers::put(out, self.tail);
        let mut methods = BTreeMap::new();
        all.iter().for_each(|container| {
            methods.insert(container.method, 0);
        });
        numbers::put(out, methods.len() as u64);
        for (index, (method, number)) in methods.iter_mut().enumerate() {
            *number = index as u64;
            method.encode(out);
        }
        let mut column = |of: &dyn Fn(&Container) -> Option<u64>| {
            all.iter().filter_map(|container| of(container)).for_each(|number| numbers::put(out, number));
        };
        column(&|container| methods.get(&container.method).copied());
        column(&|container| Some(container.layout.containers.len() as u64));
        column(&|container| Some(container.gap));
        column(&|container| Some(container.layout.tail));
        column(&|container| (!container.layout.containers.is_empty()).then_some(container.size));
        column(&|container| {
            has_corrections(container.method).then_some(container.corrections.tokens.len() as u64)
        });
        column(&|container| {
            has_corrections(container.method).then_some(container.corrections.blocks.len() as u64)
        });
        all.iter().for_each(|container| out.extend_from_slice(&container.corrections.tokens));
        all.iter().for_each(|container| out.extend_from_slice(&container.corrections.blocks));
    }

    /// Decodes an untrusted layout and advances `bytes` past it.
    pub(crate) fn decode(bytes: &mut &[u8]) -> Result<Self, Reason> {
        let count = numbers::take_at_most(bytes, CONTAINERS_MAX as u64, "containers in a file")?;
        let outer = numbers::take_at_most(bytes, count, "containers in a file")?;
        let tail = numbers::take(bytes)?;
        let kinds = numbers::take_at_most(bytes, count, "kinds of containers")?;
        let methods: Vec<Method> = (0..kinds).map(|_| Method::decode(bytes)).collect::<Result<_, _>>()?;
        let mut column = |max: u64| -> Result<Vec<u64>, Reason> {
            (0..count).map(|_| numbers::take_at_most(bytes, max, "units in a container")).collect()
        };
        let kind = column(kinds.saturating_sub(1))?;
        let inner = column(count)?;
        let gap = column(SIZE_MAX)?;
        let tails = column(SIZE_MAX)?;
        let mut containers = Vec::with_capacity(to_usize(count));
        for index in 0..to_usize(count) {
            let method =
                *methods.get(to_usize(kind[index])).ok_or(Reason::Malformed("invalid container method"))?;
            let layout = ContainerLayout { containers: Vec::new(), tail: tails[index] };
            containers.push(Container {
                gap: gap[index],
                method,
                corrections: Corrections::default(),
                size: tails[index],
                layout,
            });
        }
        for (container, _) in containers.iter_mut().zip(&inner).filter(|(_, inner)| **inner > 0) {
            container.size = numbers::take_at_most(bytes, SIZE_MAX, "bytes in a container")?;
        }
        take_corrections(&mut containers, bytes)?;
        let mut rest = containers.into_iter().zip(inner.into_iter().map(to_usize));
        let containers = nest(&mut rest, to_usize(outer), DEPTH_MAX)?;
        if rest.next().is_some() {
            return Err(Reason::Malformed("a nested container has no parent"));
        }
        Ok(Self { containers, tail })
    }
}

/// Larger than any real size, and small enough that sums cannot overflow.
const SIZE_MAX: u64 = 1 << 40;

/// For numbers that have already been bounds-checked.
fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

fn has_corrections(method: Method) -> bool {
    matches!(method, Method::Deflate { .. })
}

fn take_corrections(containers: &mut [Container], bytes: &mut &[u8]) -> Result<(), Reason> {
    let deflate_count = || containers.iter().filter(|container| has_corrections(container.method)).count();
    let mut left = CORRECTION_BYTES_MAX as u64;
    let mut sizes = Vec::with_capacity(2 * deflate_count());
    for _ in 0..2 * deflate_count() {
        let size = numbers::take_at_most(bytes, left, "bytes of container corrections")?;
        left -= size;
        sizes.push(to_usize(size));
    }
    let (tokens, blocks) = sizes.split_at(deflate_count());
    let mut take = |size: &usize| {
        let (part, rest) = bytes.split_at_checked(*size).ok_or(Reason::Truncated)?;
        *bytes = rest;
        Ok::<_, Reason>(part.to_vec())
    };
    let mut deflated: Vec<&mut Container> =
        containers.iter_mut().filter(|container| has_corrections(container.method)).collect();
    for (container, size) in deflated.iter_mut().zip(tokens) {
        container.corrections.tokens = take(size)?;
    }
    for (container, size) in deflated.iter_mut().zip(blocks) {
        container.corrections.blocks = take(size)?;
    }
    Ok(())
}

/// Rebuilds the tree from a depth-first list of containers and their child counts.
fn nest(
    rest: &mut impl Iterator<Item = (Container, usize)>,
    count: usize,
    depth: usize,
) -> Result<Vec<Container>, Reason> {
    if count > 0 && depth == 0 {
        return Err(Reason::Malformed("containers are nested too deeply"));
    }
    let mut containers = Vec::new();
    for _ in 0..count {
        let (mut container, inner) = rest.next().ok_or(Reason::Malformed("a container is missing"))?;
        container.layout.containers = nest(rest, inner, depth - 1)?;
        containers.push(container);
    }
    Ok(containers)
}

/// The size of the checksum that follows a stream.
pub(crate) fn trailer_bytes(method: Method) -> usize {
    match method {
        Method::Deflate { check, .. } => check.bytes(),
        _ => Trailer::None.bytes(),
    }
}
