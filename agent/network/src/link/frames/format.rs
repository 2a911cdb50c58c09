//! How frames are written on a stream.
//!
//! A stream has records. Each begins with four times its length plus its kind, in LEB128.
//!
//! | kind | content |
//! |---|---|
//! | 0 | one frame |
//! | 1 | a batch: frames, each after its length in LEB128 |
//! | 2 | a batch, compressed against the stream's earlier batches: see [`super::compression`] |

use std::future::ready;
use std::io;
use std::sync::Arc;

use futures::{AsyncRead, AsyncReadExt as _};
use groundswell_protocol::overlay::message::is_message;

use super::compression::{History, declared_size};
use super::{PART_BYTES, with_timeout};
use crate::link::receive_budget::{ReceiveBudget, Reservation};
use crate::link::settings::DIRECT_FRAME_BYTES_MAX;

/// The largest batch, compressed or not. It bounds how long zstd holds up a thread.
pub(super) const BATCH_BYTES_MAX: usize = 256 * 1024;
const NUMBER_BYTES_MAX: usize = 4;
const KINDS: usize = 4;
pub(super) const SINGLE: usize = 0;
pub(super) const BATCH: usize = 1;
pub(super) const COMPRESSED: usize = 2;

const _: () = assert!((DIRECT_FRAME_BYTES_MAX + 1) * KINDS <= 1 << (7 * NUMBER_BYTES_MAX));

/// Why a stream of frames ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("it sent a frame of {length} bytes, outside 1 to {DIRECT_FRAME_BYTES_MAX}")]
    Length { length: usize },
    #[error("it sent a batch of frames that is malformed or too large")]
    Malformed,
    #[error(transparent)]
    Stream(#[from] io::Error),
}

/// The state that each end keeps for one stream.
#[derive(Default)]
pub(super) struct Format {
    history: History,
}

impl Format {
    /// Encodes frames of 1 to [`DIRECT_FRAME_BYTES_MAX`] bytes. Unless all of it is written, the stream is of no more use.
    pub(super) fn encode<'a>(&mut self, frames: &[&'a [u8]]) -> Encoded<'a> {
        encode_records(frames, &mut self.history)
    }

    pub(super) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        budget: &Arc<ReceiveBudget>,
    ) -> Result<Record, ReadError> {
        let record = read_record(stream, budget, &mut self.history).await?;
        record.reservation.mark_complete();
        Ok(record)
    }
}

/// Bytes to write.
#[derive(Default)]
pub(super) struct Encoded<'a> {
    pub(super) head: Vec<u8>,
    /// A large last frame is not copied, since no budget would count the copy.
    pub(super) tail: &'a [u8],
}

impl<'a> Encoded<'a> {
    /// Returns the buffer to which further bytes are appended.
    fn end(&mut self) -> &mut Vec<u8> {
        self.head.extend_from_slice(std::mem::take(&mut self.tail));
        &mut self.head
    }

    fn push_frame(&mut self, frame: &'a [u8]) {
        let end = self.end();
        if frame.len() <= PART_BYTES {
            end.extend_from_slice(frame);
        } else {
            self.tail = frame;
        }
    }

    fn push_batch(&mut self, batch: &[u8], history: &mut History) {
        if batch.is_empty() {
            return;
        }
        match history.compress(batch) {
            Some(compressed) => push_record(self.end(), COMPRESSED, &compressed),
            None => push_record(self.end(), BATCH, batch),
        }
        history.remember(batch);
    }
}

fn encode_records<'a>(frames: &[&'a [u8]], history: &mut History) -> Encoded<'a> {
    let mut encoded = Encoded::default();
    let mut batch = Vec::new();
    for frame in frames {
        let size = NUMBER_BYTES_MAX + frame.len();
        // The overlay's packets are mostly ciphertext, which would only push facts out of the history. Its calls may
        // hold secrets, which compressed lengths could betray.
        let goes_alone = is_message(frame) || size > BATCH_BYTES_MAX;
        if goes_alone || batch.len() + size > BATCH_BYTES_MAX {
            encoded.push_batch(&batch, history);
            batch.clear();
        }
        if goes_alone {
            push_number(encoded.end(), frame.len() * KINDS + SINGLE);
            encoded.push_frame(frame);
        } else {
            push_number(&mut batch, frame.len());
            batch.extend_from_slice(frame);
        }
    }
    encoded.push_batch(&batch, history);
    encoded
}

