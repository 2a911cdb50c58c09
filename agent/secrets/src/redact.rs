//! Takes secrets out of a program's output: the values that this machine gave it, and what looks like one.
//!
//! A [`Redactor`] removes both. `secrets_in` finds the second kind: values of names such as `password`, well-known
//! forms of tokens and logins, and the lines of private keys.

use std::ops::Range;
use std::sync::LazyLock;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use regex::Regex;

const MARK: &str = "[removed]";
/// The shortest known value that is removed. Shorter values would match ordinary text.
const KNOWN_MIN: usize = 6;
/// How many lines a private key may have. The longest RSA keys have as many.
const KEY_LINES_MAX: u8 = 200;
/// The characters that are escaped in a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub(crate) fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("BUG: a valid pattern")
}

static COLOURS: LazyLock<Regex> = LazyLock::new(|| compile(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\(B"));
static WORDS: LazyLock<Regex> = LazyLock::new(|| compile("[A-Z]?[a-z]+|[A-Z]+"));
/// Matches a full line of Base64, as PEM files have them.
static BASE64_LINE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(?:^|[\s"])([A-Za-z0-9+/]{64,76}={0,2})(?:\\n)?(?:"|$)"#));
/// Matches a line of Base64 of any length. It is used only after [`KEY_BEGINS`].
static KEY_LINE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"(?:^|[\s"])([A-Za-z0-9+/]{4,}={0,2})(?:\\n)?(?:["},]*$|",)"#));
static KEY_BEGINS: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"-----BEGIN [A-Z ]*PRIVATE KEY-----(?:\\n)?(?:"|$)"#));

/// A name and what separates it from its value, in the usual formats.
static NAMED: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r#"(?<name>[A-Za-z][\w.-]*)(?<between>\\?["'],\s*\\?"value\\?":\s*|\\?["'\]]?\s*(?:=>|%3[Dd]|[:=])\s*|>|["'],\s*)"#,
        r"|--(?<flag>[\w-]+)\s+",
    ))
});

/// The value that follows [`NAMED`]: quoted, perhaps in a wrapper such as `Some(`, or bare.
static VALUE: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"^(?:\w*[(\[]|b)?(?:\\"((?:[^"\\]|\\[^"])*)|"((?:[^"\\]|\\.)*)|'([^']*))|^\[?(?<bare>[^\s"'<:=][^\s"<]*)"#,
    )
});

/// Well-known forms of logins and tokens. The first group of each is a secret.
static FORMS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let forms = [
        // URLs and connection strings.
        r#"://[^\s/:@"']*:([^\s"']+)@"#,
        r"://([\w-]{20,})@",
        r"\w:([^\s:]+)@(?:tcp|unix)\(",
        r"jdbc:oracle:\w+:\w+/([^\s@]+)@",
        r"(?i)[?&](?:key|sig|code)=([^\s&\x22]{6,})",
        // HTTP authorization, and statements of databases.
        r"(?i)\b(?:bearer|basic)\s+([\w.~+/-]*[\d=][\w.~+/=-]*[\w=]|(?-i:\w*[a-z][A-Z]\w{8,}))",
        r"(?i)\b(?:password|identified (?:with \w+ )?by)\s+'([^']+)'",
        r#""(?i:auth)" (.+)"#,
        r"\b(?:requirepass|masterauth)\s+(\S+)",
        // Command lines.
        r"\bmysql\w*\s.*\s-p(\S+)",
        r"\s(?:-u|--user)\s*'?[^\s:]+:(\S+)",
        // JSON web tokens, vendors' tokens and webhooks.
        r"\b(eyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*)",
        r"\b(A[KS]IA[0-9A-Z]{16}|(?:gh[pousr]_|github_pat_|glpat-|xox[abeprs]-|[sr]k[_-]|swell1_|hvs\.|npm_|whsec_|hf_|AIza)[\w-]{20,})",
        r"(?:hooks\.slack\.com/|/bot\d+:)([\w/-]+)",
        // A private key on one line.
        r"-----BEGIN [A-Z ]*PRIVATE KEY-----((?:\\n|\s)[\w+/=\\\s]{40,}|\\n[\w+/=\\]+)",
    ];
    forms.map(compile).into()
});

