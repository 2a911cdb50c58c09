//! Fronts on free ports of loopback, and a client for them that asks no name server.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use groundswell_api::hosts::{HostReport, HostState};

use super::{Machine, free_address, until};

/// Returns the `[front]` of an `agent.toml`, with new ports at each call. Further keys of that table may follow.
pub(crate) fn front_section() -> String {
    format!("\n[front]\nhttp = '{}'\nhttps = '{}'\n", free_address(), free_address())
}

impl Machine {
    /// Where its front listens for `scheme`, which is "http" or "https".
    pub(crate) fn front(&self, scheme: &str) -> SocketAddr {
        let config: toml::Table = self.config().parse().expect("TOML");
        config["front"][scheme].as_str().expect("one address").parse().expect("an address")
    }

    /// Waits until it reports the name in this state.
    #[track_caller]
    pub(crate) fn until_host(&self, name: &str, state: HostState) -> HostReport {
        until(&format!("{name} to be {state:?} on {}", self.name()), || {
            self.status()?.hosts.into_iter().find(|host| host.name == name && host.state == state)
        })
    }
}

/// Sends one request to `front`, whichever name the URL has. Returns the status and the body, or 0 and curl's error.
/// The certificate is checked only if there is a `root`.
pub(crate) fn fetch(front: SocketAddr, url: &str, root: Option<&Path>) -> (u16, String) {
    let mut curl = Command::new("curl");
    curl.args(["-q", "-sS", "--noproxy", "*", "--max-time", "30", "--write-out", "\n%{http_code}"]);
    curl.args(["--connect-to", &format!("::{front}"), url]);
    match root {
        Some(root) => curl.arg("--cacert").arg(root),
        None => curl.arg("--insecure"),
    };
    let output = curl.output().expect("curl is installed");
    if !output.status.success() {
        return (0, String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let (body, status) = text.rsplit_once('\n').expect("a status");
    (status.parse().expect("a number"), body.to_owned())
}
