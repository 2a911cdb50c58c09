//! `[front]`: where the machine takes the clients of applications with a `host`, and for which applications.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use groundswell_release::definition::values::Address;
use serde::Deserialize;
use toml::Value;

use crate::values::ValueError;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "FrontFile")]
pub struct FrontConfig {
    /// The machine consents to be a front of applications that are not released to it.
    pub for_others: bool,
    /// Neither list is empty. An IPv6 address stands for IPv6 alone.
    pub http: Vec<SocketAddr>,
    pub https: Vec<SocketAddr>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FrontFile {
    /// Lets a release choose this machine in `fronts`, even if the application is not released to it. Default: `false`.
    for_others: bool,
    /// Where plain HTTP is redirected, and challenges are answered. A port alone is opened for IPv4 and IPv6. Default: 80.
    http: Option<Value>,
    /// Where clients and other ingresses connect by TLS. Default: 443.
    https: Option<Value>,
}

impl Default for FrontConfig {
    fn default() -> Self {
        Self { for_others: false, http: everywhere(80), https: everywhere(443) }
    }
}

impl TryFrom<FrontFile> for FrontConfig {
    type Error = ValueError;

    fn try_from(file: FrontFile) -> Result<Self, ValueError> {
        let usual = Self::default();
        let http = file.http.as_ref().map_or(Ok(usual.http), addresses)?;
        let https = file.https.as_ref().map_or(Ok(usual.https), addresses)?;

        let mut earlier: Vec<SocketAddr> = Vec::new();
        for address in http.iter().chain(&https) {
            if earlier.iter().any(|other| clash(*other, *address)) {
                return Err(ValueError::RepeatedFrontAddress(*address));
            }
            earlier.push(*address);
        }
        Ok(Self { for_others: file.for_others, http, https })
    }
}

fn everywhere(port: u16) -> Vec<SocketAddr> {
    vec![(Ipv4Addr::UNSPECIFIED, port).into(), (Ipv6Addr::UNSPECIFIED, port).into()]
}

fn clash(first: SocketAddr, second: SocketAddr) -> bool {
    let share_interface =
        first.ip() == second.ip() || first.ip().is_unspecified() || second.ip().is_unspecified();
    first.port() == second.port() && first.is_ipv4() == second.is_ipv4() && share_interface
}

fn addresses(value: &Value) -> Result<Vec<SocketAddr>, ValueError> {
    let mut addresses = Vec::new();
    for item in value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice) {
        let Address(address) = Address::try_from(item.clone())?;
        let names_ip = item.as_str().is_some_and(|text| text.trim_start_matches(':').contains(':'));
        if names_ip {
            addresses.push(address);
        } else {
            addresses.extend(everywhere(address.port()));
        }
    }
    if addresses.is_empty() {
        return Err(ValueError::NoFrontAddress);
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stands_for_both_versions_of_ip() {
        assert_eq!(toml::from_str::<FrontConfig>("").unwrap(), FrontConfig::default());
        let front: FrontConfig = toml::from_str("http = '8080'\nhttps = ['localhost:8443']").unwrap();
        assert_eq!(front.http, everywhere(8080));
        assert_eq!(front.https, [SocketAddr::from((Ipv4Addr::LOCALHOST, 8443))]);
    }

    #[test]
    fn addresses_that_cannot_be_opened_are_refused() {
        for text in ["http = []", "https = 0", "http = '127.0.0.1:443'"] {
            assert!(toml::from_str::<FrontConfig>(text).is_err(), "{text}");
        }
    }
}
