//! A call or an answer on the wire: JSON, then plain bytes, each after its length as four bytes, little-endian.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use groundswell_http::budget::{Budget, Share};
use groundswell_protocol::digest::Digest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{BATCH_BYTES, BATCH_ITEMS};

/// The largest size of either part of a message. The names of two million objects fit.
pub const PART_MAX: usize = 64 << 20;
/// Memory for all calls that are being answered, with their answers; and as much for answers that are being read.
pub const MEMORY_MAX: usize = 256 << 20;
/// A message of this size never waits for memory.
pub const SMALL: usize = 256 << 10;
/// How long a large message waits for memory. It is less than the usual time limit, so that the caller learns why.
pub(crate) const ROOM_WITHIN: Duration = Duration::from_secs(10);
/// What a value of JSON takes once it is parsed, however few bytes it had.
const VALUE_BYTES: usize = 64;

/// Begins the answer to a call that cannot be parsed.
const NOT_UNDERSTOOD: &str = "one of the two programs is too old for this";

static ANSWERS: LazyLock<Budget> = LazyLock::new(|| Budget::new(MEMORY_MAX, SMALL));

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer<T> {
    Ok(T),
    Refused(String),
    NotFound(String),
    Failed(String),
}

/// The refusal of a permit whose challenge is not open, as after a restart of the agent.
#[derive(Debug, thiserror::Error)]
#[error("the permit is used or too old")]
pub(super) struct StalePermit;

impl From<StalePermit> for io::Error {
    fn from(stale: StalePermit) -> Self {
        Self::new(io::ErrorKind::PermissionDenied, stale)
    }
}

pub fn encode(json: &impl Serialize, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    push_part(&mut message, &serde_json::to_vec(json)?)?;
    push_part(&mut message, bytes)?;
    Ok(message)
}

/// Encodes a successful answer.
pub fn answer(value: impl Serialize, bytes: &[u8]) -> io::Result<Vec<u8>> {
    encode(&Answer::Ok(value), bytes)
}

/// Encodes the answer to a call that has failed.
pub fn failure(error: &io::Error) -> Vec<u8> {
    let answer: Answer<()> = match error.kind() {
        io::ErrorKind::PermissionDenied => Answer::Refused(error.to_string()),
        io::ErrorKind::NotFound => Answer::NotFound(error.to_string()),
        _ => Answer::Failed(error.to_string()),
    };
    encode(&answer, &[]).unwrap_or_default()
}

/// Returns the error that reaches the caller as a refusal.
pub fn refusal(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why.into())
}

pub fn no_room() -> io::Error {
    io::Error::other("the message is too large for the memory that other calls leave; try again later")
}

/// Reads a message. The `share` grows by the memory that the result takes.
pub async fn read<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
    share: &mut Share,
) -> io::Result<(T, Vec<u8>)> {
    let lost = |error: io::Error| {
        io::Error::new(io::ErrorKind::ConnectionAborted, format!("the connection was lost ({error})"))
    };
    let json = read_part(from, share).await.map_err(lost)?;
    let bytes = read_part(from, share).await.map_err(lost)?;
    let (Some(json), Some(bytes)) = (json, bytes) else { return Err(no_room()) };

    if !share.grow(parsed_size(&json), ROOM_WITHIN).await {
        return Err(no_room());
    }
    match serde_json::from_slice(&json) {
        Ok(value) => Ok((value, bytes)),
        Err(error) => Err(io::Error::other(format!("{NOT_UNDERSTOOD} ({error})"))),
    }
}

/// Parses the JSON of a small message that is in memory already.
pub fn peek<T: DeserializeOwned>(message: &[u8]) -> Option<T> {
    let (length, rest) = message.split_first_chunk()?;
    let json = rest.get(..u32::from_le_bytes(*length) as usize)?;
    serde_json::from_slice(json).ok()
}

