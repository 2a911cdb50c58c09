//! Makes keys and requests, all on P-256, and checks a certificate before it replaces a good one.

use data_encoding::BASE64URL_NOPAD;
use groundswell_protocol::certificates::{Account, Certificate};
use groundswell_settings::certificates::new_key;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PublicKeyData};
use ring::digest::{SHA256, digest};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

pub(super) fn new_account() -> Result<Account, rcgen::Error> {
    let key = new_key()?;
    // RFC 7638. The ACME library tells the thumbprint only after registering, and the check of the name comes first.
    let (x, y) = key.public_key_raw()[1..].split_at(32);
    let jwk = format!(
        r#"{{"crv":"P-256","kty":"EC","x":"{}","y":"{}"}}"#,
        BASE64URL_NOPAD.encode(x),
        BASE64URL_NOPAD.encode(y)
    );
    let thumbprint = BASE64URL_NOPAD.encode(digest(&SHA256, jwk.as_bytes()).as_ref());
    Ok(Account { thumbprint, key: key.serialize_pem() })
}

pub(super) fn signing_request(host: &str, key: &str) -> Result<Vec<u8>, rcgen::Error> {
    let mut request = CertificateParams::new(vec![host.to_owned()])?;
    request.distinguished_name = DistinguishedName::new();
    Ok(request.serialize_request(&KeyPair::from_pem(key)?)?.der().to_vec())
}

/// Makes a self-signed certificate for a name that awaits its first. An authority that is redirected to HTTPS takes
/// any certificate, but without one the handshake would fail.
pub(crate) fn placeholder(host: &str) -> Option<Certificate> {
    let key = new_key().ok()?;
    let mut params = CertificateParams::new(vec![host.to_owned()]).ok()?;
    params.distinguished_name.push(DnType::CommonName, "Groundswell placeholder");
    certificate(host, &params.self_signed(&key).ok()?.pem(), &key.serialize_pem()).ok()
}

/// Reads a chain that must be for this name and this key.
pub(super) fn certificate(host: &str, chain: &str, key: &str) -> Result<Certificate, &'static str> {
    let (_, pem) = parse_x509_pem(chain.as_bytes()).map_err(|_| "the certificate is not PEM")?;
    let leaf = pem.parse_x509().map_err(|_| "the certificate cannot be read")?;
    let pair = KeyPair::from_pem(key).map_err(|_| "the key cannot be read")?;
    if leaf.public_key().raw != pair.subject_public_key_info().as_slice() {
        return Err("the certificate is for another key");
    }

    let names = leaf.subject_alternative_name().ok().flatten().ok_or("the certificate has no name")?;
    let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(name) if name.eq_ignore_ascii_case(host));
    if !names.value.general_names.iter().any(is_host) {
        return Err("the certificate is for another name");
    }
    Ok(Certificate {
        chain: chain.to_owned(),
        key: key.to_owned(),
        not_before: u64::try_from(leaf.validity().not_before.timestamp()).unwrap_or(0),
        not_after: u64::try_from(leaf.validity().not_after.timestamp()).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_must_fit_its_name_and_its_key() {
        let made = rcgen::generate_simple_self_signed(vec!["shop.test".to_owned()]).unwrap();
        let chain = made.cert.pem();
        let key = made.signing_key.serialize_pem();
        assert!(certificate("shop.test", &chain, &key).is_ok());
        assert!(certificate("blog.test", &chain, &key).is_err());
        assert!(certificate("shop.test", &chain, &new_account().unwrap().key).is_err());
        assert!(certificate("shop.test", "<html>", &key).is_err());
    }
}
