//! Decides who may read the page, and who may sign with it.
//!
//! A browser shows its token once and gets a cookie, which is a keyed hash of the token. So a token that is removed from
//! its file ends its sessions, and no session is stored. The key is secret, or cookies could test guesses unslowed.

mod throttle;
pub(crate) mod tls;

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use groundswell_config::web::WebConfig;
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_units::text;

use self::throttle::Throttle;
use self::tls::Tls;

const TOKEN_MIN: usize = 16;
const FILE_BYTES_MAX: usize = 1 << 20;
/// How soon the files are read again, so that a renewed certificate or a removed token needs no restart.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Reader,
    /// May also steer rollouts.
    Operator,
    /// May also read logs and settings, and restart, scale, drain, run tasks and roll back.
    Admin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Visitor {
    pub(crate) role: Role,
    /// The name for the log and for the note of a command. It may be empty.
    pub(crate) name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    Wrong,
    /// The token was not looked at.
    Wait(Duration),
}

/// What was last read from the files of tokens and certificates.
struct Files {
    read_at: Instant,
    /// The visitors, by the cookies of their tokens. `blake3::Hash` compares in constant time.
    tokens: Vec<(blake3::Hash, Visitor)>,
    tls: Option<Arc<Tls>>,
    problem: Option<Problem>,
}

pub struct Access {
    config: WebConfig,
    /// The token that `swell web` prints.
    own_token: Option<(String, Role)>,
    cookie_key: [u8; 32],
    files: Mutex<Files>,
    throttle: Mutex<Throttle>,
}

impl Access {
    /// Fails if a file of `config` cannot be used.
    pub fn new(config: WebConfig, own_token: Option<(String, Role)>) -> Result<Self, Problem> {
        // With TLS, sessions outlast a restart.
        let secret = match &config.certificate_key {
            Some(path) => read(path)?,
            None => crate::random_token(),
        };
        let cookie_key = blake3::derive_key("groundswell web cookie 1", secret.as_bytes());
        let files = Files { read_at: Instant::now(), tokens: Vec::new(), tls: None, problem: None };
        let access =
            Self { config, own_token, cookie_key, files: Mutex::new(files), throttle: Mutex::default() };
        let files = access.read_files(None);
        if let Some(problem) = files.problem {
            return Err(problem);
        }
        Ok(Self { files: Mutex::new(files), ..access })
    }

    pub(crate) fn config(&self) -> &WebConfig {
        &self.config
    }

    /// A token file that cannot be read lets nobody in. A certificate that cannot leaves the one `before`.
    fn read_files(&self, before: Option<Arc<Tls>>) -> Files {
        let mut problem = None;
        let mut tokens = Vec::new();
        if let Some((token, role)) = &self.own_token {
            tokens.push((self.cookie_of(token), Visitor { role: *role, name: String::new() }));
        }

        let token_files = [
            (&self.config.admin_token_file, Role::Admin),
            (&self.config.operator_token_file, Role::Operator),
            (&self.config.token_file, Role::Reader),
        ];
        for (path, role) in token_files {
            let Some(path) = path else { continue };
            match read_tokens(path) {
                Ok(entries) => {
                    for (name, token) in entries {
                        tokens.push((self.cookie_of(&token), Visitor { role, name }));
                    }
                }
                Err(error) => problem = Some(error),
            }
        }

        let tls = match Tls::read(&self.config) {
            Ok(tls) => tls.map(Arc::new),
            Err(error) => {
                problem = Some(error);
                before
            }
        };
        Files { read_at: Instant::now(), tokens, tls, problem }
    }

    fn with_files<T>(&self, look: impl FnOnce(&Files) -> T) -> T {
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if files.read_at.elapsed() > READ_AGAIN_AFTER {
            let new = self.read_files(files.tls.clone());
            if let Some(problem) = &new.problem
                && new.problem != files.problem
            {
                tracing::warn!("The web page: {}: {}.", problem.what, problem.why);
            }
            *files = new;
        }
        look(&files)
    }

    pub(crate) fn tls(&self) -> Option<Arc<Tls>> {
        self.with_files(|files| files.tls.clone())
    }

    fn cookie_of(&self, token: &str) -> blake3::Hash {
        blake3::keyed_hash(&self.cookie_key, token.as_bytes())
    }

