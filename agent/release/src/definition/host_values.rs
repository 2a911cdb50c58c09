//! Reads hosts, networks and authorities as people write them, and gives each one spelling.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::BadValue;
use serde::{Deserialize, Serialize};
use url::Url;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
// RFC 1035, section 2.3.4.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
const PATH_BYTES_MAX: usize = 256;
const PRIVATE_ENDINGS: [&str; 9] =
    [".test", ".internal", ".localhost", ".local", ".invalid", ".home.arpa", ".lan", ".home", ".corp"];

/// A name under which a service is reached, with an optional path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Host {
    /// It is in ASCII and lower case, without a dot at its end.
    pub name: String,
    /// It is empty, or like `/api`.
    pub path: String,
}

/// Why a text cannot be a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadHost {
    #[error("write it like \"shop.example\" or \"shop.example/api\"")]
    Form,
    #[error("write several as a list, like [\"shop.example\", \"www.shop.example\"]")]
    Several,
    #[error("list each name, also with a wildcard certificate; a path covers all below it")]
    Wildcard,
    #[error("leave the port out, since [front] in each machine's agent.toml sets that")]
    Port,
    #[error("a certificate needs a name, and this is an IP address")]
    IpAddress,
    #[error("each part of a name has 1 to 63 letters, digits and inner dashes")]
    Name,
    #[error("a path has at most 256 of a-z, A-Z, 0-9, -, _, . and ~, with single slashes")]
    Path,
    #[error("the ingress answers this path itself")]
    ChallengePath,
}

impl Host {
    pub fn url(&self) -> String {
        format!("https://{self}")
    }

    fn read(text: &str) -> Result<Self, BadHost> {
        if text.contains(|letter: char| letter.is_whitespace() || letter == ',') {
            return Err(BadHost::Several);
        }
        if text.contains('*') {
            return Err(BadHost::Wildcard);
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let is_web = ["http", "https"].contains(&scheme.to_lowercase().as_str());
        if !is_web || rest.starts_with('/') || rest.contains(['@', '?', '#', '\\']) {
            return Err(BadHost::Form);
        }

        let url = Url::parse(&format!("{scheme}://{rest}")).map_err(|_| BadHost::Form)?;
        if url.port().is_some() {
            return Err(BadHost::Port);
        }
        let name = url.domain().ok_or(BadHost::IpAddress)?;
        let name = name.trim_suffix('.');
        if name.len() > NAME_BYTES_MAX || !name.split('.').all(is_dns_label) {
            return Err(BadHost::Name);
        }

        let path = url.path().trim_end_matches('/');
        if path.len() > PATH_BYTES_MAX || !path.split('/').skip(1).all(is_segment) {
            return Err(BadHost::Path);
        }
        if path.starts_with("/.well-known/acme-challenge") {
            return Err(BadHost::ChallengePath);
        }
        Ok(Self { name: name.to_owned(), path: path.to_owned() })
    }
}

fn is_dns_label(label: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&label.len())
        && label.trim_matches('-') == label
        && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn is_segment(segment: &str) -> bool {
    !segment.is_empty() && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte))
}

/// Returns whether the name is outside the public DNS, so that no public authority issues a certificate for it.
pub fn is_private_name(name: &str) -> bool {
    !name.contains('.') || PRIVATE_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

impl FromStr for Host {
    type Err = BadValue;

    fn from_str(text: &str) -> Result<Self, BadValue> {
        Self::read(text.trim()).map_err(|why| BadValue::Host { text: text.to_owned(), why })
    }
}

impl TryFrom<String> for Host {
    type Error = BadValue;

    fn try_from(text: String) -> Result<Self, BadValue> {
        text.parse()
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.to_string()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.name, self.path)
    }
}

/// A range of IP addresses, such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Network {
    address: IpAddr,
    prefix: u32,
}

impl Network {
    pub fn is_ipv4(&self) -> bool {
        self.address.is_ipv4()
    }

    /// Whether it has every address of its family, as `0.0.0.0/0` does.
    pub fn is_everything(&self) -> bool {
        self.prefix == 0
    }

