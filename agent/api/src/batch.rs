//! Many small blobs in one request: for each its digest, its length in 8 bytes (little-endian), and its bytes.

use groundswell_protocol::digest::Digest;
use hyper::body::Bytes;

/// The largest size of a batch, in bytes.
pub const BODY_MAX: usize = 16 << 20;
pub const BLOBS_MAX: usize = 8_192;
const HEADER_BYTES: usize = 32 + 8;

pub fn encode(blobs: &[(Digest, Vec<u8>)]) -> Vec<u8> {
    let mut body = Vec::with_capacity(blobs.iter().map(|(_, content)| HEADER_BYTES + content.len()).sum());
    for (digest, content) in blobs {
        body.extend(digest.0);
        body.extend((content.len() as u64).to_le_bytes());
        body.extend(content);
    }
    body
}

/// Splits a batch into its blobs. Returns `None` if it ends in the middle of one, or has too many.
pub fn decode(body: &Bytes) -> Option<Vec<(Digest, Bytes)>> {
    let mut blobs = Vec::new();
    let mut rest = &body[..];
    while !rest.is_empty() && blobs.len() < BLOBS_MAX {
        let (digest, after) = rest.split_first_chunk()?;
        let (length, after) = after.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        let (content, after) = after.split_at_checked(length)?;
        blobs.push((Digest(*digest), body.slice_ref(content)));
        rest = after;
    }
    rest.is_empty().then_some(blobs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_oversized_batch_is_rejected() {
        let one = Digest([1; 32]);
        let two = Digest([2; 32]);
        let body = Bytes::from(encode(&[(one, b"abc".to_vec()), (two, Vec::new())]));
        assert_eq!(decode(&body), Some(vec![(one, Bytes::from("abc")), (two, Bytes::new())]));
        let readable: Vec<usize> =
            (0..body.len()).filter(|end| decode(&body.slice(..end)).is_some()).collect();
        assert_eq!(readable, [0, 43]);
        assert_eq!(decode(&encode(&vec![(one, Vec::new()); BLOBS_MAX + 1]).into()), None);
    }
}
