//! Bitcode as a [`Format`]. A module is an embedded stream whose parameter is its number of top-level blocks.

use std::io::{BufRead, Read};

use super::{MAGIC, MEMORY_BYTES, Narrower, WideReader, count_blocks};
use crate::error::Reason;
use crate::formats::Format;
use crate::formats::interface::{EmbeddedCodec, EmbeddedEncoder};

pub(crate) struct Bitcode;

impl Format for Bitcode {
    fn embedded_codec(&self) -> Option<&dyn EmbeddedCodec> {
        Some(self)
    }
}

impl EmbeddedCodec for Bitcode {
    fn name(&self) -> &'static str {
        "bitcode"
    }

    fn first_byte(&self) -> u8 {
        MAGIC[0]
    }

    fn detect(&self, bytes: &[u8]) -> Option<u8> {
        count_blocks(bytes)
    }

    fn memory_bytes(&self) -> u64 {
        MEMORY_BYTES
    }

    fn decoder<'a>(&self, packed: &'a mut dyn BufRead, blocks: u8) -> Box<dyn Read + 'a> {
        Box::new(WideReader::new(packed, blocks))
    }

    fn encoder(&self) -> Box<dyn EmbeddedEncoder> {
        Box::new(Narrower::default())
    }
}

const NOT_WIDE: Reason = Reason::Malformed("invalid wide form of bitcode");

impl EmbeddedEncoder for Narrower {
    fn feed(&mut self, plain: &[u8]) -> Result<(), Reason> {
        Narrower::feed(self, plain).then_some(()).ok_or(NOT_WIDE)
    }

    fn finish(self: Box<Self>) -> Result<Vec<u8>, Reason> {
        Narrower::finish(*self).ok_or(NOT_WIDE)
    }
}
