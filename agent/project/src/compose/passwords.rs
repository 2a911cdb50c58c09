//! Guesses whether a value is a password, or holds one.
//!
//! For a variable, the guess decides only what is masked and hidden. It misses some, so every variable is sealed.

const WORDS_IN_NAMES: [&str; 11] =
    ["PASS", "PWD", "SECRET", "TOKEN", "KEY", "CREDENTIAL", "AUTH", "DSN", "PRIVATE", "SALT", "COOKIE"];
/// Inside a value only the end of a name counts, so that `authSource=admin` and `keyspace=shop` do not.
const ENDS_OF_PARAMETERS: [&str; 13] = [
    "password",
    "passwd",
    "passphrase",
    "pass",
    "pwd",
    "secret",
    "token",
    "key",
    "auth",
    "sig",
    "signature",
    "credential",
    "credentials",
];

/// Whether a variable has the name of a password, or a connection string with a login as its value.
pub fn is_password(key: &str, value: &str) -> bool {
    let key = key.to_uppercase();
    let has_password_name = !key.ends_with("_FILE") && WORDS_IN_NAMES.iter().any(|word| key.contains(word));
    has_password_name || has_url_with_login(value) || has_bare_login(value) || has_password_parameter(value)
}

/// Finds `postgres://shop:password@db`, also with a slash in the password that was not escaped.
fn has_url_with_login(value: &str) -> bool {
    value.match_indices("://").any(|(at, separator)| {
        let Some((login, _)) = value[at + separator.len()..].split_once('@') else { return false };
        let Some((start, _)) = login.split_once('/') else { return true };
        let Some((_, after_colon)) = start.rsplit_once(':') else { return false };
        // The path of a web address may hold an @, as in `https://cdn.example:8443/vue@3`.
        let is_web = value[..at].ends_with("http") || value[..at].ends_with("https");
        !(is_web && after_colon.parse::<u16>().is_ok())
    })
}

/// Finds the `shop:password@tcp(db)` of Go's drivers, and Oracle's `shop/password@db`.
fn has_bare_login(value: &str) -> bool {
    value.split_whitespace().any(|word| {
        let Some((login, host)) = word.rsplit_once('@') else { return false };
        let is_something_else = word.contains("://")
            || word.starts_with(['/', '.', '@'])
            || word.contains("mailto:")
            || host.starts_with("sha256:");
        let has_password = !login.ends_with(':') && login.trim_end_matches('/').contains([':', '/']);
        has_password && !is_something_else
    })
}

/// Finds `?password=…` in a URL, `Pwd=…;` of ODBC and .NET, libpq's `password = …`, and `"password": …` in JSON.
fn has_password_parameter(value: &str) -> bool {
    let value = value.to_lowercase();
    let mut separators = value.match_indices('=').chain(value.match_indices("\":"));
    separators.any(|(at, separator)| {
        let name = value[..at].trim_end();
        let rest = value[at + separator.len()..].trim_start();
        let is_empty = rest.is_empty() || rest.starts_with(';');
        !is_empty && ENDS_OF_PARAMETERS.iter().any(|end| name.ends_with(end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_connection_strings_hold_a_password() {
        for value in [
            "postgres://shop:pw@db/shop",
            "postgres://shop:a/b@db/shop",
            "postgres://shop:12/b@db/shop",
            "https://shop:a/b@proxy",
            "https://token@git.example/shop",
            "redis://:pw@cache",
            "nats://one/,nats://shop:pw@two",
            "jdbc:postgresql://db/shop?user=shop&password=pw",
            "jdbc:sqlserver://db;user=shop;password=pw",
            "jdbc:oracle:thin:shop/pw@//db:1521/shop",
            "shop/pw@db",
            "shop:pw@tcp(db)/shop",
            "shop:p@w@/shop",
            "Server=db;User Id=shop;Password=pw",
            "Driver={SQL Server};UID=shop;PWD={p;w}",
            "AccountName=shop;AccountKey=pw",
            "cache:6379,password=pw,ssl=true",
            "host=db password = 'p w'",
            "-Xmx1g -Dspring.datasource.password=pw",
            r#"{"user": "shop", "password": "pw"}"#,
        ] {
            assert!(is_password("DB", value), "{value}");
        }
    }

    #[test]
    fn addresses_without_a_login_hold_none() {
        for value in [
            "redis://db:6379/0",
            "mongodb://db/shop?authSource=admin",
            "https://cdn.example/vue@3",
            "https://cdn.example:8443/vue@3",
            "jdbc:oracle:thin:@db:1521:shop",
            "Server=db;Password=;",
            "Shop <shop@example.org>",
            "mailto:shop@example.org",
            "example/shop:1@sha256:ab",
            "node_modules/@shop/app",
            "compress@file,limit@docker",
        ] {
            assert!(!is_password("DB", value), "{value}");
        }
    }
}
