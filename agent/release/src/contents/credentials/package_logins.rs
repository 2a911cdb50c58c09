//! Finds logins for package registries: in the settings of package managers, and in the URLs of lists and lock files.

use std::path::Path;

use super::names::extension;

const SETTINGS: [&str; 13] = [
    ".bunfig.toml",
    ".condarc",
    ".npmrc",
    ".yarnrc",
    ".yarnrc.yml",
    "pypoetry/auth.toml",
    "bunfig.toml",
    "pdm.toml",
    "pip.conf",
    "pip.ini",
    "poetry.toml",
    "uv.toml",
    ".pdm.toml",
];
const LISTS: [&str; 13] = [
    ".gitmodules",
    "composer.json",
    "environment.yml",
    "gemfile",
    "npm-shrinkwrap.json",
    "package-lock.json",
    "package.json",
    "pipfile",
    "pnpm-lock.yaml",
    "pnpm-workspace.yaml",
    "pyproject.toml",
    "setup.cfg",
    "setup.py",
];
const READ_BY_PROGRAMS: [&str; 5] =
    ["composer.json", "gemfile", "gemfile.lock", "package.json", "pyproject.toml"];
/// In these, an installer notes where it got the packages.
const RECORDS: [&str; 6] = [
    ".modules.yaml",
    ".package-lock.json",
    ".pnpm/lock.yaml",
    ".yarn-integrity",
    ".yarn-state.yml",
    "direct_url.json",
];
/// How the keys of logins end, as `_authToken`, `_password` and `npmAuthIdent` do.
const KEY_ENDS: [&str; 4] = ["token", "password", "_auth", "authident"];
/// A user's name of this length with a digit in it is taken for a token.
const TOKEN_BYTES_MIN: usize = 20;
const LINE_BYTES_MAX: usize = 2_000;
const QUOTES: [char; 2] = ['"', '\''];

pub(super) fn is_settings(path: &Path) -> bool {
    SETTINGS.iter().any(|name| path.ends_with(name))
}

pub(super) fn is_installers_record(path: &Path) -> bool {
    RECORDS.iter().any(|name| path.ends_with(name))
}

/// Whether a path, in lower case, is that of a list of packages or a lock file.
pub(super) fn is_list(path: &Path) -> bool {
    if LISTS.iter().any(|name| path.ends_with(name)) || is_installers_record(path) {
        return true;
    }
    let text = path.to_string_lossy();
    match extension(path) {
        "lock" => true,
        "toml" => text.contains("pylock"),
        "txt" | "in" | "pip" => text.contains("requirements") || text.contains("constraints"),
        _ => false,
    }
}

/// Whether only an installer reads the file. Programs and their runtimes read the other lists.
pub(super) fn is_only_for_installing(path: &Path) -> bool {
    is_settings(path) || (is_list(path) && !READ_BY_PROGRAMS.iter().any(|name| path.ends_with(name)))
}

/// Whether a file, whose path is in lower case, has a login for a registry or a repository.
pub(super) fn has_any(path: &Path, text: &str) -> bool {
    if path.ends_with(".git/config") {
        return has_web_login(text) || text.to_lowercase().contains("authorization:");
    }
    if is_settings(path) { has_login(text) } else { has_index_password(path, text) }
}

/// Whether a file has the password of a place that packages come from.
fn has_index_password(path: &Path, text: &str) -> bool {
    // PDM takes a source's password as a key of its own.
    if path.ends_with("pyproject.toml")
        && text.lines().any(|line| line.starts_with("password") && has_login(line))
    {
        return true;
    }
    if !has_web_login(text) {
        return false;
    }
    if is_list(path) {
        return true;
    }
    if ["md", "rst", "html"].contains(&extension(path)) {
        return false;
    }
    // A list may include a file of any name, and a script may name an index. A bundler's one long line has any word.
    text.lines().any(|line| line.len() <= LINE_BYTES_MAX && has_web_login(line) && names_index(line))
}

fn names_index(line: &str) -> bool {
    let line = line.to_lowercase();
    let words = ["index-url", "index_url", "find-links", "registry", "git+http", " @ http", "-i http"];
    words.iter().any(|word| line.contains(word))
}

/// Whether the settings of a package manager spell out a login.
pub(super) fn has_login(text: &str) -> bool {
    let text = text.to_lowercase();
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    has_web_login(&text) || lines.any(|line| KEY_ENDS.iter().any(|end| sets_key(line, end)))
}

/// Whether a line of INI, TOML, YAML or `.yarnrc` gives a literal value to a key with this ending.
fn sets_key(line: &str, end: &str) -> bool {
    line.match_indices(end).any(|(at, _)| {
        let before = line[..at].trim_end_matches(|letter: char| letter.is_alphanumeric() || letter == '_');
        // It is a variable, as in `${TOKEN:-}`, or a scope, as in `@token:registry`.
        if before.ends_with("${") || before.ends_with(['$', '@']) {
            return false;
        }
        let rest = line[at + end.len()..].trim_start_matches(QUOTES).trim_start();
        if !rest.starts_with(['=', ':', '"']) {
            return false;
        }
        let value = rest.trim_start_matches(['=', ':', ' ', '\t']);
        let value = value.trim_prefix(QUOTES);
        is_literal(value.split(QUOTES).next().unwrap_or_default())
    })
}

/// Other schemes do not count, since the same files name the databases of tests.
pub(super) fn has_web_login(text: &str) -> bool {
    has_url_with_password(text, "https://") || has_url_with_password(text, "http://")
}

/// Whether a password or a token follows `start`, which is the end of a URL's scheme.
pub(super) fn has_url_with_password(text: &str, start: &str) -> bool {
    text.split(start).skip(1).any(|rest| {
        let end = rest.find(|letter: char| letter.is_whitespace() || "/\"'".contains(letter));
        let authority = &rest[..end.unwrap_or(rest.len())];
        let Some((login, _)) = authority.rsplit_once('@') else { return false };
        match login.rsplit_once(':') {
            Some((token, "" | "x-oauth-basic")) => is_literal(token),
            // The colon may be that of `${TOKEN:-}`.
            Some((_, password)) => is_literal(password) && !password.ends_with('}'),
            None => is_literal(login) && login.len() >= TOKEN_BYTES_MIN && login.contains(char::is_numeric),
        }
    })
}

/// Whether a value is more than a placeholder, such as `${TOKEN}`, `<token>` or `****`.
fn is_literal(value: &str) -> bool {
    let is_placeholder =
        value.starts_with(['$', '{', '<']) || value.contains("${") || value.starts_with("%24%7");
    !is_placeholder && !value.trim_matches(['*', ' ']).is_empty()
}