    /// An IPv4 client of an IPv6 socket counts by its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let equal_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            (IpAddr::V6(own), IpAddr::V6(other)) => (own.to_bits() ^ other.to_bits()).leading_zeros(),
            _ => return false,
        };
        equal_bits >= self.prefix
    }

    /// Whether it has every address of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.address)
    }

    fn read(text: &str) -> Option<Self> {
        let mut parts = text.splitn(2, '/');
        let address = parts.next()?.trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical();
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let prefix: u32 = match parts.next() {
            Some(digits) => digits.parse().ok()?,
            None => bits,
        };
        if prefix > bits {
            return None;
        }
        Some(Self { address, prefix })
    }
}

impl FromStr for Network {
    type Err = BadValue;

    fn from_str(text: &str) -> Result<Self, BadValue> {
        Self::read(text.trim()).ok_or_else(|| BadValue::Network(text.to_owned()))
    }
}

impl TryFrom<String> for Network {
    type Error = BadValue;

    fn try_from(text: String) -> Result<Self, BadValue> {
        text.parse()
    }
}

impl From<Network> for String {
    fn from(network: Network) -> Self {
        network.to_string()
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

/// Who issues a name's certificates.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Authority {
    /// The URL of an ACME directory.
    Acme(String),
    /// A root that lies with the operator's keys.
    Own,
    /// TLS ends at a load balancer, so the fleet has no certificate.
    LoadBalancer,
}

impl Default for Authority {
    fn default() -> Self {
        Self::Acme(LETS_ENCRYPT.to_owned())
    }
}

impl TryFrom<String> for Authority {
    type Error = BadValue;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.trim().eq_ignore_ascii_case("own") {
            return Ok(Self::Own);
        }
        if text.trim().eq_ignore_ascii_case("load_balancer") {
            return Ok(Self::LoadBalancer);
        }
        match Url::parse(&text) {
            Ok(url) if url.scheme() == "https" && url.password().is_none() => Ok(Self::Acme(url.into())),
            _ => Err(BadValue::Authority),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_has_one_spelling() {
        for (written, expected) in [
            (" Shop.EXAMPLE. ", "shop.example"),
            ("HTTPS://shop.example:443/", "shop.example"),
            ("http://shop.example./Api/v1/", "shop.example/Api/v1"),
            ("BÜCHER.example", "xn--bcher-kva.example"),
            ("bu\u{308}cher.example", "xn--bcher-kva.example"),
        ] {
            let host: Host = written.parse().unwrap();
            assert_eq!(host.to_string(), expected);
            assert_eq!(host.url().parse::<Host>(), Ok(host));
        }
    }

    #[test]
    fn what_is_no_host_is_refused_with_a_remedy() {
        for (written, said) in [
            ("", "write it like"),
            ("/api", "write it like"),
            ("ftp://a.test", "write it like"),
            ("me@a.test", "write it like"),
            ("a.test, b.test", "a list"),
            ("*.a.test", "each name"),
            ("a.test:8443", "port"),
            ("192.0.2.1", "IP address"),
            ("[::1]", "IP address"),
            ("a_b.test", "letters"),
            ("a..test", "letters"),
            ("a.test/b//c", "single slashes"),
            ("a.test/.well-known/acme-challenge", "itself"),
        ] {
            let why = written.parse::<Host>().unwrap_err().to_string();
            assert!(why.contains(said), "{why}");
        }
    }

    #[test]
    fn a_network_holds_the_addresses_with_its_prefix() {
        for (network, inside, outside) in [
            ("10.1.2.3/8", "::ffff:10.255.0.1", "11.0.0.0"),
            ("127.0.0.1", "127.0.0.1", "127.0.0.0"),
            ("0.0.0.0/0", "255.0.0.1", "::1"),
            ("fd00::/8", "fdff::1", "fc00::1"),
        ] {
            let network: Network = network.parse().unwrap();
            assert!(network.contains(inside.parse().unwrap()), "{network}");
            assert!(!network.contains(outside.parse().unwrap()), "{network}");
        }
        for written in ["10.0.0.0/33", "10.0.0.0/", "proxy.test"] {
            assert!(written.parse::<Network>().is_err(), "{written}");
        }
    }
}
