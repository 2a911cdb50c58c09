//! Reads the certificates that operators supply: their own, and those under their own root.
//!
//! Each arrives as a secret of settings. Its opened file lies in memory and outlives the agent, so a restart takes no
//! certificate from the front.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fs, io};

use groundswell_components::secret_path;
use groundswell_config::Config;
use groundswell_protocol::certificates::Certificate;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Https;
use groundswell_settings::certificates::{CertificateError, Certified, SECRET, component_of};

/// Why a name has no certificate, with the remedy.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SupplyError {
    #[error("it takes only listed components: list {0} in its agent.toml, and restart the agent")]
    NotListed(ComponentName),
    #[error(
        "its certificate has not arrived: `swell deploy` sends it, and `swell status {0}` shows where it is"
    )]
    NotArrived(ComponentName),
    #[error("{0} cannot be used: {1}; run `swell deploy --force`")]
    Unreadable(ComponentName, #[source] io::Error),
    #[error("{0} cannot be used: {1}; run `swell deploy --force`")]
    Unusable(ComponentName, #[source] Arc<CertificateError>),
}

/// Remembers what each name's file held, since the front's driver asks every few seconds.
#[derive(Default)]
pub(crate) struct SuppliedCertificates(BTreeMap<String, Parsed>);

struct Parsed {
    pem: Vec<u8>,
    certificate: Result<Certificate, Arc<CertificateError>>,
}

impl SuppliedCertificates {
    /// Returns the certificate of `name`, even if it has expired.
    pub(crate) fn read(&mut self, config: &Config, name: &str) -> Result<Certificate, SupplyError> {
        let component = component_of(name);
        let pem = read_file(config, &component).inspect_err(|_| drop(self.0.remove(name)))?;
        self.parse_if_new(name, pem, parse).map_err(|error| SupplyError::Unusable(component, error))
    }

    fn parse_if_new(
        &mut self,
        name: &str,
        pem: Vec<u8>,
        parse: impl FnOnce(&[u8]) -> Result<Certificate, CertificateError>,
    ) -> Result<Certificate, Arc<CertificateError>> {
        if let Some(known) = self.0.get(name).filter(|known| known.pem == pem) {
            return known.certificate.clone();
        }
        let certificate = parse(&pem).map_err(Arc::new);
        self.0.insert(name.to_owned(), Parsed { pem, certificate: certificate.clone() });
        certificate
    }
}

fn read_file(config: &Config, component: &ComponentName) -> Result<Vec<u8>, SupplyError> {
    match fs::read(secret_path(&config.data, component, SECRET)) {
        Ok(pem) => Ok(pem),
        Err(_) if config.component(component).is_none() => Err(SupplyError::NotListed(component.clone())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(SupplyError::NotArrived(component.clone()))
        }
        Err(error) => Err(SupplyError::Unreadable(component.clone(), error)),
    }
}

fn parse(pem: &[u8]) -> Result<Certificate, CertificateError> {
    let certified = Certified::parse(pem)?;
    Ok(Certificate {
        chain: certified.chain_pem(),
        key: certified.key_pem(),
        not_before: certified.not_before,
        not_after: certified.not_after,
    })
}

/// Says how to replace a certificate that is near its end, which no machine can do.
pub(crate) fn renewal_advice(https: &Https) -> String {
    match &https.certificate {
        Some(secret) => {
            format!("set a new one with `swell secret set {secret} --file FILE`, then run `swell deploy`")
        }
        None => "run `swell deploy` where the root's key is, which renews it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestMembers;

    #[test]
    fn a_front_that_does_not_take_the_certificate_says_what_to_list() {
        let members = TestMembers::new(1);
        for (lines, said) in [("", "list shop.test.certificate"), ("allow.root = true", "has not arrived")] {
            assert!(
                SuppliedCertificates::default()
                    .read(&members.config(0, lines), "shop.test")
                    .is_err_and(|why| why.to_string().contains(said)),
                "{said}"
            );
        }
    }

    #[test]
    fn a_file_is_parsed_again_only_when_it_has_changed() {
        let mut supplied = SuppliedCertificates::default();
        let mut parsed = 0;
        for pem in ["old", "old", "old", "new", "new"] {
            let counted = |pem: &[u8]| {
                parsed += 1;
                parse(pem)
            };
            assert!(supplied.parse_if_new("shop.test", pem.into(), counted).is_err());
        }
        assert_eq!(parsed, 2);
    }
}
