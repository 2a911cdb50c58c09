//! The certificate authorities that this machine trusts, and TLS for streams that need none.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_rustls::TlsConnector;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

use crate::Stream;

/// Why a connection could not be secured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{place} holds no certificates; install ca-certificates, or set SSL_CERT_FILE")]
    NoAuthorities { place: String },
    #[error("TLS cannot be set up: {0}")]
    Setup(#[from] rustls::Error),
    #[error(transparent)]
    Name(#[from] InvalidDnsNameError),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
    #[error("{}", describe_failure(&.0.to_string()))]
    Handshake(#[source] io::Error),
    /// No certificate was checked, so none is to blame.
    #[error("TLS failed ({0})")]
    UnverifiedHandshake(#[source] io::Error),
}

/// Returns the file of authorities that `SSL_CERT_FILE` names.
pub fn file_of_environment() -> Option<PathBuf> {
    std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Reads the authorities in `file`, or else the system's. Files are not cached, so a new authority needs no restart.
pub fn authorities(file: Option<PathBuf>) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    // A distribution's bundle is one file, where its whole store is hundreds.
    let file = file.or_else(|| openssl_probe::probe().cert_file);
    let mut certificates = match &file {
        Some(file) => load_certs_from_paths(Some(file), None).certs,
        None => platform_store(),
    };
    // Keep those that rustls accepts as a root.
    certificates.retain(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
    if certificates.is_empty() {
        let place = file.map_or_else(|| "the system's store".to_owned(), |file| file.display().to_string());
        return Err(TlsError::NoAuthorities { place });
    }
    Ok(certificates)
}

fn platform_store() -> Vec<CertificateDer<'static>> {
    // The keychain is too slow to ask for each connection, and a Mac runs only commands.
    static KEYCHAIN: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
    if cfg!(target_os = "macos") {
        return KEYCHAIN.get_or_init(|| load_native_certs().certs).clone();
    }
    load_native_certs().certs
}

/// Starts TLS on `stream`, and trusts the [`authorities`] of `file`.
pub(crate) async fn wrap(
    stream: Box<dyn Stream>,
    host: &str,
    file: Option<PathBuf>,
) -> Result<Box<dyn Stream>, TlsError> {
    let name = ServerName::try_from(host.to_owned())?;
    let config = tokio::task::spawn_blocking(|| trusting(file)).await??;
    let secured = TlsConnector::from(Arc::new(config)).connect(name, stream.compat()).await;
    Ok(Box::new(secured.map_err(TlsError::Handshake)?.compat()))
}

fn trusting(file: Option<PathBuf>) -> Result<ClientConfig, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities(file)?);
    let provider = Arc::new(aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// Starts TLS on `stream`. Takes any certificate, so it protects nothing. It is for a protocol that authenticates and
/// encrypts by itself, and must pass where only TLS does, whatever inspects it and whatever the clock says.
pub async fn wrap_unverified(stream: Box<dyn Stream>, host: &str) -> Result<Box<dyn Stream>, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    // A post-quantum share would add 2 kB to each handshake.
    provider.kx_groups =
        vec![aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP256R1, aws_lc_rs::kx_group::SECP384R1];

    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms.supported_schemes()));
    let builder =
        ClientConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions()?;
    let mut config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];

    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
    let secured = TlsConnector::from(Arc::new(config)).connect(name, stream.compat()).await;
    Ok(Box::new(secured.map_err(TlsError::UnverifiedHandshake)?.compat()))
}

#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

/// Adds what to do to the error of a handshake.
pub fn describe_failure(error: &str) -> String {
    // This is rustls's name for the fault.
    if error.contains("CaUsedAsEndEntity") {
        return "TLS failed: the server shows a CA certificate as its own; a self-signed one needs \
                basicConstraints=CA:FALSE"
            .to_owned();
    }
    format!(
        "TLS failed: {error}; it needs a certificate for this name, from a CA that the system trusts or in SSL_CERT_FILE"
    )
}
