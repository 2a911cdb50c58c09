//! The setting `prometheus`: the server that answers the queries of a plan's health rules. It is a URL, or a section.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::str::FromStr;

use groundswell_http::post::EndpointError;
use groundswell_http::secret::Secret;
use serde::Deserialize;
use url::{Position, Url};

use crate::values::{Short, endpoint};

const NOT_A_SERVER: &str = "not the URL of a Prometheus server";
const EXAMPLE: &str = "write it like \"http://prometheus.example:9090\"";

/// `[prometheus]` before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PrometheusFile {
    /// The server's address, as `http[s]://[USER:PASSWORD@]HOST[:PORT][/PREFIX]`. Special characters in the password are
    /// percent-encoded. Required.
    url: Option<String>,
    /// A bearer token, or `"file:PATH"`.
    token: Option<String>,
    /// Further HTTP headers, such as `{ X-Scope-OrgID = "shop" }`. A value may be `"file:PATH"`.
    headers: Option<BTreeMap<String, String>>,
    /// An HTTP proxy, as `http://[USER:PASSWORD@]HOST:PORT` or `"file:PATH"`.
    proxy: Option<String>,
}

/// Why a setting names no Prometheus server. It does not repeat the URL, which may hold a password.
#[derive(Debug, thiserror::Error)]
pub enum PrometheusError {
    #[error("{NOT_A_SERVER}: it must begin with http:// or https://; {EXAMPLE}")]
    Scheme,
    #[error("{NOT_A_SERVER}: {0}; {EXAMPLE}")]
    Malformed(#[from] url::ParseError),
    #[error("{NOT_A_SERVER}: in a password, `/`, `?` and `#` must be written %2F, %3F and %23; {EXAMPLE}")]
    RawPassword,
    #[error("it needs the server's address, as in url = \"http://127.0.0.1:9090\"")]
    NoUrl,
    #[error("`token` is the header Authorization, which `headers` has too: keep one")]
    TwoTokens,
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

impl Short<PrometheusFile> {
    pub(super) fn check(self, base: &Path) -> Result<PrometheusServer, PrometheusError> {
        let file = match self {
            Self::Text(url) => return url.parse(),
            Self::Section(file) => file,
        };
        let url = file.url.ok_or(PrometheusError::NoUrl)?;
        let mut server: PrometheusServer = url.parse()?;
        let checked = endpoint(&url, file.headers.as_ref(), file.proxy.as_deref(), base)?;
        if file.token.is_some()
            && checked.headers.keys().any(|name| name.eq_ignore_ascii_case("authorization"))
        {
            return Err(PrometheusError::TwoTokens);
        }
        server.token = file.token.map(|token| Secret::new(&token, base));
        server.headers = checked.headers;
        server.proxy = checked.proxy;
        Ok(server)
    }
}

/// A server at `http[s]://[user:password@]host[:port][/prefix]`. Neither `Display` nor `Debug` shows the password.
#[derive(Clone, PartialEq, Eq)]
pub struct PrometheusServer {
    pub url: Url,
    pub token: Option<Secret>,
    pub headers: BTreeMap<String, Secret>,
    pub proxy: Option<Secret>,
}

impl FromStr for PrometheusServer {
    type Err = PrometheusError;

    fn from_str(text: &str) -> Result<Self, PrometheusError> {
        let text = text.trim();
        let scheme = text.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        if !matches!(scheme.as_deref(), Some("http" | "https")) {
            return Err(PrometheusError::Scheme);
        }
        let mut url = Url::parse(text)?;
        // Part of a password would be taken for the host, and the rest shown.
        if url[Position::BeforePath..].contains('@') {
            return Err(PrometheusError::RawPassword);
        }

        // Each query adds the API's path, so it is taken off if the URL has it already.
        let prefix = url.path().trim_end_matches('/');
        let prefix =
            ["/api/v1/query", "/api/v1"].iter().find_map(|api| prefix.strip_suffix(api)).unwrap_or(prefix);
        let prefix = prefix.to_owned();
        url.set_path(&prefix);
        url.set_fragment(None);
        Ok(Self { url, token: None, headers: BTreeMap::new(), proxy: None })
    }
}

impl fmt::Display for PrometheusServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://", self.url.scheme())?;
        match (self.url.username(), self.url.password()) {
            (user, Some(_)) => write!(f, "{user}:***@")?,
            ("", None) => {}
            // A name alone is a token.
            (_, None) => f.write_str("***@")?,
        }
        f.write_str(self.url[Position::BeforeHost..Position::AfterPath].trim_end_matches('/'))
    }
}

impl fmt::Debug for PrometheusServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrometheusServer({self})")
    }
}
