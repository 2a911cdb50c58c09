//! The settings `web`, for the page that shows the fleet, and `traces`, for the OpenTelemetry collector. Each is one
//! string, or a section.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use groundswell_http::post::{Endpoint, EndpointError};
use serde::Deserialize;

use crate::values::{Short, Texts, endpoint};

/// Where a web page is served, and to whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebConfig {
    pub listen: SocketAddr,
    pub certificate: Option<PathBuf>,
    pub certificate_key: Option<PathBuf>,
    /// Tokens for reading, one a line.
    pub token_file: Option<PathBuf>,
    /// The certificate authority whose clients may read the page.
    pub client_authority: Option<PathBuf>,
    /// These three are for `swell web` alone, since an agent cannot sign.
    pub operator_token_file: Option<PathBuf>,
    pub operator_authority: Option<PathBuf>,
    pub admin_token_file: Option<PathBuf>,
}

/// Why a page cannot be served so. Settings are named as the user writes them, in the file or as options.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error("{0:?} is not an IP address with a port, such as 127.0.0.1:9747")]
    Address(String),
    #[error("{certificate} and {key} go together; they may name the same file")]
    HalfOfTls { certificate: String, key: String },
    #[error("client certificates need TLS: add {certificate} and {key}")]
    AuthorityWithoutTls { certificate: String, key: String },
    /// `names` are those of the certificate, its key, the tokens and the clients' authority.
    #[error(
        "other machines can reach {listen}, so it needs {} and {}, and {} or {}; or use 127.0.0.1",
        .names[0], .names[1], .names[2], .names[3]
    )]
    Exposed { listen: SocketAddr, names: Box<[String; 4]> },
}

impl WebConfig {
    /// Returns the settings of a page without TLS or credentials.
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen,
            certificate: None,
            certificate_key: None,
            token_file: None,
            client_authority: None,
            operator_token_file: None,
            operator_authority: None,
            admin_token_file: None,
        }
    }

    /// Whether it names those who may enter.
    pub fn has_credentials(&self) -> bool {
        [
            &self.token_file,
            &self.client_authority,
            &self.operator_token_file,
            &self.operator_authority,
            &self.admin_token_file,
        ]
        .iter()
        .any(|file| file.is_some())
    }

    /// Checks that the TLS settings are complete, and that a page which other machines can reach is protected. `name`
    /// turns a setting's name into the form that the user writes.
    pub fn check(&self, name: impl Fn(&str) -> String) -> Result<(), WebError> {
        let [certificate, key, tokens, authority] =
            ["certificate", "certificate_key", "token_file", "client_authority"].map(name);
        let has_tls = self.certificate.is_some();
        let is_local = self.listen.ip().to_canonical().is_loopback();
        let is_protected = has_tls && self.has_credentials();

        if has_tls != self.certificate_key.is_some() {
            Err(WebError::HalfOfTls { certificate, key })
        } else if !is_local && !is_protected {
            Err(WebError::Exposed {
                listen: self.listen,
                names: Box::new([certificate, key, tokens, authority]),
            })
        } else if !has_tls && (self.client_authority.is_some() || self.operator_authority.is_some()) {
            Err(WebError::AuthorityWithoutTls { certificate, key })
        } else {
            Ok(())
        }
    }
}

/// Parses the page's address. Besides `IP:PORT` it takes `localhost:PORT`, a port alone, and what a browser shows.
pub fn parse_listen(text: &str) -> Result<SocketAddr, WebError> {
    let lower = text.trim().to_lowercase();
    let bare = lower.split_once("://").map_or(&*lower, |(_, rest)| rest).trim_end_matches('/');
    let port = bare.trim_prefix("localhost:").parse::<u16>();
    let address = port.map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|_| bare.parse());
    address.map_err(|_| WebError::Address(text.to_owned()))
}

