//! Tells by their paths where people and tools keep credentials, and where public files have harmless ones.

use std::ffi::OsStr;
use std::path::Path;

use super::{forms, package_logins, values};
use crate::definition::{PYTHON_PACKAGES, RUNTIME_FOLDER};

/// The folders into which packages are installed, each with how deep below it the files of a package begin.
const PACKAGE_FOLDERS: [(&str, usize); 8] = [
    (PYTHON_PACKAGES, 2),
    (RUNTIME_FOLDER, 2),
    (".yarn", 2),
    ("dist-packages", 1),
    ("site-packages", 1),
    ("node_modules", 2),
    ("gems", 2),
    ("vendor", 3),
];
const PACKAGE_ARCHIVES: [&str; 9] = ["apk", "crate", "deb", "gem", "jar", "nupkg", "rpm", "war", "whl"];
const TEST_FOLDERS: [&str; 8] =
    ["__fixtures__", "__tests__", "cypress", "e2e", "spec", "test", "testdata", "tests"];
const ENV_NAMES: [&str; 3] = [".env", ".envrc", ".dev.vars"];
/// The usual endings of a `.env` file that has lost its dot. Others, as in `env.js`, mark code.
const ENV_ENDINGS: [&str; 6] = ["dev", "development", "local", "prod", "production", "staging"];
const SEPARATORS: [char; 5] = ['.', '-', '_', '~', ' '];
const SSH_KEYS: [&str; 4] = ["id_dsa", "id_ecdsa", "id_ed25519", "id_rsa"];
const PATH_ENDS: [&str; 17] = [
    ".aws/credentials",
    ".cargo/credentials.toml",
    ".docker/config.json",
    ".gem/credentials",
    ".git-credentials",
    ".kube/config",
    ".my.cnf",
    ".mylogin.cnf",
    ".netrc",
    ".pgpass",
    ".pypirc",
    ".s3cfg",
    ".secrets.toml",
    ".secrets.yaml",
    ".streamlit/secrets.toml",
    ".vault-token",
    "config/master.key",
];
/// These mark a file as a sample, as in `.env.example`.
const SAMPLE_WORDS: [&str; 5] = ["example", "sample", "template", "dist", "defaults"];
const SETTINGS_EXTENSIONS: [&str; 11] =
    ["", "cfg", "cnf", "conf", "env", "ini", "json", "properties", "toml", "yaml", "yml"];
const KEY_EXTENSIONS: [&str; 9] = ["der", "jks", "key", "keystore", "p12", "p8", "pem", "pfx", "ppk"];

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().to_lowercase()
}

pub(super) fn extension(path: &Path) -> &str {
    path.extension().and_then(OsStr::to_str).unwrap_or_default()
}

fn is_sample(name: &str) -> bool {
    name.split(SEPARATORS).any(|part| SAMPLE_WORDS.contains(&part))
}

/// Whether a file came with an installed package. Public packages have keys and `.env` files for their tests.
pub fn is_of_installed_package(path: &Path) -> bool {
    let mut parts_from_end = path.iter().rev().enumerate();
    let is_below = parts_from_end.any(|(depth, part)| {
        PACKAGE_FOLDERS.iter().any(|(folder, depth_min)| part == *folder && depth >= *depth_min)
    });
    is_below && !package_logins::is_installers_record(path)
}

pub(super) fn is_package_archive(path: &Path) -> bool {
    PACKAGE_ARCHIVES.contains(&extension(path))
}

pub(super) fn is_of_tests(path: &Path) -> bool {
    let name = name_of(path);
    let is_test = name.contains(".test.") || name.contains(".spec.") || name.ends_with("_test.go");
    let mut folders = path.parent().into_iter().flatten();
    is_test || folders.any(|folder| TEST_FOLDERS.iter().any(|known| folder == *known))
}

/// Whether a file is named like `.env`, `.env-prod` or `.envrc`, which usually hold secrets.
pub fn is_env_file(path: &Path) -> bool {
    let name = name_of(path);
    let mut endings = ENV_NAMES.iter().filter_map(|start| name.strip_prefix(*start));
    endings.any(|ending| ending.is_empty() || ending.starts_with(SEPARATORS)) && !is_sample(&name)
}

/// Whether a file may be made of names and their values.
pub(super) fn may_be_settings(path: &Path) -> bool {
    let name = name_of(path);
    let has_format = SETTINGS_EXTENSIONS.contains(&extension(path)) || is_env_file(path);
    has_format && !is_sample(&name) && !name.contains(".schema.")
}

/// Whether a file is named like `secrets.yml` or `client_secret.json`.
pub(super) fn is_named_for_secrets(path: &Path) -> bool {
    let name = name_of(path);
    may_be_settings(path) && (name.contains("secret") || name.contains("credential"))
}

/// Whether a file's name suggests a look at its content, for somebody who cannot read all files.
pub fn is_suspect(path: &Path) -> bool {
    if is_of_installed_package(path) {
        return false;
    }
    let path = super::lower_case(path);
    let name = name_of(&path);
    KEY_EXTENSIONS.contains(&extension(&path))
        || ["env", "key", "id_", "account"].iter().any(|word| name.contains(word))
        || is_named_for_secrets(&path)
        || is_credentials_file(&path, String::new)
        || package_logins::is_settings(&path)
        || package_logins::is_list(&path)
}

/// Whether a file is where a person or a tool keeps credentials. `read` gives its text, where the name leaves doubt.
pub fn is_credentials_file(path: &Path, read: impl FnOnce() -> String) -> bool {
    let name = name_of(path);
    if is_env_file(path) || PATH_ENDS.iter().any(|end| path.ends_with(end)) {
        return true;
    }
    if name.ends_with(".tfstate") || name.ends_with(".tfstate.backup") || name.ends_with(".kdbx") {
        return true;
    }
    if name == ".flaskenv" {
        return !read().lines().all(is_for_flask_command);
    }
    if package_logins::is_settings(path) {
        return package_logins::has_login(&read());
    }
    if SSH_KEYS.iter().any(|start| name.starts_with(*start)) {
        return forms::has_private_key(read().as_bytes());
    }
    // Programs load these, so they are more than samples.
    let is_defaults = [".env.dist", ".env.defaults"].contains(&name.as_str());
    let is_in_envs = path.ancestors().take(3).any(|folder| folder.ends_with(".envs"));
    let lacks_dot = name.strip_prefix("env.").is_some_and(|ending| ENV_ENDINGS.contains(&ending));
    let has_variables = (name.ends_with(".env") || is_in_envs || lacks_dot) && !is_sample(&name);
    (is_defaults || has_variables) && values::sets_password(&read())
}

/// Whether a line of `.flaskenv` at most tells `flask run` what to start. Projects commit such a file, and need it.
fn is_for_flask_command(line: &str) -> bool {
    let line = line.trim().trim_start_matches("export ");
    let Some((name, _)) = line.split_once('=') else { return true };
    let name = name.trim_start_matches('#').trim();
    ["FLASK_APP", "FLASK_ENV", "FLASK_DEBUG", "FLASK_CONFIG"].contains(&name)
        || name.starts_with("FLASK_RUN_")
}
