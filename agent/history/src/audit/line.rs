//! The audit log's format: a line of JSON for each entry, `{"hash":"…","signature":"…","entry":{…}}`.
//!
//! The hash is BLAKE3 over the fleet's id and the entry's bytes as they stand. The entry has the hash of the one before.
//! The signature is the agent's, over the hash. Lines are read by position, so no byte of a file is without meaning.

use std::fs::File;
use std::io::{self, BufRead, Read, Seek, SeekFrom};

use data_encoding::HEXLOWER;
use groundswell_protocol::bounds::CENSUS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{KeyPair, Signature};
use groundswell_protocol::trust::policy::FleetId;

use super::Entry;

/// The longest line, in bytes. The largest census fits, as Base64.
pub const LINE_MAX: usize = 2 * CENSUS_MAX;
/// How much is read at once when searching the file backwards.
const BLOCK_BYTES: u64 = 64 << 10;
/// Keeps these hashes and signatures apart from those made for other purposes.
const DOMAIN: &str = "groundswell history 1";
const BEFORE_HASH: &[u8] = br#"{"hash":""#;
const BEFORE_SIGNATURE: &[u8] = br#"","signature":""#;
const BEFORE_ENTRY: &[u8] = br#"","entry":"#;
const END: &[u8] = b"}\n";

/// A parsed line of the log.
pub struct Line<'a> {
    pub hash: Digest,
    pub entry: Entry,
    signature: Signature,
    /// The entry's bytes as they stand in the file.
    signed: &'a [u8],
}

fn hash(fleet: FleetId, entry: &[u8]) -> Digest {
    Digest::of_parts(DOMAIN, &[&fleet.0.0, entry])
}

fn message(hash: Digest) -> Vec<u8> {
    [DOMAIN.as_bytes(), &hash.0].concat()
}

/// Appends the entry's line to `out`, and returns its hash.
pub fn write(entry: &Entry, fleet: FleetId, key: &KeyPair, out: &mut Vec<u8>) -> Digest {
    let json = serde_json::to_vec(entry).expect("BUG: an entry has only text keys");
    let hash = hash(fleet, &json);
    let digits = HEXLOWER.encode(&hash.0);
    let signature = HEXLOWER.encode(&key.sign(&message(hash)).0);
    for part in
        [BEFORE_HASH, digits.as_bytes(), BEFORE_SIGNATURE, signature.as_bytes(), BEFORE_ENTRY, &json, END]
    {
        out.extend_from_slice(part);
    }
    hash
}

/// Reads the hexadecimal value after the prefix `before`. Returns it and the rest of the text.
fn hex_field<'a, const BYTES: usize>(text: &'a [u8], before: &[u8]) -> Option<([u8; BYTES], &'a [u8])> {
    let (digits, rest) = text.strip_prefix(before)?.split_at_checked(2 * BYTES)?;
    Some((HEXLOWER.decode(digits).ok()?.try_into().ok()?, rest))
}

/// Why a text is no line of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error("it ends with a carriage return: the file was converted, so get it again as it is")]
    CarriageReturn,
    #[error("it has no line feed at its end: the file is cut off, or is no history")]
    NoLineFeed,
    #[error("it is not an entry as agents and `swell history export --json` write them")]
    NoEntry,
}

impl<'a> Line<'a> {
    /// Parses a line with its line feed. Verifies nothing.
    pub fn read(text: &'a [u8]) -> Result<Self, LineError> {
        if text.ends_with(b"\r\n") {
            return Err(LineError::CarriageReturn);
        }
        if !text.ends_with(b"\n") {
            return Err(LineError::NoLineFeed);
        }
        Self::parse(text).ok_or(LineError::NoEntry)
    }

    fn parse(text: &'a [u8]) -> Option<Self> {
        let (hash, rest) = hex_field(text, BEFORE_HASH)?;
        let (signature, rest) = hex_field(rest, BEFORE_SIGNATURE)?;
        let signed = rest.strip_prefix(BEFORE_ENTRY)?.strip_suffix(END)?;
        let entry = serde_json::from_slice(signed).ok()?;
        Some(Self { hash: Digest(hash), entry, signature: Signature(signature), signed })
    }

    pub fn has_its_hash(&self, fleet: FleetId) -> bool {
        hash(fleet, self.signed) == self.hash
    }

    pub fn is_signed(&self) -> bool {
        self.entry.node.is_some_and(|node| node.verify(&message(self.hash), &self.signature))
    }
}

/// Reads the next line into `line`, in parts if it is too long. Returns false at the end.
pub fn next(from: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    Ok(from.take(LINE_MAX as u64).read_until(b'\n', line)? > 0)
}

/// Where the last `lines` of the file's first `length` bytes begin.
pub fn start_of_last(file: &mut File, length: u64, lines: u32) -> io::Result<u64> {
    let mut end = length;
    let mut ends_left = u64::from(lines) + 1;
    let mut block = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        file.seek(SeekFrom::Start(start))?;
        block.clear();
        file.by_ref().take(end - start).read_to_end(&mut block)?;
        for (index, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            ends_left -= 1;
            if ends_left == 0 {
                return Ok(start + index as u64 + 1);
            }
        }
        end = start;
    }
    Ok(0)
}

/// The entries in some lines of a log, as people may see them. They are not verified.
pub fn entries(lines: &[u8]) -> Vec<Entry> {
    let lines = lines.split_inclusive(|byte| *byte == b'\n').filter_map(|line| Line::read(line).ok());
    lines.map(|line| line.entry.for_display()).collect()
}
