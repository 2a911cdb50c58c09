//! A call or an answer on the wire: JSON, then plain bytes, each after its length as four bytes, little-endian.

use std::io;

use groundswell_protocol::digest::Digest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::{BATCH_BYTES, BATCH_ITEMS};

/// Of either part. The names of two million objects fit.
pub const PART_MAX: usize = 64 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer<T> {
    Ok(T),
    Refused(String),
    NotFound(String),
    Failed(String),
}

pub fn encode(json: &impl Serialize, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut message = Vec::new();
    push_part(&mut message, &serde_json::to_vec(json)?)?;
    push_part(&mut message, bytes)?;
    Ok(message)
}

pub(crate) fn answer(value: impl Serialize, bytes: &[u8]) -> io::Result<Vec<u8>> {
    encode(&Answer::Ok(value), bytes)
}

pub(crate) fn failure(error: &io::Error) -> Vec<u8> {
    let answer: Answer<()> = match error.kind() {
        io::ErrorKind::PermissionDenied => Answer::Refused(error.to_string()),
        io::ErrorKind::NotFound => Answer::NotFound(error.to_string()),
        _ => Answer::Failed(error.to_string()),
    };
    encode(&answer, &[]).unwrap_or_default()
}

pub(crate) fn refusal(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why.into())
}

pub(crate) async fn read<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<(T, Vec<u8>)> {
    let lost = |error: io::Error| {
        io::Error::new(io::ErrorKind::ConnectionAborted, format!("the connection was lost ({error})"))
    };
    let (json, bytes) = (read_part(from).await.map_err(lost)?, read_part(from).await.map_err(lost)?);
    let unknown = |error| io::Error::other(format!("one of the two programs is too old for this ({error})"));
    Ok((serde_json::from_slice(&json).map_err(unknown)?, bytes))
}

pub async fn read_answer<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> io::Result<(T, Vec<u8>)> {
    match read(from).await? {
        (Answer::Ok(value), bytes) => Ok((value, bytes)),
        (Answer::Refused(why), _) => Err(refusal(why)),
        (Answer::NotFound(why), _) => Err(io::Error::new(io::ErrorKind::NotFound, why)),
        (Answer::Failed(why), _) => Err(io::Error::other(why)),
    }
}

fn push_part(message: &mut Vec<u8>, part: &[u8]) -> io::Result<()> {
    let length = u32::try_from(part.len())
        .ok()
        .filter(|_| part.len() <= PART_MAX)
        .ok_or(io::ErrorKind::FileTooLarge)?;
    message.extend(length.to_le_bytes());
    message.extend_from_slice(part);
    Ok(())
}

async fn read_part(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let (length, mut part) = (from.read_u32_le().await?, Vec::new());
    if length as usize > PART_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    from.take(length.into()).read_to_end(&mut part).await?;
    if part.len() == length as usize { Ok(part) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

pub(crate) fn encode_names(names: &[Digest]) -> Vec<u8> {
    names.iter().flat_map(|name| name.0).collect()
}

pub(crate) fn decode_names(bytes: &[u8]) -> Vec<Digest> {
    bytes.as_chunks().0.iter().copied().map(Digest).collect()
}

/// Reads items from the first on until a batch is full. Returns it, and how many it has.
pub(crate) fn fill_batch(
    names: &[Digest],
    mut read: impl FnMut(&Digest) -> io::Result<Vec<u8>>,
) -> io::Result<(Vec<u8>, usize)> {
    let (mut batch, mut count) = (Vec::new(), 0);
    while let Some(name) = names.get(count).filter(|_| count < BATCH_ITEMS && batch.len() < BATCH_BYTES) {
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
        let item;
        (item, batch) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some((Digest(*name), item))
    })
}
