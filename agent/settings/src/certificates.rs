//! A certificate that an operator supplies, as a secret in settings that only the fleet keeps.
//!
//! That of `shop.example` is the component `shop.example.certificate`, which is released to the name's fronts. Each name
//! has its own, since applications share names, and environments share fronts.

use data_encoding::BASE64;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::client::verify_server_name;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use x509_parser::certificate::X509Certificate;

/// The name of the component's only secret.
pub const SECRET: &str = "pem";
const SUFFIX: &str = ".certificate";
/// Clients refuse a much longer chain in a handshake.
const BYTES_MAX: usize = 64 << 10;
const BYTES_PER_LINE: usize = 48;

/// Makes the key of a certificate or an ACME account. Accounts must be on P-256, and it makes the quickest handshakes.
pub fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Returns the component that holds the certificate of a host name.
pub fn component_of(name: &str) -> ComponentName {
    if let Ok(component) = ComponentName::new(&format!("{name}{SUFFIX}")) {
        return component;
    }
    let digest = Digest::of(name.as_bytes()).to_string();
    ComponentName::new(&format!("{digest:.32}{SUFFIX}")).expect("BUG: hexadecimal digits make a name")
}

pub fn is_certificate(component: &ComponentName) -> bool {
    component.as_str().ends_with(SUFFIX)
}

/// Whether settings with these secrets hold a host's key. An operator's own settings may have such a name too.
pub fn holds_key<'a>(component: &ComponentName, secrets: impl IntoIterator<Item = &'a String>) -> bool {
    is_certificate(component) && secrets.into_iter().map(String::as_str).eq([SECRET])
}

/// Why a certificate cannot be used. It quotes neither the chain nor the key.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum CertificateError {
    #[error("it has more than {} KiB", BYTES_MAX >> 10)]
    TooLarge,
    #[error("its PEM is damaged, or its key has a passphrase")]
    DamagedPem,
    #[error("it has no certificate in PEM")]
    NoCertificate,
    #[error("one of its certificates is damaged")]
    DamagedCertificate,
    #[error("it has no private key, or that has a passphrase")]
    NoKey,
    #[error("its key does not belong to its first certificate")]
    ForeignKey,
    #[error("its key is not ECDSA, Ed25519, or RSA of 2048 bits or more")]
    WeakKey,
    #[error("it is not for servers, by its extended key usage")]
    NotForServers,
    #[error("it is not valid yet, by this computer's clock")]
    NotYetValid,
    #[error("it has expired, by this computer's clock")]
    Expired,
    #[error("its first certificate is not fit for TLS: {0}")]
    UnfitForTls(rustls::Error),
    #[error("{0} is no host name")]
    NoHostName(String),
    #[error("it is not for {0}, by its subject alternative names")]
    OtherHost(String),
}

/// A chain of certificates, and a private key.
pub struct Certified {
    /// It is never empty.
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// When the first certificate begins and ends, in Unix seconds.
    pub not_before: u64,
    pub not_after: u64,
}

impl Certified {
    /// Reads PEM, in which the key may stand anywhere.
    pub fn parse(pem: &[u8]) -> Result<Self, CertificateError> {
        if pem.len() > BYTES_MAX {
            return Err(CertificateError::TooLarge);
        }
        let chain: Result<Vec<CertificateDer<'static>>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let chain = chain.map_err(|_| CertificateError::DamagedPem)?;
        let first = chain.first().ok_or(CertificateError::NoCertificate)?;
        let validity = decode(first)?.validity().clone();
        let key = PrivateKeyDer::from_pem_slice(pem);
        let key = key.map_err(|_| CertificateError::NoKey)?;
        Ok(Self {
            chain,
            key,
            not_before: u64::try_from(validity.not_before.timestamp()).unwrap_or(0),
            not_after: u64::try_from(validity.not_after.timestamp()).unwrap_or(0),
        })
    }

