//! A variable that is a PostgreSQL URL, and the certificates that follow from its password.
//!
//! A database and its clients share one secret, the URL. Each of their machines derives the same certificate authority
//! from its password. So there is nothing else to hand out, back up or renew, and a new password brings a new authority.

use aws_lc_rs::agreement::{ECDH_P256, PrivateKey};
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use groundswell_protocol::digest::Digest;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use serde::{Deserialize, Serialize};

use crate::certificates::new_key;

/// Whoever sees a certificate can try passwords against it, so the password must be a generated one.
const PASSWORD_DIGITS_MIN: usize = 48;
const REQUIRE: &str = "sslmode=require";
/// Drivers take an empty path for none, so the URL also works where no agent has completed it.
const EMPTY_ROOT: &str = "sslrootcert=";
/// `swell forward` makes the database appear at these.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

pub struct DatabaseUrl<'a> {
    /// All that precedes the parameters.
    address: &'a str,
    password: &'a str,
    host: &'a str,
    parameters: Vec<&'a str>,
}

/// What anybody may know of a URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The component that it leads to, unless its host is outside the fleet.
    pub database: Option<String>,
    pub tls: Tls,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    Optional,
    Required,
    /// It is required, and the agents provide the certificates.
    Provided,
}

/// Both are in PEM, and valid from 1975 to 4096, so no clock matters.
pub struct Certificates {
    /// The authority's certificate, which is public.
    pub root: String,
    /// A certificate for the URL's host, and its key.
    pub server: String,
}

impl<'a> DatabaseUrl<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let (address, query) = text.split_once('?').unwrap_or((text, ""));
        let rest = address.strip_prefix("postgresql://").or_else(|| address.strip_prefix("postgres://"))?;
        let authority = rest.split('/').next()?;
        let (login, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (_, password) = login.split_once(':').unwrap_or_default();
        let host = match server.strip_prefix('[') {
            Some(bracketed) => bracketed.split(']').next()?,
            None => server.split(':').next()?,
        };
        Some(Self { address, password, host, parameters: query.split('&').collect() })
    }

    pub fn summary(&self) -> Summary {
        Summary { database: self.host.strip_suffix(".swell.internal").map(str::to_owned), tls: self.tls() }
    }

    pub fn tls(&self) -> Tls {
        let has = |parameter: &str| self.parameters.contains(&parameter);
        let is_generated = self.password.len() >= PASSWORD_DIGITS_MIN
            && self.password.bytes().all(|byte| byte.is_ascii_hexdigit());
        if has(REQUIRE) && has(EMPTY_ROOT) && is_generated {
            return Tls::Provided;
        }
        if has(REQUIRE) || has("sslmode=verify-ca") || has("sslmode=verify-full") {
            return Tls::Required;
        }
        Tls::Optional
    }

    /// Returns the URL with which a client accepts only a server that the authority in the file `root` vouches for.
    pub fn verifying(&self, root: &str) -> String {
        let complete = |parameter: &&str| match *parameter {
            REQUIRE => "sslmode=verify-full".to_owned(),
            EMPTY_ROOT => format!("{EMPTY_ROOT}{root}"),
            other => other.to_owned(),
        };
        let parameters: Vec<String> = self.parameters.iter().map(complete).collect();
        format!("{}?{}", self.address, parameters.join("&"))
    }

    /// Returns a public name for the authority.
    pub fn root_id(&self) -> Digest {
        Digest::of_parts("groundswell 2027 database root name", &[self.password.as_bytes()])
    }

    /// Makes the certificates. They differ each time, but any of these roots vouches for any of these servers.
    pub fn certificates(&self) -> Result<Certificates, rcgen::Error> {
        let root_key = self.root_key()?;
        let mut root_params = CertificateParams::default();
        // Machines with different agents must agree on this name.
        root_params.distinguished_name = common_name("Groundswell database root");
        root_params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        root_params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let root = root_params.self_signed(&root_key)?.pem();

        let names: Vec<String> = LOOPBACK.into_iter().chain([self.host]).map(str::to_owned).collect();
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = common_name("Groundswell database");
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        let certificate = params.signed_by(&key, &Issuer::new(root_params, root_key))?;
        Ok(Certificates { root, server: certificate.pem() + &key.serialize_pem() })
    }

    /// The key is on P-256, since PostgreSQL cannot bind a login to a certificate that is signed with Ed25519.
    fn root_key(&self) -> Result<KeyPair, rcgen::Error> {
        let scalar = Digest::of_parts("groundswell 2027 database root key", &[self.password.as_bytes()]);
        let key = PrivateKey::from_private_key(&ECDH_P256, &scalar.0)
            .map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        let encoded: Pkcs8V1Der<'_> = key.as_der().map_err(|_| rcgen::Error::CouldNotParseKeyPair)?;
        let bytes: &[u8] = encoded.as_ref();
        KeyPair::try_from(bytes)
    }
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::RootCertStore;
    use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
    use rustls::server::ParsedCertificate;

    use super::*;

    const YEAR_S: u64 = 365 * 86_400;

    fn url(digit: &str, query: &str) -> String {
        format!("postgresql://shop:{}@db.swell.internal:5433/shop?{query}", digit.repeat(48))
    }

    fn certificates(digit: &str) -> Certificates {
        DatabaseUrl::parse(&url(digit, "")).unwrap().certificates().unwrap()
    }

    fn is_trusted(root: &str, server: &str, name: &str, unix_s: u64) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root.as_bytes()).unwrap()).unwrap();
        let der = CertificateDer::from_pem_slice(server.as_bytes()).unwrap();
        let parsed = ParsedCertificate::try_from(&der).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(unix_s));
        let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms).is_ok()
            && verify_server_name(&parsed, &ServerName::try_from(name).unwrap()).is_ok()
    }

    #[test]
    fn a_client_trusts_exactly_the_servers_that_have_its_password() {
        let root = certificates("a").root;
        let server = certificates("a").server;
        assert!(is_trusted(&root, &server, "db.swell.internal", 10 * YEAR_S));
        assert!(is_trusted(&root, &server, "127.0.0.1", 200 * YEAR_S));
        assert!(!is_trusted(&root, &server, "other.swell.internal", 57 * YEAR_S));
        assert!(!is_trusted(&root, &certificates("b").server, "db.swell.internal", 57 * YEAR_S));
    }

    #[test]
    fn only_an_empty_root_with_a_generated_password_asks_for_certificates() {
        let tls = |text: &str| DatabaseUrl::parse(text).unwrap().tls();
        assert_eq!(tls(&url("a", "sslmode=require&sslrootcert=")), Tls::Provided);
        assert_eq!(tls(&url("z", "sslmode=require&sslrootcert=")), Tls::Required);
        assert_eq!(tls("postgres://shop:abc@db/shop?sslmode=require&sslrootcert="), Tls::Required);
        assert_eq!(tls(&url("a", "sslmode=verify-full&sslrootcert=/own.crt")), Tls::Required);
        assert_eq!(tls(&url("a", "sslmode=disable")), Tls::Optional);
        assert_eq!(tls("postgres://db"), Tls::Optional);
        assert!(DatabaseUrl::parse("redis://db").is_none());
    }

    #[test]
    fn a_completed_url_keeps_its_other_parameters() {
        let given = url("a", "sslmode=require&sslrootcert=&application_name=shop");
        let wanted = url("a", "sslmode=verify-full&sslrootcert=/run/a.crt&application_name=shop");
        assert_eq!(DatabaseUrl::parse(&given).unwrap().verifying("/run/a.crt"), wanted);
    }
}
