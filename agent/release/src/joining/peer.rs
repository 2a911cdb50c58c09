//! The address of a machine to ask, as people write it.

use std::net::{IpAddr, SocketAddr};

pub const DEFAULT_PORT: u16 = 7946;
const URL_PATH_BYTES_MAX: usize = 128;
/// The longest name that DNS allows.
const HOST_BYTES_MAX: usize = 253;

/// Why a text is no address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    #[error("a URL must begin with wss://, or without TLS with ws://")]
    Scheme,
    #[error("the path of a URL may have up to {URL_PATH_BYTES_MAX} letters, digits and /.-_~")]
    Path,
    #[error("name an address at which other machines reach it")]
    Unreachable,
    #[error("write a host with an optional port, like web-1, 192.0.2.10:7946 or [2001:db8::1]:7946")]
    Host,
    #[error("write an IP address, a port or both, like 0.0.0.0:7946")]
    IpAndPort,
}

/// Normalises an address to `HOST:PORT`, or for a WebSocket to a URL with its port.
pub fn parse_peer(text: &str) -> Result<String, BadAddress> {
    let Some((scheme, rest)) = text.trim().split_once("://") else { return parse_host(text) };
    let (scheme, port) = match scheme.to_lowercase().as_str() {
        "wss" | "https" => ("wss", 443),
        "ws" | "http" => ("ws", 80),
        _ => return Err(BadAddress::Scheme),
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let is_plain_path = path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/.-_~".contains(&byte));
    if path.len() > URL_PATH_BYTES_MAX || !is_plain_path {
        return Err(BadAddress::Path);
    }
    let path = if path == "/" { "" } else { path };

    // The colons of an IPv6 address stand before its closing bracket.
    let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
    let host = if has_port { parse_host(host)? } else { parse_host(&format!("{host}:{port}"))? };
    Ok(format!("{scheme}://{host}{path}"))
}

fn parse_host(text: &str) -> Result<String, BadAddress> {
    let text = text.trim().to_lowercase();
    if let Ok(address) = parse_ip_and_port(&text) {
        if address.ip().is_unspecified() || address.port() == 0 {
            return Err(BadAddress::Unreachable);
        }
        return Ok(address.to_string());
    }

    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse()),
        None => (text.as_str(), Ok(DEFAULT_PORT)),
    };
    let is_name = (1..=HOST_BYTES_MAX).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    match port {
        Ok(port @ 1..) if is_name => Ok(format!("{host}:{port}")),
        _ => Err(BadAddress::Host),
    }
}

/// Parses `IP:PORT`. Without an address it takes `0.0.0.0`, and without a port [`DEFAULT_PORT`].
pub fn parse_ip_and_port(text: &str) -> Result<SocketAddr, BadAddress> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Ok(ip) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, DEFAULT_PORT));
    }
    let port = text.trim_start_matches(':');
    format!("0.0.0.0:{port}").parse().map_err(|_| BadAddress::IpAndPort)
}
