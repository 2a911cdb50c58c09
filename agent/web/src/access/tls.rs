//! The server's certificate, and the authorities whose client certificates count.

use std::path::Path;
use std::sync::Arc;

use futures_rustls::TlsAcceptor;
use groundswell_config::web::WebConfig;
use groundswell_release::problem::Problem;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};

use super::{Role, Visitor, read};

pub(crate) struct Tls {
    pub(crate) acceptor: TlsAcceptor,
    /// The authorities with the role that each grants, the higher role first.
    authorities: Vec<(Role, Arc<dyn ClientCertVerifier>)>,
}

fn unusable(path: &Path, why: impl std::fmt::Display) -> Problem {
    let todo = "give certificates as PEM, the server's own first, and its key as PEM without a passphrase";
    Problem::bad_input(format!("cannot use {} for TLS", path.display()), why.to_string(), todo)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Problem> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect();
    let certificates = parsed.map_err(|error| unusable(path, error))?;
    if certificates.is_empty() {
        return Err(unusable(path, "it has no certificate"));
    }
    Ok(certificates)
}

impl Tls {
    /// Reads the files of `config`, or returns `None` if it names no certificate.
    pub(super) fn read(config: &WebConfig) -> Result<Option<Self>, Problem> {
        let (Some(chain), Some(key_file)) = (&config.certificate, &config.certificate_key) else {
            return Ok(None);
        };
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let verifier = |roots: RootCertStore, path: &Path| {
            let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
            // Those without a certificate may have a token, and otherwise get a page that says what they lack.
            builder.allow_unauthenticated().build().map_err(|error| unusable(path, error))
        };

        let mut all_roots = RootCertStore::empty();
        let mut authorities = Vec::new();
        for (path, role) in
            [(&config.operator_authority, Role::Operator), (&config.client_authority, Role::Reader)]
        {
            let Some(path) = path else { continue };
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates(path)?);
            all_roots.extend(roots.roots.iter().cloned());
            authorities.push((role, verifier(roots, path)?));
        }
        let clients = if all_roots.is_empty() {
            WebPkiClientVerifier::no_client_auth()
        } else {
            verifier(all_roots, chain)?
        };

        let key = PrivateKeyDer::from_pem_slice(read(key_file)?.as_bytes());
        let key = key.map_err(|_| unusable(key_file, "it has no private key, or a locked one"))?;
        let builder =
            ServerConfig::builder_with_provider(Arc::clone(&provider)).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| unusable(chain, error))?.with_client_cert_verifier(clients);
        let server = builder.with_single_cert(certificates(chain)?, key).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                unusable(key_file, format!("it is not the key of {}", chain.display()))
            }
            error => unusable(chain, error),
        })?;
        Ok(Some(Self { acceptor: Arc::new(server).into(), authorities }))
    }

    pub(crate) fn asks_for_certificates(&self) -> bool {
        !self.authorities.is_empty()
    }

    /// `chain` is what a client has shown in a handshake, which proved that it has the key.
    pub(crate) fn visitor(&self, chain: &[CertificateDer<'_>]) -> Option<Visitor> {
        let (leaf, intermediates) = chain.split_first()?;
        let (role, _) = self.authorities.iter().find(|(_, authority)| {
            authority.verify_client_cert(leaf, intermediates, UnixTime::now()).is_ok()
        })?;
        let subject = x509_parser::parse_x509_certificate(leaf).ok();
        let name = subject
            .as_ref()
            .and_then(|(_, certificate)| certificate.subject().iter_common_name().next()?.as_str().ok());
        Some(Visitor { role: *role, name: name.unwrap_or_default().to_owned() })
    }
}
