//! Finds the passwords in a definition's `[environment]`, which are plain text and were never sealed.
//!
//! What is found here is masked in all of the machine's output, so this takes less than `swell env set` seals.

use std::sync::LazyLock;

use groundswell_release::placeholders::{Part, parts};
use regex::Regex;

use crate::redact::{compile, is_secret_name, secrets_in};

/// These are no passwords under any name, and masking them would make the logs unreadable.
const SWITCHES: [&str; 9] =
    ["true", "false", "none", "null", "enabled", "disabled", "required", "optional", "default"];

/// Matches the start of a path, such as `TLS_KEY` holds. A token in Base64 may begin with a slash too, but hardly so.
static PATH: LazyLock<Regex> = LazyLock::new(|| compile(r"^\.{0,2}/[a-z._-]+(?:/|$)"));
/// Matches a password of ODBC and .NET, which ends at a semicolon unless it is in braces.
static ODBC_PASSWORD: LazyLock<Regex> =
    LazyLock::new(|| compile(r"(?i)(?:^|;)\s*(?:pwd|password)\s*=\s*(?:\{([^}]+)\}|([^;]+))"));

/// Returns what to mask of a variable: all of it if it is named like a password, and any password in a connection string.
pub(crate) fn passwords_in(name: &str, value: &str) -> Vec<String> {
    // A secret is masked when it is opened, and its name is none.
    let mut text = String::new();
    let mut has_placeholder = false;
    for part in parts(value) {
        match part {
            Part::Text(literal) => text.push_str(literal),
            _ => has_placeholder = true,
        }
    }

    let mut found: Vec<&str> = secrets_in(&text).into_iter().map(|range| &text[range]).collect();
    for groups in ODBC_PASSWORD.captures_iter(&text) {
        found.extend(groups.iter().skip(1).flatten().map(|password| password.as_str()));
    }
    let has_password_name = is_secret_name(name) || name.to_uppercase().contains("PASSW");
    if has_password_name && !has_placeholder {
        found.push(&text);
    }
    found.into_iter().filter(|password| !is_ordinary(password)).map(str::to_owned).collect()
}

fn is_ordinary(value: &str) -> bool {
    let value = value.trim();
    value.is_empty() || PATH.is_match(value) || SWITCHES.iter().any(|word| value.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_found_by_its_name_or_in_a_connection_string() {
        for (name, value) in [
            ("DB_PASSWORD", "sesame"),
            ("PASSWORD_OF_ADMIN", "sesame"),
            ("STRIPE_KEY", "sesame"),
            ("DB", "postgres://shop:sesame@db/shop"),
            ("DB", "redis://:sesame@cache"),
            ("DB", "shop:sesame@tcp(db)/shop"),
            ("DB", "jdbc:postgresql://db/shop?user=shop&password=sesame&ssl=true"),
            ("DB", "host=db password=sesame dbname=shop"),
            ("DB", "Server=db;Password=sesame;Encrypt=true"),
            ("DB", "UID=shop;PWD={sesame}"),
            ("DB", "postgres://shop:sesame@${secret:host}/shop"),
            ("JAVA_OPTS", "-Xmx1g -Dspring.datasource.password=sesame"),
        ] {
            assert!(passwords_in(name, value).contains(&"sesame".to_owned()), "{name}={value}");
        }
    }

    #[test]
    fn switches_paths_addresses_and_the_names_of_secrets_stay_readable() {
        for (name, value) in [
            ("LOG_LEVEL", "debug"),
            ("USE_AUTH", "False"),
            ("DB_PASSWORD", ""),
            ("TLS_KEY", "/etc/ssl/web.key"),
            ("DB_PASSWORD_FILE", "/run/secrets/db"),
            ("KEYCLOAK_URL", "https://login.example/realms/shop"),
            ("DB", "postgres://shop:${secret:password}@db/shop"),
            ("AUTHORIZATION", "Bearer ${secret:token}"),
        ] {
            assert_eq!(passwords_in(name, value), Vec::<String>::new(), "{name}={value}");
        }
    }
}