    /// Checks that a front can serve `name` with it at the time `now`. Whom clients trust is not known here.
    pub fn check(&self, name: &str, now: u64) -> Result<(), CertificateError> {
        let first = ParsedCertificate::try_from(&self.chain[0]);
        let first = first.map_err(CertificateError::UnfitForTls)?;
        match CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), &aws_lc_rs::default_provider())
        {
            Ok(_) => {}
            Err(rustls::Error::InconsistentKeys(_)) => {
                return Err(CertificateError::ForeignKey);
            }
            Err(_) => return Err(CertificateError::WeakKey),
        }

        let server_name =
            ServerName::try_from(name).map_err(|_| CertificateError::NoHostName(name.to_owned()))?;
        if verify_server_name(&first, &server_name).is_err() {
            return Err(CertificateError::OtherHost(name.to_owned()));
        }
        let decoded = decode(&self.chain[0])?;
        if matches!(decoded.extended_key_usage(), Ok(Some(usage)) if !usage.value.server_auth) {
            return Err(CertificateError::NotForServers);
        }
        if now < self.not_before {
            return Err(CertificateError::NotYetValid);
        }
        if now >= self.not_after {
            return Err(CertificateError::Expired);
        }
        for issuer in &self.chain[1..] {
            decode(issuer)?;
        }
        Ok(())
    }

    /// Whether the chain lacks the certificate that has signed its first.
    pub fn lacks_issuer(&self) -> bool {
        let chain: Vec<_> = self.chain.iter().filter_map(|der| decode(der).ok()).collect();
        let Some(first) = chain.first() else { return true };
        chain.iter().all(|other| other.subject().as_raw() != first.issuer().as_raw())
    }

    pub fn chain_pem(&self) -> String {
        self.chain.iter().map(|der| to_pem("CERTIFICATE", der)).collect()
    }

    pub fn key_pem(&self) -> String {
        let label = match self.key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        to_pem(label, self.key.secret_der())
    }
}

fn decode(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(_) => Err(CertificateError::DamagedCertificate),
    }
}

fn to_pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(BYTES_PER_LINE).map(|line| BASE64.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn wildcard() -> [String; 2] {
        let made = rcgen::generate_simple_self_signed(["*.shop.test".to_owned()]).unwrap();
        [made.cert.pem(), made.signing_key.serialize_pem()]
    }

    fn check(pem: &str, name: &str, now: u64) -> Result<(), CertificateError> {
        Certified::parse(pem.as_bytes())?.check(name, now)
    }

    #[test]
    fn a_wildcard_serves_one_label_while_it_is_valid() {
        let pem = wildcard().concat();
        assert_eq!(check(&pem, "www.shop.test", NOW), Ok(()));
        for name in ["shop.test", "a.b.shop.test", "www.other.test"] {
            assert!(check(&pem, name, NOW).unwrap_err().to_string().contains("is not for"), "{name}");
        }
        assert!(check(&pem, "www.shop.test", 0).unwrap_err().to_string().contains("not valid yet"));
        assert!(check(&pem, "www.shop.test", u64::MAX).unwrap_err().to_string().contains("expired"));
    }

    #[test]
    fn a_missing_or_foreign_half_is_refused() {
        let [chain, key] = wildcard();
        let [_, other_key] = wildcard();
        let refusal = |pem: &str| check(pem, "www.shop.test", NOW).unwrap_err().to_string();
        assert!(refusal(&chain).contains("no private key"));
        assert!(refusal(&key).contains("no certificate"));
        assert!(refusal(&chain[..100]).contains("damaged"));
        assert!(refusal(&(chain + &other_key)).contains("does not belong"));
    }

    #[test]
    fn the_order_and_the_line_ends_do_not_matter() {
        let [chain, key] = wildcard();
        let pem = format!("Bag Attributes\n{key}{chain}").replace('\n', "\r\n");
        let certified = Certified::parse(pem.as_bytes()).unwrap();
        assert_eq!([certified.chain_pem(), certified.key_pem()], [chain, key]);
    }

    #[test]
    fn long_names_have_components_of_their_own() {
        let long = |end: &str| component_of(&format!("{}.{end}", "a".repeat(63)));
        assert_ne!(long("test"), long("internal"));
        assert_eq!(component_of("shop.test").as_str(), "shop.test.certificate");
    }
}
