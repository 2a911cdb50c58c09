//! The address of a machine to ask, as people write it.

use std::net::{IpAddr, SocketAddr};

pub const DEFAULT_PORT: u16 = 7946;

/// Returns it as `HOST:PORT`, or for a WebSocket as a URL with its port.
pub fn parse_peer(text: &str) -> Result<String, String> {
    let Some((scheme, rest)) = text.trim().split_once("://") else { return parse_host(text) };
    let (scheme, port) = match scheme.to_lowercase().as_str() {
        "wss" | "https" => ("wss", 443),
        "ws" | "http" => ("ws", 80),
        _ => return Err("a URL must begin with wss://, or without TLS with ws://".to_owned()),
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    if path.len() > 128 || !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/.-_~".contains(&byte))
    {
        return Err("the path of a URL may have up to 128 letters, digits and /.-_~".to_owned());
    }
    let has_port = host.rsplit(']').next().is_some_and(|end| end.contains(':'));
    let host = parse_host(&if has_port { host.to_owned() } else { format!("{host}:{port}") })?;
    Ok(format!("{scheme}://{host}{}", if path == "/" { "" } else { path }))
}

fn parse_host(text: &str) -> Result<String, String> {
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
