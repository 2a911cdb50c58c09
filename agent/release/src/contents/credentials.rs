//! Guesses whether a file holds another program's credentials. A guess is only ever a warning.

use std::path::Path;

/// Larger files are judged by their names alone.
pub(super) const BYTES_MAX: u64 = 64 << 10;

const PATH_ENDS: [&str; 9] = [
    ".aws/credentials",
    ".cargo/credentials.toml",
    ".docker/config.json",
    ".git-credentials",
    ".kube/config",
    ".netrc",
    ".pgpass",
    ".pypirc",
    ".vault-token",
];
const EXTENSIONS: [&str; 7] = ["jks", "kdbx", "keystore", "p12", "pfx", "ppk", "tfstate"];
/// These mark a `.env` file as a sample, as in `.env.example`.
const SAMPLE_ENDS: [&str; 5] = ["example", "sample", "template", "dist", "defaults"];
const SECRET_WORDS: [&str; 6] = ["PASSWORD", "PASSWD", "SECRET", "TOKEN", "API_KEY", "PRIVATE_KEY"];
/// How tokens begin, and the fewest letters that follow: this product's, AWS's, GitHub's, GitLab's, Slack's, npm's.
const TOKENS: [(&str, usize); 7] = [
    ("swell1_", 64),
    ("AKIA", 16),
    ("ghp_", 36),
    ("github_pat_", 60),
    ("glpat-", 20),
    ("xoxb-", 30),
    ("_authToken=", 20),
];
/// How much base64 must follow a PEM heading for it to count as a key.
const PEM_LETTERS_MIN: usize = 60;

/// Judges a file by its path and its content. `content` is empty for a large file. Settings are expected to have a
/// `.env`, so there only its values count.
pub(super) fn looks_like_credentials(path: &str, content: &[u8], is_settings: bool) -> bool {
    let lower = path.to_lowercase();
    let path = Path::new(&lower);
    let text = str::from_utf8(content).unwrap_or_default();
    let name = lower.rsplit('/').next().unwrap_or_default();
    let is_env = (name.starts_with(".env.") || name.ends_with(".env"))
        && !SAMPLE_ENDS.iter().any(|end| name.split('.').any(|part| part == *end));
    let is_secret_env = is_env && (!is_settings || text.lines().any(sets_secret));
    let has_known_path = PATH_ENDS.iter().any(|end| path.ends_with(end));
    let has_known_extension =
        path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known));

    has_known_path || has_known_extension || is_secret_env || has_private_key(text) || has_token(text)
}

/// Whether a line of a `.env` file gives a literal value to a variable that is named like a secret.
fn sets_secret(line: &str) -> bool {
    if line.trim_start().starts_with('#') {
        return false;
    }
    let Some((name, value)) = line.split_once('=') else { return false };
    let name = name.trim().to_uppercase();
    let value = value.trim().trim_matches(['"', '\'']);
    SECRET_WORDS.iter().any(|word| name.ends_with(word)) && !value.is_empty() && !value.contains("${")
}

/// Whether the text has a private key in PEM, also within JSON. Code that only names the heading has no base64 after
/// it.
fn has_private_key(text: &str) -> bool {
    text.split("PRIVATE KEY-----").skip(1).any(|rest| {
        let rest = rest.trim_start_matches("\\r").trim_start_matches("\\n").trim_start();
        let base64 = rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte));
        rest.starts_with("Proc-Type:") || base64.count() >= PEM_LETTERS_MIN
    })
}

fn has_token(text: &str) -> bool {
    TOKENS.iter().any(|(start, letters)| {
        text.match_indices(start).any(|(at, _)| {
            let rest = &text[at + start.len()..];
            let length =
                rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(byte)).count();
            let is_inside_word =
                text[..at].ends_with(|before: char| before.is_alphanumeric() || "+/".contains(before));
            let is_example = rest[..length].ends_with("EXAMPLE");
            length >= *letters && !is_inside_word && !is_example
        })
    })
}
