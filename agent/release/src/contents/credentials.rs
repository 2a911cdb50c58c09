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

/// `content` is empty for a large file. Settings are expected to have a `.env`, so there only its values count.
pub(super) fn looks_like_credentials(path: &str, content: &[u8], is_settings: bool) -> bool {
    let lower = path.to_lowercase();
    let path = Path::new(&lower);
    let text = str::from_utf8(content).unwrap_or_default();
    let name = lower.rsplit('/').next().unwrap_or_default();
    let is_env = (name.starts_with(".env.") || name.ends_with(".env"))
        && !SAMPLE_ENDS.iter().any(|end| name.split('.').any(|part| part == *end));
    PATH_ENDS.iter().any(|end| path.ends_with(end))
        || path.extension().is_some_and(|own| EXTENSIONS.iter().any(|one| own == *one))
        || is_env && (!is_settings || text.lines().any(sets_secret))
        || has_private_key(text)
        || has_token(text)
}

fn sets_secret(line: &str) -> bool {
    let Some((name, value)) = line.split_once('=').filter(|_| !line.trim_start().starts_with('#')) else {
        return false;
    };
    let name = name.trim().to_uppercase();
    let value = value.trim().trim_matches(['"', '\'']);
    SECRET_WORDS.iter().any(|word| name.ends_with(word)) && !value.is_empty() && !value.contains("${")
}

/// In PEM, also within JSON. Code that only names the heading has no base64 after it.
fn has_private_key(text: &str) -> bool {
    text.split("PRIVATE KEY-----").skip(1).any(|rest| {
        let rest = rest.trim_start_matches("\\r").trim_start_matches("\\n").trim_start();
        rest.starts_with("Proc-Type:")
            || rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte)).count()
                >= 60
    })
}

fn has_token(text: &str) -> bool {
    TOKENS.iter().any(|(start, letters)| {
        text.match_indices(start).any(|(at, _)| {
            let rest = &text[at + start.len()..];
            let length =
                rest.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(byte)).count();
            length >= *letters
                && !text[..at].ends_with(|before: char| before.is_alphanumeric() || "+/".contains(before))
                && !rest[..length].ends_with("EXAMPLE")
        })
    })
}
