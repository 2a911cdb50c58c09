//! An operator's own root, which can vouch only for one name and the names below it.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use crate::certificates::{Certified, new_key};

const DAY_S: u64 = 86_400;
/// Only a deployment renews it, so it is long. Apple's systems refuse more than 825 days.
pub const LIFETIME_S: u64 = 730 * DAY_S;
const ROOT_LIFETIME_S: u64 = 30 * 365 * DAY_S;

/// Makes a root for `scope`, and returns its certificate and its key in PEM.
pub fn make(scope: &str, now: u64) -> Result<String, rcgen::Error> {
    let key = new_key()?;
    Ok(root_params(scope, now).self_signed(&key)?.pem() + &key.serialize_pem())
}

/// Returns a new certificate for `name` and its new key, in PEM.
pub fn issue(root: &Certified, scope: &str, name: &str, now: u64) -> Result<String, rcgen::Error> {
    let root_key = KeyPair::from_pem(&root.key_pem())?;
    // Only the issuer's name and key go into what it signs, so this stands for the root that clients have.
    let issuer = Issuer::new(root_params(scope, now), root_key);

    let mut params = common_params(now, LIFETIME_S);
    params.subject_alt_names = CertificateParams::new([name.to_owned()])?.subject_alt_names;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let key = new_key()?;
    Ok(params.signed_by(&key, &issuer)?.pem() + &key.serialize_pem())
}

/// The root's distinguished name must never change, or existing roots would issue what no client accepts.
fn root_params(scope: &str, now: u64) -> CertificateParams {
    let mut params = common_params(now, ROOT_LIFETIME_S);
    params.distinguished_name.push(DnType::CommonName, format!("Root for {scope:.55}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName(scope.to_owned())],
        // A kind of name that is not mentioned would be free.
        excluded_subtrees: vec![
            GeneralSubtree::IpAddress(CidrSubnet::V4([0; 4], [0; 4])),
            GeneralSubtree::IpAddress(CidrSubnet::V6([0; 16], [0; 16])),
        ],
    });
    params
}

fn common_params(now: u64, lifetime_s: u64) -> CertificateParams {
    let time = |unix_s: u64| date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s);
    let mut params = CertificateParams::default();
    // A client's clock may be behind.
    params.not_before = time(now.saturating_sub(DAY_S));
    params.not_after = time(now + lifetime_s);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Groundswell");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params
}

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use rustls::client::verify_server_cert_signed_by_trust_anchor;
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, UnixTime};
    use rustls::server::ParsedCertificate;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn is_trusted(name: &str) -> bool {
        let root = make("shop.test", NOW - 2 * LIFETIME_S).unwrap();
        let issued = issue(&Certified::parse(root.as_bytes()).unwrap(), "shop.test", name, NOW).unwrap();
        assert_eq!(Certified::parse(issued.as_bytes()).unwrap().check(name, NOW), Ok(()));

        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(root.as_bytes()).unwrap()).unwrap();
        let der = CertificateDer::from_pem_slice(issued.as_bytes()).unwrap();
        let parsed = ParsedCertificate::try_from(&der).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW));
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms).is_ok()
    }

    #[test]
    fn an_old_root_vouches_for_its_names_and_for_no_others() {
        assert!(is_trusted("shop.test") && is_trusted("www.shop.test"));
        for name in ["bank.example", "workshop.test", "192.0.2.1"] {
            assert!(!is_trusted(name), "{name}");
        }
    }
}