/// Whether a name suggests that its value is secret. It goes by whole words, so `bypass` and `token_count` do not.
pub fn is_secret_name(name: &str) -> bool {
    const ENDINGS: [&str; 9] = [
        "password",
        "passwd",
        "passphrase",
        "secret",
        "token",
        "apikey",
        "credential",
        "credentials",
        "sessionid",
    ];
    const WHOLE: [&str; 8] =
        ["pass", "pwd", "auth", "authorization", "cookie", "dsn", "signature", "session"];
    const OPEN_KEYS: [&str; 8] =
        ["public", "cache", "primary", "foreign", "sort", "partition", "idempotency", "object"];
    let words: Vec<String> = WORDS.find_iter(name).map(|word| word.as_str().to_lowercase()).collect();
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    // `password_hash` counts like `password`.
    words.pop_if(|last| ["confirmation", "hash", "value", "base"].contains(last));
    match words[..] {
        // The shell's folder, and Go's tests.
        _ if name == "PWD" || name == "PASS" => false,
        [.., "session", "id"] => true,
        [.., before, "key"] => !OPEN_KEYS.contains(&before),
        [.., last] => WHOLE.contains(&last) || ENDINGS.iter().any(|ending| last.ends_with(ending)),
        [] => false,
    }
}

/// Finds the value of a secret `name`. It begins at `at`, after the separator `between`.
fn value_at(text: &str, name: Range<usize>, between: &str, at: usize) -> Option<Range<usize>> {
    let found = VALUE.captures(&text[at..])?;
    let value = found.iter().skip(1).flatten().next().filter(|value| value.len() > 1)?;
    let start = at + value.start();
    let rest = &text[at + value.end()..];
    let Some(bare) = found.name("bare").map(|bare| bare.as_str()) else {
        return Some(start..at + value.end());
    };

    // Without quotes, the surroundings decide whether it is a value, and where it ends.
    let is_list_item = between.contains(',') && !between.contains("value");
    let is_unclosed_tag = between == ">" && !rest.starts_with("</");
    if is_list_item || is_unclosed_tag {
        return None;
    }

    let before = &text[..name.start];
    let may_be_prose = between.trim_end() == ":" && between.ends_with(' ');
    if may_be_prose && takes_rest_of_line(before, &text[name], bare) {
        return Some(start..text.len());
    }
    if may_be_prose && continues_sentence(bare, rest) {
        return None;
    }

    let is_in_query = before.ends_with(['?', '&']);
    let length = if is_in_query {
        bare.find('&').unwrap_or(bare.len())
    } else {
        bare.trim_end_matches([',', ';', ')', '}', ']']).len()
    };
    Some(start..start + length)
}

/// Whether all that follows `name: ` is secret, as in an HTTP header, or a password on a line of its own.
fn takes_rest_of_line(before: &str, name: &str, first_word: &str) -> bool {
    let name = name.to_lowercase();
    let is_authorization =
        name.ends_with("authorization") && !matches!(first_word, "denied" | "failed" | "missing");
    let is_password_line = before.trim().is_empty() && name.contains("pass");
    is_authorization || name.ends_with("cookie") || is_password_line
}

/// Whether the word after `name: ` is prose, as in "cannot refresh token: connection refused" or in MySQL's
/// "(using password: YES)".
fn continues_sentence(word: &str, rest: &str) -> bool {
    let is_alphabetic = word.trim_end_matches([',', '.', ')', ';']).chars().all(char::is_alphabetic);
    (is_alphabetic && rest.starts_with(' ')) || matches!(word, "YES)" | "NO)")
}

