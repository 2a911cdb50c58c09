//! For `dns = "system"`: makes the agent the machine's first name server.
//!
//! Docker and podman give their containers the machine's name servers, so those need nothing of their own. The servers
//! that were there stay behind the agent's, and answer while it does not.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use groundswell_config::Dns;
use tokio::process::Command;
use tokio::sync::watch;

use super::dns::{self, Sockets};

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// While systemd-resolved runs, it lists its servers here.
const OF_RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
const DROP_IN_FOLDER: &str = "/run/systemd/resolved.conf.d";
/// DHCP clients write the file anew.
const REVIEW_EVERY: Duration = Duration::from_secs(2);

pub(crate) async fn bind() -> io::Result<Sockets> {
    let address = format!("{}/32", Dns::SYSTEM_IP);
    run("ip", &["address", "replace", &address, "dev", "lo", "scope", "host"]).await?;
    dns::bind(Dns::System.address()).await
}

async fn run(program: &str, arguments: &[&str]) -> io::Result<()> {
    let output = Command::new(program).args(arguments).kill_on_drop(true).output().await;
    let output = output.map_err(|error| io::Error::other(format!("`{program}` cannot be run: {error}")))?;
    let said = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("`{program}` says: {}", said.trim())))
    }
}

/// Takes the agent out of `/etc/resolv.conf` when it is dropped.
struct Entry;

impl Drop for Entry {
    fn drop(&mut self) {
        let _ = rewrite(|text| without_agent(text).collect());
    }
}

/// Keeps the agent first, and `upstream` at the others.
pub(crate) async fn keep_first(upstream: watch::Sender<Vec<SocketAddr>>) {
    let (_entry, mut said) = (Entry, None);
    loop {
        let has_resolved = Path::new(OF_RESOLVED).exists();
        let text =
            fs::read_to_string(if has_resolved { OF_RESOLVED } else { RESOLV_CONF }).unwrap_or_default();
        upstream.send_replace(other_servers(&text));
        let outcome = if has_resolved { tell_resolved().await } else { rewrite(with_agent) };
        let problem = outcome.err().map(|error| error.to_string());
        if let Some(why) = problem.as_ref().filter(|_| said != problem) {
            tracing::warn!("Programs on this machine do not find names under swell.internal: {why}.");
        }
        said = problem;
        tokio::time::sleep(REVIEW_EVERY).await;
    }
}

async fn tell_resolved() -> io::Result<()> {
    let file = Path::new(DROP_IN_FOLDER).join("groundswell.conf");
    if file.exists() {
        return Ok(());
    }
    fs::create_dir_all(DROP_IN_FOLDER)?;
    let text = format!("[Resolve]\nDNS={}\nDomains=~swell.internal\n", Dns::SYSTEM_IP);
    groundswell_release::disk::write_atomic(&file, text.as_bytes(), 0o644)
        .map_err(|problem| io::Error::other(problem.why))?;
    run("systemctl", &["try-reload-or-restart", "--no-block", "systemd-resolved.service"]).await
}

/// In place, since the file may be a link or a mount, and never through a state in which it is empty.
fn rewrite(change: impl Fn(&str) -> String) -> io::Result<()> {
    let described = |error: io::Error| io::Error::new(error.kind(), format!("{RESOLV_CONF}: {error}"));
    let before = fs::read_to_string(RESOLV_CONF).map_err(described)?;
    let after = change(&before);
    if after != before {
        let mut file = OpenOptions::new().write(true).open(RESOLV_CONF).map_err(described)?;
        file.write_all(after.as_bytes())
            .and_then(|()| file.set_len(after.len() as u64))
            .map_err(described)?;
    }
    Ok(())
}

fn server_of(line: &str) -> Option<IpAddr> {
    line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
}

fn without_agent(text: &str) -> impl Iterator<Item = &str> {
    text.split_inclusive('\n').filter(|line| server_of(line) != Some(Dns::SYSTEM_IP))
}

fn with_agent(text: &str) -> String {
    format!("nameserver {}\n{}", Dns::SYSTEM_IP, without_agent(text).collect::<String>())
}

/// Without any, programs would ask the machine itself.
fn other_servers(text: &str) -> Vec<SocketAddr> {
    let listed: Vec<_> =
        without_agent(text).filter_map(server_of).map(|ip| SocketAddr::new(ip, 53)).collect();
    if listed.is_empty() { vec![([127, 0, 0, 1], 53).into()] } else { listed }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_comes_first_once_and_leaves_the_file_as_it_was() {
        let before = "# by DHCP\nsearch lan\nnameserver\t10.0.0.1\n#nameserver 10.0.0.2\nnameserver fd00::1";
        let after = with_agent(before);
        assert_eq!(after, format!("nameserver 169.254.53.53\n{before}"));
        assert_eq!(with_agent(&after), after);
        assert_eq!(without_agent(&after).collect::<String>(), before);
        assert_eq!(other_servers(&after), ["10.0.0.1:53", "[fd00::1]:53"].map(|one| one.parse().unwrap()));
    }
}
