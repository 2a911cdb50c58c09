//! External account binding (RFC 8555, 7.3.4).
//!
//! The ACME library binds only a key that it has just made, but ours is stored and shared before it is registered. So the
//! binding is added to the library's request, which is then signed again.

use std::sync::Arc;

use axum::body::{Bytes, to_bytes};
use axum::http::Request;
use data_encoding::BASE64URL_NOPAD;
use futures::future::BoxFuture;
use groundswell_config::AcmeBinding;
use groundswell_http::Body;
use groundswell_protocol::certificates::Cause;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::authority::{Authority, BODY_BYTES_MAX, Setback};

/// Reads the binding's key. Authorities hand it out in either alphabet of Base64, with or without padding.
pub(super) fn read_key(binding: &AcmeBinding) -> Result<hmac::Key, Setback> {
    let unusable =
        |why: &str| Setback::new(Cause::Local, format!("`hmac_key` in [[acme_binding]] is unusable: {why}"));
    let text = binding.hmac_key.read().map_err(|why| unusable(&why.to_string()))?;
    let text = text.trim_end_matches('=').replace('+', "-").replace('/', "_");
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| unusable("it is not Base64"))?;
    Ok(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

/// A signed message of ACME. Each part is in Base64.
#[derive(Serialize, Deserialize)]
struct Jws {
    protected: String,
    payload: String,
    signature: String,
}

impl Jws {
    fn unsigned(header: &Value, payload: &Value) -> Self {
        let encode = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
        Self { protected: encode(header), payload: encode(payload), signature: String::new() }
    }

    fn signing_input(&self) -> Vec<u8> {
        format!("{}.{}", self.protected, self.payload).into_bytes()
    }
}

fn decode(part: &str) -> Result<Value, Error> {
    let json = BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|error| Error::Other(Box::new(error)))?;
    Ok(serde_json::from_slice(&json)?)
}

/// An authority whose requests for a new account carry the binding.
#[derive(Clone)]
pub(super) struct BoundAuthority {
    authority: Authority,
    key_id: String,
    hmac_key: hmac::Key,
    account_key: Arc<EcdsaKeyPair>,
    /// An authority that knows its customers may refuse an account without it.
    email: Option<String>,
}

impl BoundAuthority {
    /// Takes the account's key as PKCS #8.
    pub(super) fn new(
        authority: Authority,
        binding: &AcmeBinding,
        account_key: &[u8],
        email: Option<String>,
    ) -> Result<Self, Setback> {
        let account_key =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, account_key, &SystemRandom::new());
        let account_key = Arc::new(account_key.map_err(|_| Error::Crypto)?);
        Ok(Self {
            authority,
            key_id: binding.key_id.clone(),
            hmac_key: read_key(binding)?,
            account_key,
            email,
        })
    }

    /// Returns the body to send in place of `body`.
    fn bind(&self, body: &[u8]) -> Result<Vec<u8>, Error> {
        if body.is_empty() {
            return Ok(Vec::new());
        }
        let original: Jws = serde_json::from_slice(body)?;
        let header = decode(&original.protected)?;
        // All later requests name the account by its URL.
        let Some(public_key) = header.get("jwk") else { return Ok(body.to_vec()) };

        let binding_header = json!({ "alg": "HS256", "kid": self.key_id, "url": header["url"] });
        let mut binding = Jws::unsigned(&binding_header, public_key);
        binding.signature =
            BASE64URL_NOPAD.encode(hmac::sign(&self.hmac_key, &binding.signing_input()).as_ref());

        let mut payload = decode(&original.payload)?;
        payload["externalAccountBinding"] = serde_json::to_value(binding)?;
        if let Some(email) = &self.email {
            payload["contact"] = json!([format!("mailto:{email}")]);
        }
        let mut bound = Jws::unsigned(&header, &payload);
        let signature = self.account_key.sign(&SystemRandom::new(), &bound.signing_input());
        bound.signature = BASE64URL_NOPAD.encode(signature.map_err(|_| Error::Crypto)?.as_ref());
        Ok(serde_json::to_vec(&bound)?)
    }
}

impl HttpClient for BoundAuthority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let bound = self.clone();
        let (head, body) = request.into_parts();
        let body = Body::new(body);
        Box::pin(async move {
            let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| Error::Other(Box::new(error)))?;
            let body = bound.bind(&body)?;
            bound.authority.request(Request::from_parts(head, body.into())).await
        })
    }
}

#[cfg(test)]
mod tests {
    use groundswell_http::secret::Secret;

    use super::*;

    fn read(text: &str) -> Result<hmac::Key, Setback> {
        let hmac_key = Secret::Text(text.to_owned());
        read_key(&AcmeBinding { authority: String::new(), key_id: String::new(), hmac_key })
    }

    #[test]
    fn a_key_is_read_in_both_alphabets_and_never_repeated() {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[0xfb, 0xff]), b"message");
        for text in ["-_8", "+/8="] {
            assert!(hmac::verify(&read(text).unwrap(), b"message", tag.as_ref()).is_ok(), "{text}");
        }
        assert!(!read("sesame!").unwrap_err().why.contains("sesame"));
    }
}
