//! The setting `prometheus`: a URL, or a section.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;

use super::receivers::endpoint;
use super::web::Short;
use crate::outbound::secret::Secret;
use crate::scrape::PrometheusServer;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PrometheusFile {
    url: Option<String>,
    token: Option<String>,
    headers: Option<BTreeMap<String, String>>,
    proxy: Option<String>,
}

impl Short<PrometheusFile> {
    pub(super) fn check(self, base: &Path) -> Result<PrometheusServer, String> {
        let file = match self {
            Self::Text(url) => return url.parse(),
            Self::Section(file) => file,
        };
        let url = file.url.ok_or("it needs the server's address, as in url = \"http://127.0.0.1:9090\"")?;
        let mut server: PrometheusServer = url.parse()?;
        let checked = endpoint(&url, file.headers.as_ref(), file.proxy.as_deref(), base)?;
        if file.token.is_some()
            && checked.headers.keys().any(|name| name.eq_ignore_ascii_case("authorization"))
        {
            return Err("`token` is the header Authorization, which `headers` has too: keep one".to_owned());
        }
        server.token = file.token.map(|token| Secret::new(&token, base));
        (server.headers, server.proxy) = (checked.headers, checked.proxy);
        Ok(server)
    }
}
