//! Recognises this product's private keys by their content, wherever in a file they stand.
//!
//! Roles, machines and secrets share one form of key file, with or without a passphrase. It is also found as people keep
//! copies of it: inside other text, in UTF-16 or base64, in an archive or a disk image, and in a small compressed file.

use std::io::{self, Read};
use std::sync::LazyLock;

use data_encoding::BASE64;
use memchr::memmem::{Finder, find_iter};

use crate::keys::HEADING;

/// How much is examined from a key file's heading on. It covers the secret in every encoding.
const SPAN_BYTES: usize = 512;
const BLOCK_BYTES: usize = 1 << 20;
/// Larger compressed files are not unpacked. A copy of a fleet directory is far smaller.
const PACKED_BYTES_MAX: usize = BLOCK_BYTES - 1;
/// How much of a compressed file's content is searched.
const UNPACKED_BYTES_MAX: u64 = 16 << 20;
const SECRET_DIGITS: usize = 64;
const SALT_DIGITS: usize = 32;
const ZIP_ENTRY: &[u8] = b"PK\x03\x04";

/// The heading in one encoding, and what turns that encoding into plain text.
type Encoding = (Finder<'static>, fn(&[u8]) -> Vec<u8>);

static ENCODINGS: LazyLock<[Encoding; 3]> = LazyLock::new(|| {
    let finder = |bytes: &[u8]| Finder::new(bytes).into_owned();
    let utf16: Vec<u8> = HEADING.bytes().flat_map(|byte| [byte, 0]).collect();
    let base64 = BASE64.encode(&HEADING.as_bytes()[..HEADING.len() / 3 * 3]);
    [
        (finder(HEADING.as_bytes()), <[u8]>::to_vec),
        (finder(&utf16), |span| span.iter().step_by(2).copied().collect()),
        (finder(base64.as_bytes()), from_base64),
    ]
});

fn from_base64(span: &[u8]) -> Vec<u8> {
    let letters = span.iter().copied().filter(|byte| !byte.is_ascii_whitespace());
    let letters: Vec<u8> =
        letters.take_while(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte)).collect();
    BASE64.decode(&letters[..letters.len() / 4 * 4]).unwrap_or_default()
}

/// Whether a secret follows the heading that `text` begins with. Programs and manuals have the heading too, but no
/// secret after it.
fn begins_with_key(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text.get(HEADING.len()..).unwrap_or_default());
    let text = text.replace("\\n", " ").replace("\\r", " ");
    let is_hex = |word: &str, digits| word.bytes().take_while(u8::is_ascii_hexdigit).count() >= digits;
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        // The first word is the format's number. A locked key goes on with its three costs and its salt.
        [_, "argon2id", _, _, _, salt, ..] => is_hex(salt, SALT_DIGITS),
        [_, secret, ..] => is_hex(secret, SECRET_DIGITS),
        _ => false,
    }
}

fn block_holds_key(bytes: &[u8]) -> bool {
    ENCODINGS.iter().any(|(heading, decode)| {
        heading.find_iter(bytes).any(|start| {
            let end = bytes.len().min(start + SPAN_BYTES);
            begins_with_key(&decode(&bytes[start..end]))
        })
    })
}

/// Whether a private key stands anywhere in what `file` yields.
pub fn holds_key(mut file: impl Read) -> io::Result<bool> {
    let mut first = Vec::new();
    file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut first)?;
    if first.len() <= PACKED_BYTES_MAX {
        return Ok(block_holds_key(&first) || compressed_holds_key(&first));
    }
    stream_holds_key(first.as_slice().chain(file))
}

fn stream_holds_key(mut file: impl Read) -> io::Result<bool> {
    let mut block = Vec::new();
    loop {
        // What came before an error is searched too.
        let read = file.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block);
        if block_holds_key(&block) {
            return Ok(true);
        }
        if read? < BLOCK_BYTES {
            return Ok(false);
        }
        // Blocks overlap, so that a key across their boundary is found.
        block.drain(..block.len() - SPAN_BYTES);
    }
}

/// Searches a gzip, bzip2, xz, zstd or zip file. What cannot be unpacked holds no key.
fn compressed_holds_key(bytes: &[u8]) -> bool {
    let search =
        |unpacked: &mut dyn Read| stream_holds_key(unpacked.take(UNPACKED_BYTES_MAX)).unwrap_or(false);
    match bytes {
        [0x1f, 0x8b, ..] => search(&mut flate2::bufread::MultiGzDecoder::new(bytes)),
        [b'B', b'Z', b'h', ..] => search(&mut bzip2::bufread::BzDecoder::new(bytes)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => search(&mut liblzma::bufread::XzDecoder::new(bytes)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            zstd::Decoder::with_buffer(bytes).is_ok_and(|mut decoder| search(&mut decoder))
        }
        _ if bytes.starts_with(ZIP_ENTRY) => find_iter(bytes, ZIP_ENTRY)
            .filter_map(|at| deflated_entry(&bytes[at..]))
            .any(|entry| search(&mut flate2::bufread::DeflateDecoder::new(entry).take(SPAN_BYTES as u64))),
        _ => false,
    }
}

/// What follows a zip entry's header, name and extra field, if it is deflated.
fn deflated_entry(entry: &[u8]) -> Option<&[u8]> {
    const METHOD_OFFSET: usize = 8;
    const NAME_LENGTH_OFFSET: usize = 26;
    const EXTRA_LENGTH_OFFSET: usize = 28;
    const HEADER_BYTES: usize = 30;
    const DEFLATE: usize = 8;

    let field = |at: usize| Some(usize::from(u16::from_le_bytes(*entry.get(at..)?.first_chunk()?)));
    if field(METHOD_OFFSET)? != DEFLATE {
        return None;
    }
    let start = HEADER_BYTES + field(NAME_LENGTH_OFFSET)? + field(EXTRA_LENGTH_OFFSET)?;
    entry.get(start..)
}
