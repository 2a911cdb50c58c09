//! Ports with `opened_by = "proxy"`: the agent opens them for a proxy, and the program listens behind that.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::mistakes::{Mistake, mistakes_if};
use super::types::{Definition, OpenedBy};

/// This variable tells the program where to listen for the first port behind the proxy.
pub const PORT_VARIABLE: &str = "PORT";
/// How long requests and connections get to end, by default.
pub(super) const GRACE: Duration = Duration::from_secs(30);

/// How a proxy passes a port's connections on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Passing {
    pub protocol: Protocol,
    /// Each connection to the program begins with the client's address.
    pub proxy_protocol: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// HTTP/1.1, HTTP/2 or gRPC, which it reads and counts.
    #[default]
    #[serde(alias = "grpc", alias = "http2", alias = "h2c")]
    Http,
    /// Anything, unread.
    Tcp,
    /// Whichever a connection begins with.
    Auto,
}

impl Protocol {
    /// Guesses the protocol from a container's port number. Programs that are known to speak no HTTP are spared the
    /// look at each connection.
    pub fn usual_on(port: u16) -> Self {
        match port {
            80 | 3000 | 5000 | 8000 | 8080 => Self::Http,
            22 | 25 | 53 | 443 | 587 | 1433 | 1883 | 3306 | 5432 | 5672 | 6379 | 8443 | 9092 | 11211
            | 27017 => Self::Tcp,
            _ => Self::Auto,
        }
    }
}

impl Definition {
    /// Whether a proxy takes the ports that the agent opens.
    pub fn has_proxy(&self) -> bool {
        !self.proxied.is_empty() || self.runs.has_proxy()
    }

    /// Whether a proxy counts its requests.
    pub fn is_counted(&self) -> bool {
        self.runs.has_proxy() || self.proxied.values().any(|passing| passing.protocol != Protocol::Tcp)
    }

    pub(super) fn proxy_contradictions(&self) -> Vec<Mistake> {
        if self.proxied.is_empty() {
            return Vec::new();
        }
        let mut inherited = self.ports.iter().filter(|port| port.opened_by == OpenedBy::Agent);
        let words = self.runs.command().unwrap_or_default();
        // Such as `sh -c` or `bash -ec`.
        let has_shell = words.iter().take(3).any(|word| word.starts_with('-') && word.ends_with('c'));
        mistakes_if(&[
            (
                !self.runs.has_proxy() && inherited.any(|port| !self.proxied.contains_key(&port.name)),
                "ports",
                "a program behind the proxy inherits no socket: give each port opened_by = \"proxy\" or \"program\"",
            ),
            (
                self.environment.contains_key(PORT_VARIABLE) && self.container().is_none(),
                "environment.PORT",
                "the proxy sets PORT: take it out, and write the public port in [ports]",
            ),
            (
                !has_shell && words.iter().any(|word| word.contains("$PORT")),
                "run",
                "no shell reads this: write ${PORT}",
            ),
        ])
    }
}
