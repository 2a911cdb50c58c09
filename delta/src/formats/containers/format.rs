//! The [`Format`] for containers: a patch body between the plain forms of two files.
//!
//! After its tag, the body holds:
//! - two streams: the container layouts of the old and the new file (`layout.rs`);
//! - windows that turn the old plain form into the new one.

use std::io::{self, Write};

use super::{Chain, Closed, Method, unpack};
use crate::access::{ReadAt, Scratch, ScratchFile, view};
use crate::codec::{Section, Stream};
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyCodec, BodyHeader, Candidate, pump};
use crate::limits::{CHAIN_BYTES_MAX, NUMBERS_WINDOW_LOG, OPENED_FILE_BYTES_MAX, PLAIN_BYTES_MAX};
use crate::patch::{BodyApplier, BodyWriter, Seen};

/// Maximum size of either plain form while diffing.
const OPENED_PLAIN_BYTES_MAX: u64 = 768 << 20;

/// If the layouts exceed both this size and 1/`LAYOUT_DIVISOR` of the body, the files are also diffed unopened.
const TOLD_BYTES_SMALL: usize = 4 << 10;
const TOLD_PART: usize = 64;
/// Small files with a tiny body are also diffed unopened, because the layouts may be most of it.
const TINY_BODY_BYTES: usize = 1 << 10;
const QUICKLY_COMPARED_BYTES: u64 = 4 << 20;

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
        let may = super::Options {
            plain_bytes_max: OPENED_PLAIN_BYTES_MAX,
            memory_bytes_max: body.options.container_memory_bytes,
        };
        let opened = super::open(&view(old, 0..old.size())?, &view(new, 0..new.size())?, may)?;
        let new_bytes = new.size();
        let Some((old, new)) = opened else { return Ok(None) };
        for chain in [&old.chain, &new.chain] {
            let mut encoded = Vec::new();
            chain.put(&mut encoded);
            body.put_stream(&encoded)?;
        }
        let told_bytes = body.bytes.len();
        let body = body.finish(&old.plain, &new.plain, None)?;
        let is_final = told_bytes <= (body.len() / TOLD_PART).max(TOLD_BYTES_SMALL)
            && (body.len() > TINY_BODY_BYTES || new_bytes > QUICKLY_COMPARED_BYTES);
        Ok(Some(if is_final { Candidate::Final(body) } else { Candidate::IfSmaller(body) }))
    }

    fn read(
        &self,
        section: &mut Section<'_>,
        delta: &dyn ReadAt,
        _: u64,
        new_bytes: u64,
    ) -> Result<Box<dyn BodyHeader>, Reason> {
        let (old, old_stream) = read_chain(section, delta)?;
        let (new, new_stream) = read_chain(section, delta)?;
        let plain = new.plain_bytes().filter(|bytes| *bytes <= PLAIN_BYTES_MAX);
        let new_plain_bytes = plain.ok_or(Reason::Malformed("a plain form is too large"))?;
        Ok(Box::new(Opened { old, new, streams: [old_stream, new_stream], new_plain_bytes, new_bytes }))
    }
}

struct Opened {
    old: Chain,
    new: Chain,
    streams: [Stream; 2],
    new_plain_bytes: u64,
    new_bytes: u64,
}

impl BodyHeader for Opened {
    fn window_bytes(&self) -> u64 {
        self.new_plain_bytes
    }

    fn plain_bytes(&self) -> u64 {
        self.old.plain_bytes().unwrap_or(u64::MAX).saturating_add(self.new_plain_bytes)
    }

    fn inspect(&self, seen: &mut Seen) {
        for (name, stream) in ["old containers", "new containers"].into_iter().zip(&self.streams) {
            seen.stream(name, stream);
        }
        count_containers(&self.new, seen);
        let mut at = 0_u64;
        for shell in &self.new.shells {
            at = at.saturating_add(shell.gap);
            let bytes = shell.chain.plain_bytes().unwrap_or_default();
            seen.mark_opened(at, bytes);
            at = at.saturating_add(bytes);
        }
        seen.container_memory(self.memory_bytes());
    }

    fn follow(self: Box<Self>, applier: BodyApplier<'_>, new: &mut dyn Write) -> Result<(), Reason> {
        let plain = self.unpack_old(applier.old, applier.scratch, applier.container_memory_bytes)?;
        let follower = applier.follower(&*plain);
        pump(Closed::new(self.new, follower), new, self.new_bytes)
    }
}

impl Opened {
    /// Peak memory for decompressing the old file or recompressing the new one.
    fn memory_bytes(&self) -> u64 {
        self.old.memory_bytes(Method::unpacking_bytes).max(self.new.memory_bytes(Method::packing_bytes))
    }

    /// Writes the plain form of the old file to scratch space.
    fn unpack_old(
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
        unpack(old, &self.old, &mut *plain)?;
        plain.flush().map_err(Reason::Write)?;
        Ok(plain)
    }
}

fn read_chain(section: &mut Section<'_>, delta: &dyn ReadAt) -> Result<(Chain, Stream), Reason> {
    let stream = Stream::locate(section, CHAIN_BYTES_MAX)?;
    let encoded = stream.unpack_all(delta, &[], NUMBERS_WINDOW_LOG)?;
    let mut rest = &encoded[..];
    let chain = Chain::take(&mut rest)?;
    if rest.is_empty() { Ok((chain, stream)) } else { Err(Reason::Malformed("trailing bytes after the container layout")) }
}

/// Counts containers by kind.
fn count_containers(chain: &Chain, seen: &mut Seen) {
    for shell in &chain.shells {
        seen.container(shell.method.name(), shell.size);
        count_containers(&shell.chain, seen);
    }
}
