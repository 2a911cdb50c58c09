//! The certificate authorities that this machine trusts.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_rustls::TlsConnector;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// Where distributions keep them: Debian and Alpine, Red Hat, SUSE.
const SYSTEM_FILES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

pub fn file_of_environment() -> Option<PathBuf> {
    std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()).map(PathBuf::from)
}

/// Those in `file`, or else the system's. Read each time, so that a new authority needs no restart.
pub fn authorities(file: Option<PathBuf>) -> Result<Vec<CertificateDer<'static>>, String> {
    let file = file.or_else(|| SYSTEM_FILES.iter().map(Path::new).find(|file| file.exists()).map(Into::into));
    let file = file.unwrap_or_else(|| SYSTEM_FILES[0].into());
    let mut all: Vec<_> =
        CertificateDer::pem_file_iter(&file).into_iter().flatten().map_while(Result::ok).collect();
    all.retain(|one| RootCertStore::empty().add(one.clone()).is_ok());
    match all.is_empty() {
        true => Err(format!(
            "{} holds no certificates; install ca-certificates, or set SSL_CERT_FILE",
            file.display()
        )),
        false => Ok(all),
    }
}

pub(crate) fn connector(file: Option<PathBuf>) -> Result<TlsConnector, String> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities(file)?);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| format!("TLS cannot be set up: {error}"))?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

/// Adds what to do to the error of a handshake.
pub fn describe_failure(error: &str) -> String {
    match error.contains("CaUsedAsEndEntity") {
        true => {
            "TLS failed: the server shows an authority's certificate as its own; a self-signed one needs \
                 basicConstraints=CA:FALSE"
                .to_owned()
        }
        false => format!(
            "TLS failed: {error}; it needs a certificate for this name, from an authority of the system or in SSL_CERT_FILE"
        ),
    }
}
