//! Recognises private keys and tokens by their content, whatever their file is called.

use std::io::Read;
use std::path::Path;
use std::sync::LazyLock;

use memchr::memmem::{find, find_iter};
use regex::bytes::Regex;

use super::names::extension;
use crate::contents::unpacking::search_unpacked;

/// How far from its heading a key's first line is looked for.
const SPAN_BYTES: usize = 1024;
/// Larger compressed files are not unpacked.
const PACKED_BYTES_MAX: usize = 1 << 20;

/// Matches what follows a heading such as `-----BEGIN RSA PRIVATE KEY`, also within the strings of JSON or code. Code
/// that only names the heading has no base64 after it.
static PEM_BODY: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"^(?: BLOCK)?-----(?:\\+[nr]|&#10;|[\s"'`+,\\])*(?:Proc-Type:|Version:|Comment:|[A-Za-z0-9+/]{40})"#,
    )
});
/// Matches such a heading in base64, as Kubernetes and variables have it, after its first letters.
static ENCODED_HEADING: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r"^(?:QUklWQVRFIEtF|SU0EgUFJJVkFURSBL|FQyBQUklWQVRF|PUEVOU1NIIFBSSVZB|FTkNSWVBURUQgUFJJ)[A-Za-z0-9+/\s]{80}",
    )
});
static WIREGUARD_VALUE: LazyLock<Regex> = LazyLock::new(|| compile(r"^ *= *[A-Za-z0-9+/]{43}="));
static PUTTY_VALUE: LazyLock<Regex> = LazyLock::new(|| compile(r"^ *\d+\s+[A-Za-z0-9+/]{40}"));
static JWK_VALUE: LazyLock<Regex> = LazyLock::new(|| compile(r#"^\s*:\s*"[\w-]{43}"#));

/// How tokens begin, and the fewest letters and digits that follow.
const TOKENS: [(&str, usize); 15] = [
    ("swell1_", 64),
    ("AGE-SECRET-KEY-1", 58),
    ("ghp_", 36),
    ("gho_", 36),
    ("ghs_", 36),
    ("github_pat_", 60),
    ("glpat-", 20),
    ("npm_", 36),
    ("pypi-AgE", 50),
    ("rk_live_", 24),
    ("sk_live_", 24),
    ("sk-ant-", 60),
    ("sk-proj-", 40),
    ("xoxb-", 30),
    ("xoxp-", 30),
];
const AWS_START: &str = "AKIA";
const AWS_LETTERS: usize = 16;

/// What follows the length of a DER sequence in a key of PKCS #8, PKCS #1 and SEC 1.
const DER_STARTS: [&[u8]; 3] = [b"\x02\x01\x00\x30", b"\x02\x01\x00\x02", b"\x02\x01\x01\x04"];
const PKCS12_START: &[u8] = b"\x02\x01\x03\x30";
const JAVA_STARTS: [&[u8]; 2] = [b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce"];
/// The object identifiers that mark a key in a store of PKCS #12, JKS or JCEKS. A store of trusted certificates has none.
const STORED_KEY_MARKS: [&[u8]; 4] = [
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x01",
    b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02",
    b"\x2b\x06\x01\x04\x01\x2a\x02\x11\x01\x01",
    b"\x2b\x06\x01\x04\x01\x2a\x02\x13\x01",
];
const STORE_EXTENSIONS: [&str; 5] = ["jks", "keystore", "p12", "pfx", "ppk"];
/// A file like `session.key` is a key if it is one word of at least this length.
const BARE_KEY_BYTES_MIN: usize = 32;

fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?-u){pattern}")).expect("BUG: a pattern is invalid")
}

/// Whether `rest` matches after some `start` in `bytes`.
fn follows(bytes: &[u8], start: &str, rest: &LazyLock<Regex>) -> bool {
    find_iter(bytes, start).any(|at| {
        let after = &bytes[at + start.len()..];
        rest.is_match(&after[..after.len().min(SPAN_BYTES)])
    })
}

/// Whether the bytes have a key of PEM, OpenSSH, OpenPGP, PuTTY or WireGuard, or a private JSON Web Key.
pub(super) fn has_private_key(bytes: &[u8]) -> bool {
    follows(bytes, "PRIVATE KEY", &PEM_BODY)
        || follows(bytes, "LS0tLS1CRUdJTiB", &ENCODED_HEADING)
        || follows(bytes, "PrivateKey", &WIREGUARD_VALUE)
        || follows(bytes, "Private-Lines:", &PUTTY_VALUE)
        || (find(bytes, b"\"kty\"").is_some() && follows(bytes, "\"d\"", &JWK_VALUE))
}

/// Whether an archive, a database or a small compressed file has a private key in it.
pub(super) fn binary_has_key(content: &[u8]) -> bool {
    let search = |unpacked: &mut dyn Read| {
        let mut bytes = Vec::new();
        // What came before an error is searched too.
        let _ = unpacked.read_to_end(&mut bytes);
        has_private_key(&bytes)
    };
    has_private_key(content) || (content.len() <= PACKED_BYTES_MAX && search_unpacked(content, &search))
}

/// Whether a file has no other purpose than to hold private keys. `path` is in lower case.
pub(super) fn is_key_file(path: &Path, content: &[u8], text: &str) -> bool {
    let in_sequence = sequence_content(content).unwrap_or_default();
    if DER_STARTS.iter().any(|start| in_sequence.starts_with(start)) {
        return true;
    }
    if in_sequence.starts_with(PKCS12_START) || JAVA_STARTS.iter().any(|start| content.starts_with(start)) {
        return STORED_KEY_MARKS.iter().any(|mark| find(content, mark).is_some());
    }
    if STORE_EXTENSIONS.contains(&extension(path)) {
        return !content.is_empty();
    }

    let text = text.trim();
    let is_public = path.to_string_lossy().contains("pub");
    if extension(path) == "key" && !is_public && is_one_long_word(text) {
        return true;
    }
    let is_plain = text.starts_with("-----BEGIN") || ["json", "key", "pem"].contains(&extension(path));
    is_plain && has_private_key(text.as_bytes())
}

fn is_one_long_word(text: &str) -> bool {
    text.len() >= BARE_KEY_BYTES_MIN && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns what is inside the DER sequence that the whole file is.
fn sequence_content(file: &[u8]) -> Option<&[u8]> {
    let (length, content) = match file {
        [0x30, 0x81, length, content @ ..] => (usize::from(*length), content),
        [0x30, 0x82, high, low, content @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), content),
        [0x30, 0x83, high, middle, low, content @ ..] => {
            (u32::from_be_bytes([0, *high, *middle, *low]) as usize, content)
        }
        [0x30, length @ 0..=0x7f, content @ ..] => (usize::from(*length), content),
        _ => return None,
    };
    (length == content.len()).then_some(content)
}

pub(super) fn has_token(text: &str) -> bool {
    let has_vendors_token = TOKENS.iter().any(|(start, letters_min)| {
        words_after(text, start).any(|(_, word)| {
            // Names of variables and functions begin like some tokens.
            let is_name = word.contains('_') && !word.contains(|letter: char| letter.is_ascii_digit());
            word.len() >= *letters_min && !is_name
        })
    });
    has_vendors_token || words_after(text, AWS_START).any(|(before, word)| is_aws_key(before, word))
}

fn is_aws_key(before: &str, word: &str) -> bool {
    // A signed URL names its key, and is meant for the public.
    let is_in_url = before.ends_with("Credential=") || before.ends_with("AWSAccessKeyId=");
    let has_form = word.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
    word.len() == AWS_LETTERS && has_form && !is_in_url
}

/// Returns the rest of each word that begins with `start`, with the text before that word. Examples do not count.
fn words_after<'a>(text: &'a str, start: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    find_iter(text.as_bytes(), start).filter_map(move |at| {
        let before = &text[..at];
        let rest = &text[at + start.len()..];
        let end = rest.find(|letter: char| !letter.is_ascii_alphanumeric() && !"_-".contains(letter));
        let word = &rest[..end.unwrap_or(rest.len())];
        let is_inside_word =
            before.ends_with(|letter: char| letter.is_alphanumeric() || "+/".contains(letter));
        let is_example = word.ends_with("EXAMPLE") || word.to_lowercase().contains("xxxxxxxx");
        (!is_inside_word && !is_example).then_some((before, word))
    })
}
