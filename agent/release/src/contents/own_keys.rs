//! Recognises this product's private keys by their content, wherever in a file they stand.
//!
//! Roles, machines and secrets share one form of key file, with or without a passphrase. It is also found as people keep
//! copies of it: inside other text, in UTF-16 or base64, in an archive or a disk image, and in a small compressed file.

use std::io::{self, Read};
use std::sync::LazyLock;

use data_encoding::BASE64;
use memchr::memmem::Finder;

use super::unpacking::search_unpacked;
use crate::keys::HEADING;

/// How much is examined from a key file's heading on. It covers the secret in every encoding.
const SPAN_BYTES: usize = 512;
const BLOCK_BYTES: usize = 1 << 20;
/// Larger compressed files are not unpacked. A copy of a fleet directory is far smaller.
const PACKED_BYTES_MAX: usize = BLOCK_BYTES - 1;
const SECRET_DIGITS: usize = 64;
const SALT_DIGITS: usize = 32;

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
        let search = |unpacked: &mut dyn Read| stream_holds_key(unpacked).unwrap_or(false);
        return Ok(block_holds_key(&first) || search_unpacked(&first, &search));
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
