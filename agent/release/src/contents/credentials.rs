//! Guesses whether a file holds another program's credentials. A guess never refuses a release.

use std::path::Path;

use groundswell_units::text;

use super::package_logins;

const BYTES_MAX: u64 = 64 << 10;
const LIST_BYTES_MAX: u64 = 64 << 20;

const PACKAGE_FOLDERS: [&str; 5] = [".packages", ".yarn", "dist-packages", "node_modules", "site-packages"];
const ENV_NAMES: [&str; 3] = [".env", ".envrc", ".dev.vars"];
const SEPARATORS: [char; 4] = ['.', '-', '_', '~'];
const SSH_KEYS: [&str; 4] = ["id_dsa", "id_ecdsa", "id_ed25519", "id_rsa"];
const STREAMLIT_SECRETS: &str = ".streamlit/secrets.toml";
const PATH_ENDS: [&str; 15] = [
    STREAMLIT_SECRETS,
    ".aws/credentials",
    ".cargo/credentials.toml",
    ".docker/config.json",
    ".gem/credentials",
    ".git-credentials",
    ".kube/config",
    ".netrc",
    ".pgpass",
    ".pypirc",
    ".s3cfg",
    ".secrets.toml",
    ".secrets.yaml",
    ".vault-token",
    "config/master.key",
];
const EXTENSIONS: [&str; 7] = ["jks", "kdbx", "keystore", "p12", "pfx", "ppk", "tfstate"];
/// These mark a `.env` file as a sample, as in `.env.example`.
const SAMPLE_WORDS: [&str; 5] = ["example", "sample", "template", "dist", "defaults"];
const SECRET_WORDS: [&str; 8] =
    ["PASSWORD", "PASSWD", "SECRET", "SECRET_KEY", "ACCESS_KEY", "TOKEN", "API_KEY", "PRIVATE_KEY"];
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

/// Returns how large the file may be for its content to count. Larger files are judged by their names alone.
pub(super) fn bytes_max(path: &str) -> u64 {
    if package_logins::is_list(Path::new(&path.to_lowercase())) { LIST_BYTES_MAX } else { BYTES_MAX }
}

/// Whether a file came with an installed package. Public packages have keys and `.env` files for their tests.
pub fn is_of_installed_package(path: &Path) -> bool {
    let is_below = path.iter().any(|part| PACKAGE_FOLDERS.iter().any(|folder| part == *folder));
    is_below && !package_logins::is_installers_record(path)
}

/// Judges a file by its path and its content. `content` is empty for a large file. Settings are expected to have a
/// `.env`, so there only its values count.
pub(super) fn looks_like_credentials(path: &str, content: &[u8], is_settings: bool) -> bool {
    let lower = path.to_lowercase();
    let path = Path::new(&lower);
    // An archive of text files has zeros, and so is not text, but it is still UTF-8.
    let text = text::decode(content).or_else(|_| String::from_utf8(content.to_vec())).unwrap_or_default();
    if package_logins::has_index_password(path, &text) {
        return true;
    }
    // Among the many hashes of a lock file, one may look like a token.
    if content.len() as u64 > BYTES_MAX {
        return false;
    }
    if has_private_key(&text) || has_token(&text) {
        return true;
    }

    let is_env = is_env_file(path) || (lower.ends_with(".env") && !is_sample(&name_of(path)));
    if is_settings && (is_env || path.ends_with(".flaskenv") || path.ends_with(STREAMLIT_SECRETS)) {
        return text.lines().any(sets_secret);
    }
    let has_known_extension =
        path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known));
    is_env || has_known_extension || is_credentials_file(path, || text)
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

fn is_sample(name: &str) -> bool {
    name.split(SEPARATORS).any(|part| SAMPLE_WORDS.contains(&part))
}

/// Whether a file is named like `.env`, `.env-prod` or `.envrc`, which usually hold secrets.
pub fn is_env_file(path: &Path) -> bool {
    let name = name_of(path);
    let mut endings = ENV_NAMES.iter().filter_map(|start| name.strip_prefix(*start));
    endings.any(|ending| ending.is_empty() || ending.starts_with(SEPARATORS)) && !is_sample(&name)
}

/// Whether a file is where a person or a tool keeps credentials. `read` gives its text, where the name leaves doubt.
pub fn is_credentials_file(path: &Path, read: impl FnOnce() -> String) -> bool {
    let name = name_of(path);
    if is_env_file(path) || PATH_ENDS.iter().any(|end| path.ends_with(end)) {
        return true;
    }
    if name == ".flaskenv" {
        return !read().lines().all(is_for_flask_command);
    }
    if package_logins::is_settings(path) {
        return package_logins::has_login(&read());
    }
    if SSH_KEYS.iter().any(|start| name.starts_with(*start)) {
        return has_private_key(&read());
    }
    // Programs load these, so they are more than samples.
    let is_defaults = [".env.dist", ".env.defaults"].contains(&name.as_str());
    let is_in_envs = path.ancestors().take(3).any(|folder| folder.ends_with(".envs"));
    let has_variables = (name.ends_with(".env") || is_in_envs) && !is_sample(&name);
    (is_defaults || has_variables) && read().lines().any(sets_secret)
}

/// Whether a line of `.flaskenv` at most tells `flask run` what to start. Projects commit such a file, and need it.
fn is_for_flask_command(line: &str) -> bool {
    let line = line.trim().trim_start_matches("export ");
    let Some((name, _)) = line.split_once('=') else { return true };
    let name = name.trim_start_matches('#').trim();
    ["FLASK_APP", "FLASK_ENV", "FLASK_DEBUG", "FLASK_CONFIG"].contains(&name)
        || name.starts_with("FLASK_RUN_")
}

/// Whether a line of a `.env` file gives a literal value to a variable that is named like a secret, or has a
/// password in a URL.
fn sets_secret(line: &str) -> bool {
    if line.trim_start().starts_with('#') {
        return false;
    }
    let Some((name, value)) = line.split_once('=') else { return false };
    let name = name.trim().to_uppercase();
    let value = value.trim().trim_matches(['"', '\'']);
    let is_secret = SECRET_WORDS.iter().any(|word| name.ends_with(word))
        || package_logins::has_url_with_password(value, "://");
    is_secret && !value.is_empty() && !value.contains("${")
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
