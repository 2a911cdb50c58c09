//! Reads the certificates that operators supply: their own, and those under their own root.
//!
//! Each arrives as a secret of settings. Its opened file lies in memory and outlives the agent, so a restart takes no
//! certificate from the front.

use std::{fs, io};

use groundswell_components::secret_path;
use groundswell_config::Config;
use groundswell_protocol::certificates::Certificate;
use groundswell_release::definition::Https;
use groundswell_settings::certificates::{Certified, SECRET, component_of};

/// Returns the certificate of `name`, even if it has expired. An error is a sentence with its remedy.
pub(crate) fn read(config: &Config, name: &str) -> Result<Certificate, String> {
    let component = component_of(name);
    let unusable = |why: String| format!("{component} cannot be used: {why}; run `swell deploy --force`");
    let pem = match fs::read(secret_path(&config.data, &component, SECRET)) {
        Ok(pem) => pem,
        Err(_) if config.component(&component).is_none() => {
            return Err(format!(
                "it takes only listed components: list {component} in its agent.toml, and restart the agent"
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!(
                "its certificate has not arrived: `swell deploy` sends it, and `swell status {component}` shows where it is"
            ));
        }
        Err(error) => return Err(unusable(error.to_string())),
    };
    let certified = Certified::parse(&pem).map_err(unusable)?;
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
                read(&members.config(0, lines), "shop.test").is_err_and(|why| why.contains(said)),
                "{said}"
            );
        }
    }
}
