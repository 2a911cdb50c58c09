//! The [`Format`] for containers: a patch body between the plain forms of two files.
//!
//! After its tag, the body holds:
//! - two streams: the container layouts of the old and the new file (`layout.rs`);
//! - windows that turn the old plain form into the new one.

use std::io::{self, Write};

use super::{ContainerLayout, Method, RecompressingReader, decompress};
use crate::access::{ReadAt, Scratch, ScratchFile, view};
use crate::codec::{SectionReader, StoredStream};
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyCodec, BodyHeader, Candidate, copy_all_exact};
use crate::limits::{CHAIN_BYTES_MAX, NUMBERS_WINDOW_LOG, OPENED_FILE_BYTES_MAX, PLAIN_BYTES_MAX};
use crate::windows::{BodyApplier, BodyWriter, Inspector};

/// Maximum size of either plain form while diffing.
const OPENED_PLAIN_BYTES_MAX: u64 = 768 << 20;

/// If the layouts exceed both this size and 1/`LAYOUT_DIVISOR` of the body, the files are also diffed unopened.
const SMALL_LAYOUT_BYTES: usize = 4 << 10;
const LAYOUT_DIVISOR: usize = 64;
/// Small files with a tiny body are also diffed unopened, because the layouts may be most of it.
const TINY_BODY_BYTES: usize = 1 << 10;
const SMALL_FILE_BYTES: u64 = 4 << 20;

pub(crate) struct Containers;

impl Format for Containers {
    fn body_codec(&self) -> Option<&dyn BodyCodec> {
        Some(self)
    }
}

impl BodyCodec for Containers {
    /// Diffs the plain forms, if both files have containers that can be opened and reproduced.
    fn make(
        &self,
        old: &dyn ReadAt,
        new: &dyn ReadAt,
        mut body: BodyWriter<'_, '_>,
    ) -> io::Result<Option<Candidate>> {
        if old.size().max(new.size()) > OPENED_FILE_BYTES_MAX {
            return Ok(None);
        }
        let limits = super::OpenLimits {
            plain_bytes_max: OPENED_PLAIN_BYTES_MAX,
            memory_bytes_max: body.options.container_memory_bytes,
        };
        let opened = super::open(&view(old, 0..old.size())?, &view(new, 0..new.size())?, limits)?;
        let new_bytes = new.size();
        let Some((old, new)) = opened else { return Ok(None) };
        for layout in [&old.layout, &new.layout] {
            let mut encoded = Vec::new();
            layout.encode(&mut encoded);
            body.put_stream(&encoded)?;
        }
        let layout_bytes = body.bytes.len();
        let body = body.finish(&old.plain, &new.plain, None)?;
        let is_final = layout_bytes <= (body.len() / LAYOUT_DIVISOR).max(SMALL_LAYOUT_BYTES)
            && (body.len() > TINY_BODY_BYTES || new_bytes > SMALL_FILE_BYTES);
        Ok(Some(if is_final { Candidate::Final(body) } else { Candidate::IfSmaller(body) }))
    }

    fn read(
        &self,
        section: &mut SectionReader<'_>,
        delta: &dyn ReadAt,
        _: u64,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason> {
        let (old, old_stream) = read_layout(section, delta)?;
        let (new, new_stream) = read_layout(section, delta)?;
        let plain = new.plain_bytes().filter(|bytes| *bytes <= PLAIN_BYTES_MAX);
        let new_plain_bytes = plain.ok_or(Reason::Malformed("a plain form is too large"))?;
        Ok(Box::new(ContainersHeader {
            old,
            new,
            streams: [old_stream, new_stream],
            new_plain_bytes,
            new_bytes,
        }))
    }
}

struct ContainersHeader {
    old: ContainerLayout,
    new: ContainerLayout,
    streams: [StoredStream; 2],
    new_plain_bytes: u64,
    new_bytes: u64,
}

impl BodyHeader for ContainersHeader {
    fn window_bytes(&self) -> u64 {
        self.new_plain_bytes
    }

    fn plain_bytes(&self) -> u64 {
        self.old.plain_bytes().unwrap_or(u64::MAX).saturating_add(self.new_plain_bytes)
    }

    fn inspect(&self, report: &mut Inspector) {
        for (name, stream) in ["old containers", "new containers"].into_iter().zip(&self.streams) {
            report.add_stream(name, stream);
        }
        count_containers(&self.new, report);
        let mut at = 0_u64;
        for container in &self.new.containers {
            at = at.saturating_add(container.gap);
            let bytes = container.layout.plain_bytes().unwrap_or_default();
            report.mark_opened(at, bytes);
            at = at.saturating_add(bytes);
        }
        report.container_memory(self.memory_bytes());
    }

    fn apply(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason> {
        let plain = self.decompress_old(applier.old, applier.scratch, applier.container_memory_bytes)?;
        let reader = applier.into_reader(&*plain);
        copy_all_exact(RecompressingReader::new(self.new, reader), new, self.new_bytes)
    }
}

impl ContainersHeader {
    /// Peak memory for decompressing the old file or recompressing the new one.
    fn memory_bytes(&self) -> u64 {
        self.old
            .memory_bytes(Method::decoder_memory_bytes)
            .max(self.new.memory_bytes(Method::encoder_memory_bytes))
    }

    /// Writes the plain form of the old file to scratch space.
    fn decompress_old(
        &self,
        old: &dyn ReadAt,
        scratch: &dyn Scratch,
        memory_bytes: u64,
    ) -> Result<Box<dyn ScratchFile>, Reason> {
        let found = self.memory_bytes();
        if found > memory_bytes {
            return Err(Reason::Limit { what: "bytes of memory for containers", found, limit: memory_bytes });
        }
        if self.old.plain_bytes().is_none_or(|bytes| bytes > PLAIN_BYTES_MAX) {
            return Err(Reason::Malformed("a plain form is too large"));
        }
        let mut plain = scratch.file().map_err(Reason::Write)?;
        decompress(old, &self.old, &mut *plain)?;
        plain.flush().map_err(Reason::Write)?;
        Ok(plain)
    }
}

fn read_layout(
    section: &mut SectionReader<'_>,
    delta: &dyn ReadAt,
) -> Result<(ContainerLayout, StoredStream), Reason> {
    let stream = StoredStream::locate(section, CHAIN_BYTES_MAX)?;
    let encoded = stream.decompress_all(delta, &[], NUMBERS_WINDOW_LOG)?;
    let mut rest = &encoded[..];
    let layout = ContainerLayout::decode(&mut rest)?;
    if rest.is_empty() {
        Ok((layout, stream))
    } else {
        Err(Reason::Malformed("trailing bytes after the container layout"))
    }
}

/// Counts containers by kind.
fn count_containers(layout: &ContainerLayout, report: &mut Inspector) {
    for container in &layout.containers {
        report.add_container(container.method.name(), container.size);
        count_containers(&container.layout, report);
    }
}
