//! The redirects that Let's Encrypt follows when it validates a challenge, as in `va/http.go` of its server Boulder.

use std::net::IpAddr;

use axum::http::StatusCode;
use groundswell_http::post::{Url, host_of};

const REDIRECTS_MAX: usize = 10;
const PATH_BYTES_MAX: usize = 2_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadRedirect {
    #[error("the status is {0}, and must be 301, 302, 307 or 308")]
    Status(u16),
    #[error("its Location is no valid HTTP or HTTPS URL")]
    Location,
    #[error("the port is {0}, and must be 80 or 443")]
    Port(u16),
    #[error("a slash is missing after the host name")]
    NoSlash,
    #[error("it leads to the private address {0}")]
    PrivateAddress(IpAddr),
    #[error("it is a loop")]
    Loop,
    #[error("there are more than {REDIRECTS_MAX} redirects")]
    TooMany,
}

/// Returns where the answer to the last of `visited` leads.
pub(super) fn next(visited: &[Url], status: StatusCode, location: Option<&str>) -> Result<Url, BadRedirect> {
    if ![301, 302, 307, 308].contains(&status.as_u16()) {
        return Err(BadRedirect::Status(status.as_u16()));
    }
    if visited.len() > REDIRECTS_MAX {
        return Err(BadRedirect::TooMany);
    }

    let (from, location) = visited.last().zip(location).ok_or(BadRedirect::Location)?;
    let mut url = from.join(location).map_err(|_| BadRedirect::Location)?;
    if !["http", "https"].contains(&url.scheme()) || url.path().len() > PATH_BYTES_MAX {
        return Err(BadRedirect::Location);
    }
    // A login has no place in the header `Host`, or in a message.
    url.set_password(None).and(url.set_username("")).map_err(|()| BadRedirect::Location)?;

    if let Some(port) = url.port().filter(|port| ![80, 443].contains(port)) {
        return Err(BadRedirect::Port(port));
    }
    if host_of(&url).ends_with(".well-known") {
        return Err(BadRedirect::NoSlash);
    }
    if let Ok(address) = host_of(&url).parse()
        && reach(address) != Reach::Public
    {
        return Err(BadRedirect::PrivateAddress(address));
    }
    if visited.contains(&url) {
        return Err(BadRedirect::Loop);
    }
    Ok(url)
}

/// Whether a server at `from` may send the agent to another host at `address`. A stranger must not make it ask
/// services that only this machine or its network can reach. A private network with a CA of its own may do so.
pub(super) fn may_lead_to(address: IpAddr, from: IpAddr) -> bool {
    match reach(address) {
        Reach::Public => true,
        Reach::Network => reach(from) != Reach::Public,
        Reach::Machine => false,
    }
}

#[derive(PartialEq, Eq)]
enum Reach {
    Public,
    Network,
    /// Loopback, and the link on which a cloud serves its metadata.
    Machine,
}

fn reach(address: IpAddr) -> Reach {
    let address = address.to_canonical();
    let (is_link_local, is_private) = match address {
        IpAddr::V4(v4) => {
            // RFC 6598.
            let is_shared = matches!(v4.octets(), [100, 64..128, ..]);
            (v4.is_link_local(), v4.is_private() || is_shared)
        }
        IpAddr::V6(v6) => (v6.is_unicast_link_local(), v6.is_unique_local()),
    };
    if is_link_local || address.is_loopback() || address.is_unspecified() {
        return Reach::Machine;
    }
    if is_private { Reach::Network } else { Reach::Public }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_redirects_of_lets_encrypt_are_followed() {
        let first = Url::parse("http://shop.test/a").unwrap();
        let follow = |count, status, location| {
            let status = StatusCode::from_u16(status).unwrap();
            next(&vec![first.clone(); count], status, Some(location)).map(String::from)
        };
        assert_eq!(follow(1, 301, "https://me:pw@Shop.test:443/a").unwrap(), "https://shop.test/a");
        assert_eq!(follow(10, 308, "b?c").unwrap(), "http://shop.test/b?c");
        assert_eq!(follow(11, 308, "b"), Err(BadRedirect::TooMany));
        assert_eq!(follow(1, 303, "b"), Err(BadRedirect::Status(303)));
        for (location, why) in [
            ("/a", BadRedirect::Loop),
            ("ftp://shop.test/a", BadRedirect::Location),
            ("https://shop.test:8443/a", BadRedirect::Port(8443)),
            ("https://shop.test.well-known/a", BadRedirect::NoSlash),
            ("http://10.0.0.1/a", BadRedirect::PrivateAddress([10, 0, 0, 1].into())),
        ] {
            assert_eq!(follow(1, 302, location), Err(why));
        }
    }

    #[test]
    fn a_redirect_leads_no_further_inside_than_its_sender_is() {
        let may = |address: &str, from: &str| may_lead_to(address.parse().unwrap(), from.parse().unwrap());
        assert!(may("192.0.2.1", "192.0.2.2") && may("10.0.0.1", "10.0.0.2"));
        assert!(!may("10.0.0.1", "192.0.2.2") && !may("fd00::1", "192.0.2.2"));
        assert!(!may("169.254.0.1", "10.0.0.2") && !may("::ffff:127.0.0.1", "10.0.0.2"));
    }
}
