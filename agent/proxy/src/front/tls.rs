//! TLS with clients, by a certificate for each name, and between fronts, by bare keys (RFC 7250).
//!
//! A bare key has no dates, so fronts reach each other whatever their clocks say.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_protocol::identity::KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls13_signature_with_raw_key};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible,
    ServerConfig, SignatureScheme,
};

use super::table::{Certificate, PeerKey};

pub(super) const HTTP2_ALPN: &[u8] = b"h2";
const TUNNEL_ALPN: &[u8] = b"swell-front/1";
/// What stands before the 32 bytes of an Ed25519 key in DER (RFC 8410).
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
const SECRET_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The certificate of each name. A handshake for another name, or for none, gets an alert and learns of no name.
#[derive(Debug, Default)]
pub(super) struct Certificates(pub(super) BTreeMap<String, Arc<CertifiedKey>>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.get(hello.server_name()?.trim_end_matches('.')).cloned()
    }
}

/// Why a certificate cannot be used. It quotes neither that nor its key.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadCertificate {
    #[error("the certificate is not PEM")]
    Chain,
    #[error("the key is not PEM")]
    Key,
    #[error("the certificate and its key cannot be used: {0}")]
    Unusable(#[from] Error),
}

/// Reads a certificate, and checks that the key is its own.
pub(super) fn parse(certificate: &Certificate) -> Result<Arc<CertifiedKey>, BadCertificate> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.chain.as_bytes()).collect();
    let chain = chain.map_err(|_| BadCertificate::Chain)?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.as_bytes()).map_err(|_| BadCertificate::Key)?;
    Ok(Arc::new(CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())?))
}

/// Returns the settings for clients, as yet without certificates.
pub(super) fn for_clients() -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(Certificates::default()));
    config.alpn_protocols = vec![HTTP2_ALPN.to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    config.ticketer = aws_lc_rs::Ticketer::new()?;
    Ok(config)
}

pub(super) fn wants_tunnel(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == TUNNEL_ALPN))
}

/// The settings for both ends of a tunnel. The handshake only proves that the other end has the key that it shows, so
/// each end must then look at [`peer_key`].
pub(super) struct TunnelTls {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
}

impl TunnelTls {
    pub(super) fn new(seed: &[u8; 32]) -> Result<Self, Error> {
        let mut provider = aws_lc_rs::default_provider();
        // Tunnels are opened often, and a post-quantum share would add 2 kB to each handshake.
        provider.kx_groups = vec![aws_lc_rs::kx_group::X25519];
        let provider = Arc::new(provider);
        let verifier = Arc::new(Possession(provider.signature_verification_algorithms));

        let secret = PrivateKeyDer::Pkcs8([SECRET_PREFIX, seed.as_slice()].concat().into());
        let public = [PUBLIC_PREFIX, KeyPair::from_seed(seed).public().0.as_slice()].concat();
        let signer = provider.key_provider.load_private_key(secret)?;
        let key = Arc::new(CertifiedKey::new(vec![public.into()], signer));

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key))));
        client.alpn_protocols = vec![TUNNEL_ALPN.to_vec()];
        client.resumption = Resumption::disabled();

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(key)));
        server.alpn_protocols = vec![TUNNEL_ALPN.to_vec()];
        server.send_tls13_tickets = 0;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }
}

/// Returns the key that the other end of a tunnel has proved to have.
pub(super) fn peer_key(connection: &CommonState) -> Option<PeerKey> {
    let shown: &[u8] = connection.peer_certificates()?.first()?;
    shown.strip_prefix(PUBLIC_PREFIX)?.try_into().ok()
}

/// Takes any key whose secret has signed the handshake.
#[derive(Debug)]
struct Possession(WebPkiSupportedAlgorithms);

/// Both ends must check signatures alike, and rustls asks for these methods in two unrelated traits.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOffered.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let key: &[u8] = key;
            verify_tls13_signature_with_raw_key(
                message,
                &SubjectPublicKeyInfoDer::from(key),
                signature,
                &self.0,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for Possession {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for Possession {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}
