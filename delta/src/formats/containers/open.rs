//! Chooses which containers of an old and a new file to open, and produces both plain forms and layouts.

use std::collections::HashSet;
use std::io::{self, Write};

use super::buffer::CompressedBuffer;
use super::find::{FoundStream, ScanBudget, find};
use super::infer::SettingsFinder;
use super::layout::{Container, ContainerLayout};
use super::method::Method;
use super::{CORRECTION_BYTES_MAX, deflate::Corrections};
use crate::access::ReadAt;

#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenLimits {
    /// Maximum size of either plain form.
    pub(crate) plain_bytes_max: u64,
    /// Maximum memory for decompressing or recompressing when the delta is applied.
    pub(crate) memory_bytes_max: u64,
}

#[derive(Debug)]
pub(crate) struct OpenedFile {
    pub(crate) plain: CompressedBuffer,
    pub(crate) layout: ContainerLayout,
}

/// Opens the containers that differ between the files. `None` unless both have one that can be opened. Fails only if
/// buffering a plain form does.
pub(crate) fn open(
    old: &[u8],
    new: &[u8],
    options: OpenLimits,
) -> io::Result<Option<(OpenedFile, OpenedFile)>> {
    let mut old_found = find(old, 0, &mut ScanBudget::new(old, options.plain_bytes_max));
    if old_found.is_empty() {
        return Ok(None);
    }
    let mut new_found = find(new, 0, &mut ScanBudget::new(new, options.plain_bytes_max));
    let same: HashSet<_> = digests(&old_found).intersection(&digests(&new_found)).copied().collect();
    remove_shared(&mut old_found, &same);
    remove_shared(&mut new_found, &same);
    let mut finder = SettingsFinder::new(CORRECTION_BYTES_MAX);
    let new_layout = retain_reproducible(new, &mut new_found, &mut finder, options.memory_bytes_max);
    let mut kinds = HashSet::new();
    collect_method_tags(&new_layout, 0, &mut kinds);
    let old_layout = retain_comparable(old.len(), &mut old_found, 0, &kinds, options.memory_bytes_max);
    if old_layout.containers.is_empty() || new_layout.containers.is_empty() {
        return Ok(None);
    }
    let opened = |file, found, layout| {
        let mut plain = CompressedBuffer::new();
        flatten(file, found, &mut plain)?;
        io::Result::Ok((plain.size() <= options.plain_bytes_max).then_some(OpenedFile { plain, layout }))
    };
    let old = opened(old, old_found, old_layout)?;
    let new = opened(new, new_found, new_layout)?;
    Ok(old.zip(new))
}

fn digests(found: &[FoundStream]) -> HashSet<blake3::Hash> {
    let mut all: HashSet<_> = found.iter().map(|found| found.digest).collect();
    found.iter().for_each(|found| all.extend(digests(&found.inner)));
    all
}

/// Streams that occur in both files stay closed.
fn remove_shared(found: &mut Vec<FoundStream>, same: &HashSet<blake3::Hash>) {
    found.retain(|found| !same.contains(&found.digest));
    found.iter_mut().for_each(|found| remove_shared(&mut found.inner, same));
}

/// Keeps the streams that can be reproduced exactly and returns their layout.
fn retain_reproducible(
    file: &[u8],
    found: &mut Vec<FoundStream>,
    finder: &mut SettingsFinder,
    memory_bytes: u64,
) -> ContainerLayout {
    let mut layout = ContainerLayout::default();
    let mut after = 0;
    found.retain_mut(|found| {
        let compressed = &file[found.compressed.clone()];
        let Some((method, corrections)) = finder.infer(compressed, found, memory_bytes) else { return false };
        let left = memory_bytes - method.encoder_memory_bytes();
        let inner = retain_reproducible(&found.plain, &mut found.inner, finder, left);
        layout.containers.push(container(found, after, method, corrections, inner));
        after = found.end();
        true
    });
    layout.tail = (file.len() - after) as u64;
    layout
}

/// Keeps the old file's streams whose method is also opened in the new file at the same depth.
fn retain_comparable(
    bytes: usize,
    found: &mut Vec<FoundStream>,
    depth: usize,
    kinds: &HashSet<(usize, u8)>,
    memory_bytes: u64,
) -> ContainerLayout {
    let mut layout = ContainerLayout::default();
    let mut after = 0;
    found.retain_mut(|found| {
        let method = found.method.for_decompression(found.plain.len() as u64);
        let needed = method.decoder_memory_bytes();
        if !kinds.contains(&(depth, method_tag(method))) || needed > memory_bytes {
            return false;
        }
        let inner =
            retain_comparable(found.plain.len(), &mut found.inner, depth + 1, kinds, memory_bytes - needed);
        layout.containers.push(container(found, after, method, Corrections::default(), inner));
        after = found.end();
        true
    });
    layout.tail = (bytes - after) as u64;
    layout
}

fn container(
    found: &FoundStream,
    after: usize,
    method: Method,
    corrections: Corrections,
    layout: ContainerLayout,
) -> Container {
    Container {
        gap: (found.compressed.start - after) as u64,
        method,
        corrections,
        size: found.plain.len() as u64,
        layout,
    }
}

fn collect_method_tags(layout: &ContainerLayout, depth: usize, kinds: &mut HashSet<(usize, u8)>) {
    for container in &layout.containers {
        kinds.insert((depth, method_tag(container.method)));
        collect_method_tags(&container.layout, depth + 1, kinds);
    }
}

/// Identifies the compressor, ignoring its settings.
fn method_tag(method: Method) -> u8 {
    let mut bytes = Vec::new();
    method.encode(&mut bytes);
    bytes[0]
}

/// Writes the plain form, freeing each stream once it is written.
fn flatten(file: &[u8], found: Vec<FoundStream>, plain: &mut CompressedBuffer) -> io::Result<()> {
    let mut after = 0;
    for found in found {
        plain.write_all(&file[after..found.compressed.start])?;
        after = found.end();
        flatten(&found.plain, found.inner, plain)?;
    }
    plain.write_all(&file[after..])
}