/// Finds what looks like a secret. The ranges may overlap.
pub(crate) fn secrets_in(text: &str) -> Vec<Range<usize>> {
    let named = NAMED.captures_iter(text).filter_map(|found| {
        let name = found.name("name").or(found.name("flag")).filter(|name| is_secret_name(name.as_str()))?;
        let between = found.name("between").map_or(" ", |between| between.as_str());
        value_at(text, name.range(), between, found.get(0)?.end())
    });
    let formed = FORMS.iter().flat_map(|form| form.captures_iter(text)).filter_map(|found| found.get(1));
    // A key's lines, also where the output begins in their middle. A digest has letters of one case.
    let is_mixed = |line: &regex::Match<'_>| {
        line.as_str().contains(char::is_uppercase) && line.as_str().contains(char::is_lowercase)
    };
    let keys = BASE64_LINE.captures_iter(text).filter_map(|found| found.get(1)).filter(is_mixed);
    named.chain(formed.chain(keys).map(|found| found.range())).collect()
}

/// Removes secrets from the lines of one stream, which must come in their order.
#[derive(Default)]
pub struct Redactor {
    known: Vec<String>,
    /// Lines that may still belong to a private key.
    key_lines_left: u8,
}

impl Redactor {
    /// Learns the content of a secret file: one value, settings among which some are secret, or a key.
    pub fn add_secret(&mut self, text: &str) {
        let is_single_value = text.trim().lines().count() == 1;
        for line in text.lines().map(str::trim) {
            let is_comment_or_heading = line.starts_with(['#', '[']) || line.starts_with("-----");
            if is_single_value {
                self.add_value(line);
                self.add_parts(line);
            } else if !is_comment_or_heading {
                self.add_setting(line);
                self.add_parts(line);
            }
        }
    }

    /// Learns the value in a line such as `name = value`, or the whole line if it has none.
    fn add_setting(&mut self, line: &str) {
        let (_, value) = line.split_once(['=', ':']).unwrap_or_default();
        let value = value.trim_matches([' ', '"', '\'', ',', '=']);
        // Settings also have values such as `postgres`, which a log needs.
        let is_ordinary_word = value.chars().all(char::is_lowercase);
        if value.is_empty() {
            self.add_value(line);
        } else if !is_ordinary_word {
            self.add_value(value);
        }
    }

    /// Learns what is secret in an environment variable.
    pub fn add_variable(&mut self, name: &str, value: &str) {
        if is_secret_name(name) { self.add_secret(value) } else { self.add_parts(value) }
    }

    /// Learns the secret parts of `text`, such as the password in a URL, which a program may print alone.
    fn add_parts(&mut self, text: &str) {
        for part in secrets_in(text) {
            self.add_value(&text[part.clone()]);
            self.add_value(&percent_decode_str(&text[part]).decode_utf8_lossy());
        }
    }

    /// Learns a value as it is, and as it is escaped in JSON and in a URL.
    fn add_value(&mut self, value: &str) {
        // Lines are searched without their colour codes.
        let value = &*COLOURS.replace_all(value, "");
        if value.len() >= KNOWN_MIN {
            let json = serde_json::Value::from(value).to_string();
            let encoded = utf8_percent_encode(value, RESERVED).to_string();
            self.known.extend([value.to_owned(), json[1..json.len() - 1].to_owned(), encoded]);
            self.known.dedup();
        }
    }