/// Reads an answer and the bytes that come with it. A [`failure`] becomes the error that it was made from.
pub async fn read_answer<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<(T, Vec<u8>)> {
    match read(from, &mut ANSWERS.share()).await? {
        (Answer::Ok(value), bytes) => Ok((value, bytes)),
        // A refusal travels as a sentence, so its cause is decoded here.
        (Answer::Refused(why), _) if why == StalePermit.to_string() => Err(StalePermit.into()),
        (Answer::Refused(why), _) => Err(refusal(why)),
        (Answer::NotFound(why), _) => Err(io::Error::new(io::ErrorKind::NotFound, why)),
        (Answer::Failed(why), _) => Err(io::Error::other(why)),
    }
}

fn push_part(message: &mut Vec<u8>, part: &[u8]) -> io::Result<()> {
    if part.len() > PART_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let length = u32::try_from(part.len()).map_err(io::Error::other)?;
    message.extend(length.to_le_bytes());
    message.extend_from_slice(part);
    Ok(())
}

/// Returns `None` if there was no room for the part. It is still read, since its sender writes all before it listens.
async fn read_part(from: &mut (impl AsyncRead + Unpin), share: &mut Share) -> io::Result<Option<Vec<u8>>> {
    let length = from.read_u32_le().await?;
    if length as usize > PART_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    if !share.grow(length as usize, ROOM_WITHIN).await {
        tokio::io::copy(&mut from.take(length.into()), &mut tokio::io::sink()).await?;
        return Ok(None);
    }
    let mut part = vec![0; length as usize];
    from.read_exact(&mut part).await?;
    Ok(Some(part))
}

/// Estimates the memory that `json` takes once it is parsed, without allocating any.
fn parsed_size(json: &[u8]) -> usize {
    let mut values = 0_usize;
    let mut is_text = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_text = !is_text,
            b',' | b':' if !is_text => values += 1,
            // A list begins with room for four.
            b'[' | b'{' if !is_text => values += 4,
            _ => {}
        }
    }
    values.saturating_mul(VALUE_BYTES).saturating_add(json.len())
}

pub fn encode_names(names: &[Digest]) -> Vec<u8> {
    names.iter().flat_map(|name| name.0).collect()
}

pub fn decode_names(bytes: &[u8]) -> Vec<Digest> {
    bytes.as_chunks().0.iter().copied().map(Digest).collect()
}

/// Reads items from the first on until a batch is full. Returns it, and how many it has.
pub fn fill_batch(
    names: &[Digest],
    mut read: impl FnMut(&Digest) -> io::Result<Vec<u8>>,
) -> io::Result<(Vec<u8>, usize)> {
    let mut batch = Vec::new();
    let mut count = 0;
    for name in names.iter().take(BATCH_ITEMS) {
        if batch.len() >= BATCH_BYTES {
            break;
        }
        let item = match read(name) {
            // The next batch reports it. Another node may have what follows.
            Err(_) if count > 0 => break,
            item => item?,
        };
        batch.extend(name.0);
        push_part(&mut batch, &item)?;
        count += 1;
    }
    Ok((batch, count))
}

/// The items of a batch, up to the first that is cut short.
pub fn batch_items(mut batch: &[u8]) -> impl Iterator<Item = (Digest, &[u8])> {
    std::iter::from_fn(move || {
        let (name, rest) = batch.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (item, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        batch = rest;
        Some((Digest(*name), item))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_message_is_refused_if_its_bytes_or_its_values_have_no_room() {
        let budget = Budget::new(100_000, 1_000);
        let take = async |json: Value, bytes: usize| {
            let message = encode(&json, &vec![0; bytes]).unwrap();
            let mut share = budget.share();
            let mut rest = &message[..];
            let outcome = read::<Value>(&mut rest, &mut share).await;
            assert!(rest.is_empty(), "the sender gets rid of all");
            outcome.map(|_| share).map_err(|error| error.to_string())
        };
        assert!(take(json!(vec![0; 2_000]), 0).await.unwrap_err().contains("too large"));
        assert!(take(json!("\",".repeat(2_000)), 0).await.is_ok());
        let first = take(json!(1), 100_000).await.unwrap();
        assert!(take(json!(1), 60_000).await.is_err() && take(json!(1), 900).await.is_ok());
        drop(first);
        assert!(take(json!(1), 60_000).await.is_ok());
    }
}
