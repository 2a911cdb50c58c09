//! A tunnel through an HTTP proxy, and which hosts it is for.

use hyper::StatusCode;
use hyper_util::client::proxy::matcher::Matcher;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use url::{Position, Url};

use crate::Stream;
use crate::post::{RequestError, UrlError, host_of, parse_url, tunnel};

/// The characters that would end a URL's host part, and so must be escaped in a login.
const ENDS_HOST: &AsciiSet = &CONTROLS.add(b'\\').add(b'/').add(b'?').add(b'#');

pub struct Proxy {
    url: Url,
    /// Matches hosts against `NO_PROXY`. The proxy's URL in it is only a placeholder.
    exceptions: Matcher,
}

/// The proxy that the environment names, and the hosts that it excepts.
pub fn of_environment() -> Option<(String, String)> {
    let first = |names: [&str; 2]| {
        names.iter().filter_map(|name| std::env::var(name).ok()).find(|text| !text.trim().is_empty())
    };
    Some((first(["HTTPS_PROXY", "https_proxy"])?, first(["NO_PROXY", "no_proxy"]).unwrap_or_default()))
}

impl Proxy {
    /// Parses the values of `HTTPS_PROXY` and `NO_PROXY`.
    pub fn new(url: &str, exceptions: &str) -> Result<Self, UrlError> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        // A proxy's URL has no path, so all before the last `@` is a user and a password: `DOMAIN\user`, say.
        let (user, host) = rest.split_at(rest.rfind('@').unwrap_or(0));
        let url =
            parse_url(&format!("{scheme}://{}{host}", utf8_percent_encode(user, ENDS_HOST)), &["http"])?;
        Ok(Self {
            url,
            exceptions: Matcher::builder().all("http://proxy").no(exceptions.replace(' ', ",")).build_lossy(),
        })
    }

    pub fn host_and_port(&self) -> (&str, u16) {
        (host_of(&self.url), self.url.port_or_known_default().unwrap_or_default())
    }

    /// Whether connections to `host`, written as in a URL, go through this proxy.
    pub fn is_for(&self, host: &str) -> bool {
        // Another machine's loopback addresses are never meant.
        if is_loopback(host) && !is_loopback(host_of(&self.url)) {
            return false;
        }
        format!("https://{host}").parse().is_ok_and(|uri| self.exceptions.intercept(&uri).is_some())
    }

    /// Opens a tunnel to `host`. `stream` leads to the proxy.
    pub async fn tunnel(
        &self,
        stream: Box<dyn Stream>,
        host: &str,
        port: u16,
    ) -> Result<Box<dyn Stream>, RequestError> {
        let mut opened = tunnel(stream, &self.url, &format!("{host}:{port}")).await;
        if let Err(RequestError::TunnelRefused { status, advice }) = &mut opened {
            *advice = advice_for(*status, port);
        }
        opened
    }
}

fn advice_for(status: StatusCode, port: u16) -> &'static str {
    match status {
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
            ", so HTTPS_PROXY needs a right user and password: http://USER:PASSWORD@HOST:PORT"
        }
        StatusCode::FORBIDDEN if port != 443 => {
            ", as many do for any port but 443: reach the fleet at a wss:// address"
        }
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            ", so it cannot reach that address: check that an agent listens there"
        }
        _ => "",
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

impl std::fmt::Display for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url[Position::BeforeHost..Position::AfterPort])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_and_a_password_need_no_escapes() {
        for user in ["SHOP\\till:secret", "till:a/b?c#d@e"] {
            let proxy = Proxy::new(&format!("http://{user}@proxy:3128/"), "").unwrap();
            let read = format!("{}:{}", proxy.url.username(), proxy.url.password().unwrap());
            assert_eq!(percent_encoding::percent_decode_str(&read).decode_utf8_lossy(), user);
            assert_eq!(proxy.to_string(), "proxy:3128");
        }
    }

    #[test]
    fn exceptions_are_read_as_other_tools_read_them() {
        let proxy =
            Proxy::new(" user:se%40cret@proxy.example:3128 ", ".shop.example, 10.0.0.0/8 hub").unwrap();
        assert_eq!(proxy.to_string(), "proxy.example:3128");
        for excepted in ["a.shop.example", "10.1.2.3", "hub", "127.0.0.1", "[::1]"] {
            assert!(!proxy.is_for(excepted), "{excepted}");
        }
        assert!(proxy.is_for("fleet.example") && proxy.is_for("192.0.2.1"));
        assert!(
            Proxy::new("socks5://user:secret@proxy", "")
                .is_err_and(|error| !error.to_string().contains("secret"))
        );
    }
}