    /// Returns the next line without its secrets and colour codes.
    pub fn line(&mut self, line: &str) -> String {
        let line = COLOURS.replace_all(line, "");
        let mut secrets = secrets_in(&line);
        for known in &self.known {
            secrets.extend(line.match_indices(known).map(|(at, found)| at..at + found.len()));
        }

        if KEY_BEGINS.is_match(&line) {
            self.key_lines_left = KEY_LINES_MAX;
        } else if self.key_lines_left > 0 {
            self.key_lines_left = if line.contains("-----END") { 0 } else { self.key_lines_left - 1 };
            secrets.extend(KEY_LINE.captures_iter(&line).filter_map(|found| Some(found.get(1)?.range())));
        }

        secrets.sort_by_key(|secret| secret.start);
        let mut clean = String::new();
        let mut done = 0;
        for secret in secrets {
            // Ranges that touch or overlap share one mark.
            if secret.start > done || clean.is_empty() {
                clean.extend([&line[done..secret.start], MARK]);
            }
            done = done.max(secret.end);
        }
        clean + &line[done..]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn redactor() -> Redactor {
        let mut redactor = Redactor::default();
        redactor.add_secret("host=postgres\nsslmode=require\nDB_LOGIN=sesame-of-file\n");
        redactor.add_secret(r#"{"user":"postgres","password":"sesame-in-json"}"#);
        redactor.add_secret("a/\"sesame\n");
        redactor.add_variable("STRIPE_KEY", "sesame-of-variable");
        redactor.add_variable("DATABASE_URL", "postgres://app:sesame%2Fin-url@db/shop");
        redactor.add_variable("SESSION_STORE", "memcached");
        redactor
    }

    const SECRET: &str = r#"login with sesame-of-file, sesame-in-json, sesame/in-url or sesame-of-variable failed
        {"v":"a/\"sesame"} v=a%2F%22sesame
        postgres://app:ses@me-sesame@db/shop app:sesame@tcp(db)/shop https://sesame0123456789abcdef@git
        GET /a?access_token=sesame&b=1 /cb?next=%3Faccess_token%3Dsesame /maps?v=1&sig=sesame
        {"level":"info","dbPassword": "open sesame","X-Api-Key":["sesame"],"passwordConfirmation":"sesame"}
        body="{\"password\":\"open sesame\"}" {"name":"DB_PASSWORD","value":"sesame"}
        {'password': b'sesame'} [(b'authorization', b'Token sesame')] ["--password", "sesame"]
        Config { password: Some("sesame") } {User:app Password:sesame Port:1} map[X-Api-Key:[sesame]]
        <password>sesame</password> [password] => sesame
        > Authorization: Bearer sesame
        password: correct horse sesame
        Using generated security password: sesame
        AWS_SECRET_ACCESS_KEY=sesame/1 PGPASSWORD=a&sesame RAILS_MASTER_KEY=sesame
        started with --password sesame; mysql -uroot -psesame; curl -u ann:sesame
        ALTER USER app WITH PASSWORD 'sesame'; CREATE USER a IDENTIFIED BY 'sesame'
        {"key":"-----BEGIN PRIVATE KEY-----\nsesame\n-----END PRIVATE KEY-----\n"}
        -----BEGIN RSA PRIVATE KEY-----
        Proc-Type: 4,ENCRYPTED
        {"log":"MIIsesame+/"}
        sesame==
        -----END RSA PRIVATE KEY-----"#;

    const ORDINARY: &str = r#"error: expected -----BEGIN PRIVATE KEY----- in tls.key
        panic: out of memory
        {"url":"http://db:5432/x","status":500,"token_count":12,"user":"ann@example.org"}
        failed to refresh token: connection refused
        open /etc/passwd: no such file
        Access denied for user 'a'@'h' (using password: YES)
        basic authentication failed for ann
        could not connect to postgres: required field missing, memcached is down
        --- PASS: TestCheckout bypass=true PWD=/srv session_timeout=30 cache_key=orders
        at auth::token::refresh (src/token.rs:12)
        pulled e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"#;

    #[test]
    fn secrets_go_and_the_rest_stays() {
        let mut redactor = redactor();
        for line in SECRET.lines().chain(["\x1b[3mpassword\x1b[0m\x1b[2m=\x1b[0msesame"]) {
            let clean = redactor.line(line);
            assert!(!clean.contains("sesame"), "{clean}");
        }
        for line in ORDINARY.lines() {
            assert_eq!(redactor.line(line), line);
        }
        assert_eq!(
            redactor.line(r#"{"cookie":"a=b","status":500}"#),
            r#"{"cookie":"[removed]","status":500}"#
        );
    }

    proptest! {
        #[test]
        fn a_known_value_never_stays(around in "(password|[ =:\"'\\\\é\\[>,]|--|a){0,12}", at in 0..3_usize) {
            let mut parts = vec![around.as_str(); 2];
            parts.insert(at, "sesame-of-file");
            prop_assert!(!redactor().line(&parts.concat()).contains("sesame"));
        }
    }
}
