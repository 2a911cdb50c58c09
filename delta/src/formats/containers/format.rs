//! Containers as a [`Format`]: a body between plain forms.
//!
//! The body, after its tag:
//! two streams: the containers of the old and of the new file (`shells.rs`);
//! windows, which make the new file's plain form of the old one's.

use std::io::{self, Write};

use super::{Chain, Closed, Method, unpack};
use crate::access::{ReadAt, Scratch, ScratchFile, view};
use crate::codec::{Section, Stream};
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{BodyCodec, BodyHeader, Candidate, pump};
use crate::limits::{CHAIN_BYTES_MAX, NUMBERS_WINDOW_LOG, OPENED_FILE_BYTES_MAX, PLAIN_BYTES_MAX};
use crate::patch::{BodyApplier, BodyWriter, Seen};

/// Most bytes of either plain form while a patch is made.
const OPENED_PLAIN_BYTES_MAX: u64 = 768 << 20;

/// Telling of containers is cheap up to here, or up to this part of a body; beyond, the files are compared closed as well.
const TOLD_BYTES_SMALL: usize = 4 << 10;
const TOLD_PART: usize = 64;
/// So are small files with a tiny change: telling of containers may be most of its body.
const TINY_BODY_BYTES: usize = 1 << 10;
const QUICKLY_COMPARED_BYTES: u64 = 4 << 20;

pub(crate) struct Containers;

impl Format for Containers {
    fn body_codec(&self) -> Option<&dyn BodyCodec> {
        Some(self)
    }
}

impl BodyCodec for Containers {
    /// A body on what is in containers, if both files have some that can be opened and closed again.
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

/// What is made of opened containers.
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
    /// The most memory that unpacking the old file or packing the new one takes.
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

/// Reads the containers of a file.
fn read_chain(section: &mut Section<'_>, delta: &dyn ReadAt) -> Result<(Chain, Stream), Reason> {
    let stream = Stream::locate(section, CHAIN_BYTES_MAX)?;
    let encoded = stream.unpack_all(delta, &[], NUMBERS_WINDOW_LOG)?;
    let mut rest = &encoded[..];
    let chain = Chain::take(&mut rest)?;
    if rest.is_empty() { Ok((chain, stream)) } else { Err(Reason::Malformed("bytes follow the containers")) }
}

/// Counts containers by kind.
fn count_containers(chain: &Chain, seen: &mut Seen) {
    for shell in &chain.shells {
        seen.container(shell.method.name(), shell.size);
        count_containers(&shell.chain, seen);
    }
}