pub(super) fn push_record(bytes: &mut Vec<u8>, kind: usize, content: &[u8]) {
    push_number(bytes, content.len() * KINDS + kind);
    bytes.extend_from_slice(content);
}

fn push_number(bytes: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// Takes a number off the front. Returns `None` if it is incomplete or too long.
fn take_number(bytes: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for index in 0..NUMBER_BYTES_MAX {
        let byte = *bytes.first()?;
        *bytes = &bytes[1..];
        number |= usize::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// One frame or a batch that has arrived. It holds its share of the budget until it is dropped.
pub(super) struct Record {
    bytes: Vec<u8>,
    /// Where the next frame begins, if this is a batch.
    position: Option<usize>,
    reservation: Reservation,
}

impl Record {
    /// Frames are split off one by one, since many tiny ones would take far more memory than their batch.
    pub(super) fn next_frame(&mut self) -> Result<Option<Vec<u8>>, ReadError> {
        let mut rest = &self.bytes[self.position.unwrap_or(0)..];
        if rest.is_empty() {
            return Ok(None);
        }
        if self.position.is_none() {
            return Ok(Some(std::mem::take(&mut self.bytes)));
        }
        let length = take_number(&mut rest).ok_or(ReadError::Malformed)?;
        if length == 0 || length > rest.len() {
            return Err(ReadError::Malformed);
        }
        self.position = Some(self.bytes.len() - rest.len() + length);
        Ok(Some(rest[..length].to_vec()))
    }

    async fn decompress(&mut self, history: &History) -> Result<(), ReadError> {
        let size = declared_size(&self.bytes).ok_or(ReadError::Malformed)?;
        if size <= self.bytes.len() || size > BATCH_BYTES_MAX {
            return Err(ReadError::Malformed);
        }
        self.reservation.fill(size - self.bytes.len(), ready(Ok(()))).await?;
        self.bytes = history.decompress(&self.bytes, size).ok_or(ReadError::Malformed)?;
        Ok(())
    }
}

async fn read_record(
    stream: &mut (impl AsyncRead + Unpin),
    budget: &Arc<ReceiveBudget>,
    history: &mut History,
) -> Result<Record, ReadError> {
    let header = read_number(stream).await?;
    let kind = header % KINDS;
    let length = header / KINDS;
    if kind == SINGLE {
        return read_content(stream, budget, length).await;
    }
    if kind > COMPRESSED || length > BATCH_BYTES_MAX {
        return Err(ReadError::Malformed);
    }
    let mut record = read_content(stream, budget, length).await?;
    if kind == COMPRESSED {
        record.decompress(history).await?;
    }
    history.remember(&record.bytes);
    record.position = Some(0);
    Ok(record)
}

async fn read_number(stream: &mut (impl AsyncRead + Unpin)) -> Result<usize, ReadError> {
    let mut bytes = [0; NUMBER_BYTES_MAX];
    for last in 0..NUMBER_BYTES_MAX {
        stream.read_exact(&mut bytes[last..=last]).await?;
        if let Some(number) = take_number(&mut &bytes[..=last]) {
            return Ok(number);
        }
    }
    Err(ReadError::Malformed)
}

async fn read_content(
    stream: &mut (impl AsyncRead + Unpin),
    budget: &Arc<ReceiveBudget>,
    length: usize,
) -> Result<Record, ReadError> {
    if length == 0 || length > DIRECT_FRAME_BYTES_MAX {
        return Err(ReadError::Length { length });
    }
    let mut reservation = budget.reserve();
    let mut bytes = Vec::with_capacity(length.min(PART_BYTES));
    while bytes.len() < length {
        let start = bytes.len();
        let end = length.min(start + PART_BYTES);
        let arrival = async {
            bytes.resize(end, 0);
            with_timeout(stream.read_exact(&mut bytes[start..])).await
        };
        reservation.fill(end - start, arrival).await?;
    }
    Ok(Record { bytes, position: None, reservation })
}