/// `[web]` before validation.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WebFile {
    /// An IP address and a port. A port alone means loopback. Default: `"127.0.0.1:9747"`.
    listen: Option<String>,
    /// The TLS certificate chain, as PEM.
    certificate: Option<PathBuf>,
    /// The certificate's private key, as PEM. It may be the same file.
    certificate_key: Option<PathBuf>,
    /// The tokens that may read the page. Each line has a name and a token of at least 16 characters. Default,
    /// without `client_authority`: `web.token` in the data directory, which the agent creates.
    token_file: Option<PathBuf>,
    /// A certificate authority whose client certificates may read the page. It needs `certificate`.
    client_authority: Option<PathBuf>,
    /// Has no effect: every page asks for a token or a certificate, and then answers to any host name.
    #[expect(dead_code, reason = "files that have the key must still be read")]
    hosts: Option<Texts>,
}

impl Short<WebFile> {
    pub(super) fn check(self, base: &Path) -> Result<WebConfig, WebError> {
        let file = match self {
            Self::Text(listen) => WebFile { listen: Some(listen), ..WebFile::default() },
            Self::Section(file) => file,
        };
        let path = |path: Option<PathBuf>| path.map(|path| base.join(path));
        let config = WebConfig {
            certificate: path(file.certificate),
            certificate_key: path(file.certificate_key),
            token_file: path(file.token_file),
            client_authority: path(file.client_authority),
            ..WebConfig::at(parse_listen(file.listen.as_deref().unwrap_or("127.0.0.1:9747"))?)
        };
        config.check(|name| format!("`{name}`"))?;
        Ok(config)
    }
}

/// `[traces]` before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TracesFile {
    /// The collector's address for OTLP over HTTP. The agent adds `/v1/traces`. Required.
    url: Option<String>,
    /// Further HTTP headers, such as `{ Authorization = "file:otlp.token" }`.
    headers: Option<BTreeMap<String, String>>,
    /// An HTTP proxy, as `http://[USER:PASSWORD@]HOST:PORT`.
    proxy: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TracesError {
    #[error("it needs the collector's address, as in url = \"http://127.0.0.1:4318\"")]
    NoUrl,
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

impl Short<TracesFile> {
    pub(super) fn check(self, base: &Path) -> Result<Endpoint, TracesError> {
        match self {
            Self::Text(url) => Ok(endpoint(&url, None, None, base)?),
            Self::Section(TracesFile { url, headers, proxy }) => {
                let url = url.ok_or(TracesError::NoUrl)?;
                Ok(endpoint(&url, headers.as_ref(), proxy.as_deref(), base)?)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Diagnostic};

    fn read(lines: &str) -> Result<WebConfig, Vec<Diagnostic>> {
        let config = Config::parse(&format!("data = 'd'\nfleet = 'f'\n{lines}"), Path::new("/etc/g"));
        config.map(|config| config.web.unwrap())
    }

    #[test]
    fn loopback_needs_nothing_and_other_addresses_need_tls_and_credentials() {
        for lines in ["web = '127.0.0.1:9747'", "web = 'http://Localhost:9747/'", "web = '9747'", "[web]"] {
            assert_eq!(read(lines).unwrap(), WebConfig::at(([127, 0, 0, 1], 9747).into()));
        }
        let open = "[web]\nlisten = '[::]:9747'\ncertificate = 'c'\ncertificate_key = 'k'\n";
        assert_eq!(read(&format!("{open}token_file = 't'")).unwrap().token_file, Some("/etc/g/t".into()));
        for (lines, words) in [
            ("web = '0.0.0.0:9747'", "other machines can reach"),
            (open, "`token_file` or `client_authority`"),
            ("[web]\nlisten = '10.0.0.1:1'\ntoken_file = 't'", "needs `certificate`"),
            ("[web]\ncertificate = 'c'", "go together"),
            ("[web]\ntokenfile = 't'", "token_file"),
            ("web = 'web-1:80'", "not an IP address"),
        ] {
            let mistake = read(lines).unwrap_err()[0].to_string();
            assert!(mistake.contains(words), "{mistake}");
        }
    }
}
