//! `[[acme_binding]]`: the keys with which a front proves to an ACME authority whose customer it is.

use std::path::Path;

use groundswell_http::post::{UrlError, parse_url};
use groundswell_http::secret::Secret;
use groundswell_release::diagnostics::Diagnostics;
use serde::Deserialize;
use toml::Spanned;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcmeBinding {
    /// The URL of the authority's directory, normalised as in a definition. No other authority gets the binding.
    pub authority: String,
    pub key_id: String,
    pub hmac_key: Secret,
}

/// `[[acme_binding]]` before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AcmeBindingFile {
    /// The URL of the ACME directory, as in `https.authority` of the applications. Required.
    authority: String,
    /// The key id (KID) that the CA gave you. Required.
    key_id: String,
    /// The HMAC key in Base64, as the CA gave it to you, or `"file:PATH"`. Required.
    hmac_key: String,
}

#[derive(Debug, thiserror::Error)]
enum BindingError {
    #[error("authority: {0}")]
    Authority(#[from] UrlError),
    #[error("this authority has a binding already")]
    Repeated,
    #[error("`key_id` and `hmac_key` must not be empty")]
    EmptyKey,
}

impl AcmeBindingFile {
    fn check(&self, earlier: &[AcmeBinding], base: &Path) -> Result<AcmeBinding, BindingError> {
        let url = parse_url(self.authority.trim(), &["https"])?;
        if earlier.iter().any(|binding| binding.authority == url.as_str()) {
            return Err(BindingError::Repeated);
        }
        if self.key_id.trim().is_empty() || self.hmac_key.trim().is_empty() {
            return Err(BindingError::EmptyKey);
        }
        Ok(AcmeBinding {
            authority: url.into(),
            key_id: self.key_id.trim().to_owned(),
            hmac_key: Secret::new(&self.hmac_key, base),
        })
    }
}

pub(super) fn check(
    sections: &[Spanned<AcmeBindingFile>],
    base: &Path,
    diagnostics: &mut Diagnostics<'_>,
) -> Vec<AcmeBinding> {
    let mut bindings = Vec::new();
    for section in sections {
        match section.get_ref().check(&bindings, base) {
            Ok(binding) => bindings.push(binding),
            Err(why) => diagnostics.add_error(Some(section.span()), format!("[[acme_binding]]: {why}")),
        }
    }
    bindings
}
