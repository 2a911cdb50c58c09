//! Recognises passwords among variables and settings.
//!
//! A match stops a build, so this takes less for a password than the guess that decides what is masked.

use std::sync::LazyLock;

use regex::{Captures, Regex};
use toml::{Table, Value};

use super::forms::{has_private_key, has_token};
use super::package_logins::has_url_with_password;
use crate::contents::name_some;
use crate::problem::Problem;

const NAME_ENDS: [&str; 7] =
    ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "TOKEN", "APIKEY", "SECRETKEYBASE"];
const LAST_WORDS: [&str; 3] = ["PASS", "PW", "PWD"];
const SECRET_KEYS: [&str; 9] =
    ["ACCESS", "APP", "AUTH", "ENCRYPTION", "JWT", "MASTER", "PRIVATE", "SECRET", "SIGNING"];
/// Variables with these in their names are meant for browsers.
const PUBLIC_WORDS: [&str; 5] = ["PUBLIC", "PUBLISHABLE", "REACT_APP_", "SENTRY", "VITE_"];
/// These end like the name of a password, and hold an address.
const ADDRESS_NAMES: [&str; 4] = ["FASTCGI_PASS", "GRPC_PASS", "PROXY_PASS", "UWSGI_PASS"];
const SWITCHES: [&str; 13] =
    ["0", "1", "disabled", "enabled", "false", "no", "none", "null", "off", "on", "required", "true", "yes"];

/// Matches a name and its value in TOML, JSON, YAML, INI or a `.env` file.
static PAIR: LazyLock<Regex> = LazyLock::new(|| {
    compile(r#"([A-Za-z][A-Za-z0-9_.-]*)["']?[ \t]*[:=][ \t]*(?:"([^"]*)"|'([^']*)'|([^ \t,{\[][^ \t,]*))"#)
});
/// Matches the password of a connection string, as in `Server=db;Password=…` and `shop:…@tcp(db)`.
static CONNECTION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?:[Pp]assword|PASSWORD|Pwd|PWD)=([^ ;&]+)|^[A-Za-z0-9_]+:([^ ]+)@tcp\("));

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("BUG: a pattern is invalid")
}

/// Whether a line of the text gives a password to a name.
pub(super) fn sets_password(text: &str) -> bool {
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    lines
        .any(|line| has_sign(line) && PAIR.captures_iter(line).any(|pair| is_pair_with_password(line, &pair)))
}

fn is_pair_with_password(line: &str, pair: &Captures<'_>) -> bool {
    // `${secret:NAME}` looks like a name and a value, and so does a bare URL.
    if line[..pair.get_match().start()].trim_end().ends_with("${") {
        return false;
    }
    let value = pair.iter().skip(2).flatten().next().map_or("", |value| value.as_str());
    is_password(&pair[1], value) || (value.starts_with("//") && has_url_with_password(value, "//"))
}

/// Rules out most lines, far more quickly than a pattern would.
fn has_sign(line: &str) -> bool {
    let line = line.to_ascii_lowercase();
    ["pass", "pw", "secret", "token", "key", "@"].iter().any(|sign| line.contains(sign))
}

fn is_password(name: &str, value: &str) -> bool {
    if has_private_key(value.as_bytes()) || has_token(value) {
        return true;
    }
    let name = name.to_uppercase();
    if PUBLIC_WORDS.iter().any(|word| name.contains(word)) {
        return false;
    }
    (is_name_of_password(&name) && is_literal(value)) || has_login(value)
}

fn has_login(value: &str) -> bool {
    let mut passwords = CONNECTION.captures_iter(value).filter_map(|groups| groups.get(1).or(groups.get(2)));
    has_url_with_password(value, "://") || passwords.any(|password| is_literal(password.as_str()))
}

/// `name` is in upper case.
fn is_name_of_password(name: &str) -> bool {
    let words: Vec<&str> = name.split(['_', '-', '.']).collect();
    let joined = words.concat();
    if let Some(purpose) = joined.strip_suffix("KEY")
        && SECRET_KEYS.iter().any(|known| purpose.ends_with(known))
    {
        return true;
    }
    // `PWD` alone is the shell's folder.
    let has_last_word = matches!(words[..], [_, .., last] if LAST_WORDS.contains(&last));
    NAME_ENDS.iter().any(|end| joined.ends_with(end)) || (has_last_word && !ADDRESS_NAMES.contains(&name))
}

/// Whether a value is neither empty, nor a switch, a path or something that stands for a value.
fn is_literal(value: &str) -> bool {
    let value = value.trim();
    let is_reference = value.contains("${") || value.starts_with(['$', '{', '<', '!', '*', '|', '>', '%']);
    // A token in base64 may begin with a slash too, but it has capital letters.
    let is_path = value.trim_start_matches(['.', '~']).starts_with('/') && value == value.to_lowercase();
    let is_switch = SWITCHES.iter().any(|word| value.eq_ignore_ascii_case(word));
    !value.is_empty() && !is_reference && !is_path && !is_switch
}

/// Returns the names of the variables that a definition gives a password, for any of its processes and tasks.
pub fn passwords_in_definition(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    add_passwords(&text.parse().unwrap_or_default(), &mut names);
    names.sort();
    names.dedup();
    names
}

fn add_passwords(table: &Table, names: &mut Vec<String>) {
    for (key, value) in table {
        let Value::Table(inner) = value else { continue };
        if key != "environment" {
            add_passwords(inner, names);
            continue;
        }
        for (name, value) in inner {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if is_password(name, &text) {
                names.push(name.clone());
            }
        }
    }
}

/// Refuses a definition with a password, since its text is in the manifest even if the release is encrypted.
pub fn refuse_passwords(application: &str, definition: &str) -> Result<(), Problem> {
    let names = passwords_in_definition(definition);
    let Some(first) = names.first() else { return Ok(()) };
    Err(Problem::refused(
        format!("cannot release {application}"),
        format!("every member could read the passwords in its [environment]: {}", name_some(&names)),
        format!(
            "take each out of the definition, and seal it as with `swell env set {application} {first}`; if it is no \
             password, `swell env set {application} {first}=VALUE --plain` gives it to the build too"
        ),
    ))
}
