//! For `dns = "system"`: makes the agent the machine's first name server.
//!
//! Docker and podman give their containers the machine's name servers, so those need nothing of their own. The servers
//! that were there stay behind the agent's, and answer while it does not.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_config::Dns;
use groundswell_release::disk::write_atomic;
use groundswell_running::beat;
use tokio::sync::watch;

use super::dns::{self, Sockets};
use super::packet_rules::{self, PacketRules};
use super::programs::run;

const RESOLV_CONF: &str = "/etc/resolv.conf";
/// While systemd-resolved runs, it lists its servers here.
const OF_RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
const STUB: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));
const DROP_IN_FOLDER: &str = "/run/systemd/resolved.conf.d";
/// DHCP clients write the file anew.
const REVIEW_EVERY: Duration = Duration::from_secs(2);

/// Gives the machine the agent's address for DNS, and listens there. Without nftables that takes port 53 itself.
pub(super) async fn bind() -> io::Result<(Sockets, Option<PacketRules>)> {
    let address = format!("{}/32", Dns::SYSTEM_IP);
    run("ip", &["address", "replace", &address, "dev", "lo", "scope", "host"]).await?;
    // The sockets come first, so that a second agent fails before it touches the first one's rules.
    let sockets = dns::bind(packet_rules::ADDRESS).await?;
    match PacketRules::install().await {
        Ok(rules) => Ok((sockets, Some(rules))),
        Err(error) => {
            let sockets = dns::bind(Dns::System.address()).await?;
            tracing::info!(
                "Without nftables, the agent takes port 53, and programs on musl may miss names under \
                 swell.internal: {error}."
            );
            Ok((sockets, None))
        }
    }
}

/// Whether any agent answers at the address now.
pub fn is_answered() -> bool {
    let IpAddr::V4(ip) = Dns::SYSTEM_IP else { return false };
    // A trial `bind` would also fail beside a server that listens on all addresses.
    let wanted = [packet_rules::ADDRESS, Dns::System.address()]
        .map(|address| format!("{:08X}:{:04X}", u32::from_ne_bytes(ip.octets()), address.port()));
    let sockets = fs::read_to_string("/proc/net/udp").unwrap_or_default();
    let mut bound = sockets.lines().filter_map(|line| line.split_whitespace().nth(1));
    bound.any(|address| wanted.contains(&address.to_owned()))
}

async fn has_address() -> bool {
    let address = Dns::SYSTEM_IP.to_string();
    run("ip", &["address", "show", "dev", "lo", "to", &address])
        .await
        .is_ok_and(|said| !said.trim().is_empty())
}

fn is_listed() -> bool {
    let text = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    text.lines().any(|line| server_of(line) == Some(Dns::SYSTEM_IP))
}

/// Whether [`remove`] has anything to do.
pub async fn has_traces() -> bool {
    is_listed() || drop_in().exists() || has_address().await || packet_rules::exist().await
}

/// Takes away all that an agent has set up, for a machine that leaves. The address goes last, when nobody asks there.
pub async fn remove() -> io::Result<()> {
    if is_listed() {
        rewrite(|text| without_agent(text).collect())?;
    }
    if drop_in().exists() {
        remove_drop_in().await?;
        // It stays if it has other files.
        let _ = fs::remove_dir(DROP_IN_FOLDER);
    }
    if packet_rules::exist().await {
        packet_rules::remove().await?;
    }
    if has_address().await {
        run("ip", &["address", "delete", &format!("{}/32", Dns::SYSTEM_IP), "dev", "lo"]).await?;
    }
    Ok(())
}

/// Takes the agent out of `/etc/resolv.conf` when it is dropped.
struct Entry;

impl Drop for Entry {
    fn drop(&mut self) {
        let _ = rewrite(|text| without_agent(text).collect());
    }
}

/// Keeps the agent the first name server, and `upstream` at the others.
pub(super) async fn keep_first(upstream: watch::Sender<Vec<SocketAddr>>) {
    let _entry = Entry;
    let mut last_problem = None;
    let mut last_files = None;
    loop {
        let files = [RESOLV_CONF, OF_RESOLVED].map(|file| fs::read_to_string(file).unwrap_or_default());
        if last_files.as_ref() != Some(&files) || last_problem.is_some() {
            let [own, of_resolved] = &files;
            let problem = register(own, of_resolved, &upstream).await.err().map(|error| error.to_string());
            if problem != last_problem
                && let Some(why) = &problem
            {
                tracing::warn!("Programs on this machine do not find names under swell.internal: {why}.");
            }
            last_problem = problem;
            last_files = Some(files);
        }
        beat::wait(REVIEW_EVERY).await;
    }
}

/// Enters the agent with systemd-resolved or in `resolv.conf`. It is never in both, or the two would pass queries to
/// each other.
async fn register(own: &str, of_resolved: &str, upstream: &watch::Sender<Vec<SocketAddr>>) -> io::Result<()> {
    if is_left_to_resolved(own, of_resolved).await {
        upstream.send_replace(other_servers(of_resolved));
        let unlisted = rewrite(|text| without_agent(text).collect());
        let added = add_drop_in().await;
        unlisted.and(added)
    } else {
        upstream.send_replace(other_servers(own));
        remove_drop_in().await?;
        rewrite(with_agent)
    }
}

/// Whether programs ask systemd-resolved, and all its servers are those of links. It would take the agent for an
/// equal of any global one, and for a replacement of its fallback.
async fn is_left_to_resolved(own: &str, of_resolved: &str) -> bool {
    let mut servers = without_agent(own).filter_map(server_of);
    if servers.next() != Some(STUB) || !without_agent(of_resolved).any(|line| server_of(line).is_some()) {
        return false;
    }
    let is_agent = |word: &str| word.parse() == Ok(Dns::SYSTEM_IP);
    run("resolvectl", &["dns"]).await.is_ok_and(|said| {
        let global = said.lines().find_map(|line| line.strip_prefix("Global:"));
        global.is_some_and(|servers| servers.split_whitespace().all(is_agent))
    })
}

fn drop_in() -> PathBuf {
    Path::new(DROP_IN_FOLDER).join("groundswell.conf")
}

async fn add_drop_in() -> io::Result<()> {
    if drop_in().exists() {
        return Ok(());
    }
    fs::create_dir_all(DROP_IN_FOLDER)?;
    let text = format!("[Resolve]\nDNS={}\nDomains=~swell.internal\n", Dns::SYSTEM_IP);
    write_atomic(&drop_in(), text.as_bytes(), 0o644).map_err(|problem| io::Error::other(problem.why))?;
    restart_resolved().await
}

async fn remove_drop_in() -> io::Result<()> {
    if !drop_in().exists() {
        return Ok(());
    }
    fs::remove_file(drop_in())?;
    restart_resolved().await
}

async fn restart_resolved() -> io::Result<()> {
    run("systemctl", &["try-restart", "systemd-resolved.service"]).await?;
    Ok(())
}

/// Changes `resolv.conf` in place, since it may be a link or a mount, and never through a state in which it is empty.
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

/// Returns the name servers besides the agent. Without any, programs would ask the machine itself.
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
        assert_eq!(other_servers(&after), ["10.0.0.1:53", "[fd00::1]:53"].map(|text| text.parse().unwrap()));
    }
}