    pub(crate) fn takes_tokens(&self) -> bool {
        self.config.token_file.is_some()
            || self.config.operator_token_file.is_some()
            || self.config.admin_token_file.is_some()
            || self.own_token.is_some()
    }

    pub(crate) fn by_cookie(&self, cookie: &str) -> Option<Visitor> {
        let cookie = blake3::Hash::from_hex(cookie).ok()?;
        self.with_files(|files| {
            files.tokens.iter().find(|(known, _)| *known == cookie).map(|(_, visitor)| visitor.clone())
        })
    }

    /// Returns the token's visitor and cookie. A wrong token counts against the address.
    pub(crate) fn by_token(&self, token: &str, from: IpAddr) -> Result<(Visitor, String), Denial> {
        let mut throttle = self.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(wait) = throttle.wait(from, Instant::now()) {
            return Err(Denial::Wait(wait));
        }
        let cookie = self.cookie_of(token.split_whitespace().last().unwrap_or_default()).to_hex().to_string();
        if let Some(visitor) = self.by_cookie(&cookie) {
            return Ok((visitor, cookie));
        }

        let tries = throttle.count(from, Instant::now());
        tracing::warn!(%from, tries, "The web page refused a wrong token.");
        Err(Denial::Wrong)
    }

    /// How long a client whose certificates were wrong must wait.
    pub(crate) fn wait(&self, from: IpAddr) -> Option<Duration> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner).wait(from, Instant::now())
    }

    pub(crate) fn refuse_certificate(&self, from: IpAddr, why: &str) {
        let tries = self.throttle.lock().unwrap_or_else(PoisonError::into_inner).count(from, Instant::now());
        // These names are in the text of the TLS library's errors.
        let why = if why.contains("UnsupportedCertVersion") {
            "it has version 1; make it with extendedKeyUsage=clientAuth"
        } else if why.contains("CaUsedAsEndEntity") {
            "it is a CA's own certificate; use one that the CA has signed"
        } else {
            why
        };
        tracing::warn!(%from, tries, "The web page refused a client certificate: {why}.");
    }
}

/// Returns the name in a `Host` header, without its port.
pub(crate) fn host_name(host: &str) -> String {
    let name = host.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(host, |(name, _)| name);
    name.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase()
}

fn read(path: &Path) -> Result<String, Problem> {
    let todo = "save it as text; certificates and keys as PEM";
    let unreadable = |why| Problem::bad_input(format!("cannot read {}", path.display()), why, todo);
    text::decode(&read_bounded(path, FILE_BYTES_MAX)?).map_err(|error| unreadable(error.to_string()))
}

/// Returns the names and tokens in a file. Each line is a token, or a name and a token.
fn read_tokens(path: &Path) -> Result<Vec<(String, String)>, Problem> {
    let refuse = |why: String| {
        let todo = "write a name and a token on each line; `openssl rand -hex 16` makes one";
        Problem::bad_input(format!("cannot use the tokens in {}", path.display()), why, todo)
    };
    let mut tokens = Vec::new();
    for (number, line) in (1..).zip(read(path)?.lines()) {
        let line = line.split(" #").next().unwrap_or_default().trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with("-----") {
            return Err(refuse("it is a certificate or a key".to_owned()));
        }

        let (name, token) = line.rsplit_once(char::is_whitespace).unwrap_or(("", line));
        if token.len() < TOKEN_MIN {
            let why = format!("the token at the end of line {number} has fewer than {TOKEN_MIN} characters");
            return Err(refuse(why));
        }
        tokens.push((name.trim_end_matches([' ', '\t', ':', '=']).to_owned(), token.to_owned()));
    }
    if tokens.is_empty() { Err(refuse("there is none".to_owned())) } else { Ok(tokens) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_only_admin_tokens_asks_for_a_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "admin-0123456789abcdef\n").unwrap();
        let mut config = WebConfig::at(([127, 0, 0, 1], 0).into());
        assert!(!Access::new(config.clone(), None).unwrap().takes_tokens());

        config.admin_token_file = Some(file.path().to_owned());
        assert!(Access::new(config, None).unwrap().takes_tokens());
    }
}
