//! The address of a machine to ask, as people write it.

use std::net::{IpAddr, SocketAddr};

pub const DEFAULT_PORT: u16 = 7946;

/// Returns it as `HOST:PORT`.
pub fn parse_peer(text: &str) -> Result<String, String> {
    let text = text.trim().to_lowercase();
    if let Ok(address) = parse_ip_and_port(&text) {
        return match address.ip().is_unspecified() || address.port() == 0 {
            true => Err("name an address at which other machines reach it".to_owned()),
            false => Ok(address.to_string()),
        };
    }
    let (host, port) =
        text.split_once(':').map_or((text.as_str(), Ok(DEFAULT_PORT)), |(host, port)| (host, port.parse()));
    let is_name = (1..=253).contains(&host.len())
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    match port {
        Ok(port @ 1..) if is_name => Ok(format!("{host}:{port}")),
        _ => Err("write a host with an optional port, like web-1, 192.0.2.10:7946 or [2001:db8::1]:7946"
            .to_owned()),
    }
}

/// Either half may be left out.
pub fn parse_ip_and_port(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    text.parse()
        .or_else(|_| text.trim_matches(['[', ']']).parse().map(|ip: IpAddr| (ip, DEFAULT_PORT).into()))
        .or_else(|_| format!("0.0.0.0:{}", text.trim_start_matches(':')).parse())
        .map_err(|_| "write an IP address, a port or both, like 0.0.0.0:7946".to_owned())
}
