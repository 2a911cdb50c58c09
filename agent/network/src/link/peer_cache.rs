//! Caches peer addresses on disk, so that nodes find each other after a power cut even if their bootstrap peers are
//! gone.
//!
//! A text file with one address and peer id per line, best first. It is only a hint: unreadable lines are skipped, and
//! a wrong address costs a dial.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use groundswell_config::addresses::{peer_of, split_bootstrap};
use groundswell_protocol::identity::NodeId;
use groundswell_release::disk::{read_bounded, write_atomic};
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

/// How many nodes are cached. A few suffice: any one node leads to the others.
pub(super) const CACHED_NODES_MAX: usize = 64;
const FILE_BYTES_MAX: usize = 256 * 1024;
/// Minimum time between writes: links change often while a fleet starts.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// How often one of the cached peers is tried.
const PROBE_EVERY: Duration = Duration::from_secs(3600);

/// Writes the cache file at a limited rate.
pub(super) struct PeerCache {
    path: PathBuf,
    /// What the file holds.
    saved: Vec<(NodeId, Vec<Multiaddr>)>,
    probes: usize,
    probe_at: Instant,
    due: Instant,
}

impl PeerCache {
    pub(super) fn new(path: PathBuf, now: Instant) -> Self {
        Self { saved: read(&path), path, probes: 0, probe_at: now + PROBE_EVERY, due: now }
    }

    pub(super) fn saved(&self) -> &[(NodeId, Vec<Multiaddr>)] {
        &self.saved
    }

    /// Returns the peer whose turn it is to show that it still answers.
    pub(super) fn take_due_probe(&mut self, now: Instant) -> Option<NodeId> {
        if now < self.probe_at || self.saved.is_empty() {
            return None;
        }
        self.probe_at = now + PROBE_EVERY;
        self.probes += 1;
        Some(self.saved[self.probes % self.saved.len()].0)
    }

    /// Whether it may be written again.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due <= now
    }

    /// When it may be written again, if that is yet to come.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        Some(self.due).filter(|due| *due > now)
    }

    /// Writes the nodes in the background if they changed.
    pub(super) fn save(&mut self, nodes: &[(NodeId, Vec<Multiaddr>)], now: Instant) {
        let text = encode(nodes);
        if text.is_empty() || text == encode(&self.saved) {
            return;
        }
        self.saved = nodes.iter().take(CACHED_NODES_MAX).cloned().collect();
        self.due = now + WRITE_PAUSE;
        let path = self.path.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(problem) = write_atomic(&path, text.as_bytes(), 0o600) {
                tracing::warn!("Cannot save the peer address cache: {}: {}.", problem.what, problem.why);
            }
        });
    }
}

/// Returns the cached nodes, or none if the file is missing. Damaged lines are skipped.
pub(super) fn read(path: &Path) -> Vec<(NodeId, Vec<Multiaddr>)> {
    let bytes = match read_bounded(path, FILE_BYTES_MAX) {
        Ok(bytes) => bytes,
        Err(problem) => {
            if path.exists() {
                tracing::warn!("Ignoring the peer address cache: {}: {}.", problem.what, problem.why);
            }
            return Vec::new();
        }
    };
    let mut nodes: Vec<(NodeId, Vec<Multiaddr>)> = Vec::new();
    let text = String::from_utf8_lossy(&bytes);
    for (node, address) in text.lines().filter_map(|line| split_bootstrap(&line.trim().parse().ok()?)) {
        if let Some((_, addresses)) = nodes.iter_mut().find(|(known, _)| *known == node) {
            addresses.push(address);
        } else if nodes.len() < CACHED_NODES_MAX {
            nodes.push((node, vec![address]));
        }
    }
    nodes
}

fn encode(nodes: &[(NodeId, Vec<Multiaddr>)]) -> String {
    let lines = nodes.iter().take(CACHED_NODES_MAX).flat_map(|(node, addresses)| {
        addresses.iter().map(|address| format!("{}\n", address.clone().with(Protocol::P2p(peer_of(*node)))))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    fn nodes(count: usize) -> Vec<(NodeId, Vec<Multiaddr>)> {
        let addresses = ["/ip4/10.0.0.1/udp/1/quic-v1", "/dns4/one.example/tcp/1"];
        let addresses = addresses.map(|text| text.parse().unwrap()).to_vec();
        (0..count).map(|number| (PublicKey([u8::try_from(number).unwrap(); 32]), addresses.clone())).collect()
    }

    #[tokio::test]
    async fn cache_round_trips_and_is_bounded() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("neighbours");
        assert!(read(&path).is_empty(), "there is none yet");
        let now = Instant::now();
        let mut neighbours = PeerCache::new(path.clone(), now);
        assert!(neighbours.is_due(now));
        neighbours.save(&nodes(CACHED_NODES_MAX + 9), now);
        assert!(!neighbours.is_due(now));
        while !path.exists() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(read(&path), nodes(CACHED_NODES_MAX));
    }

    #[test]
    fn damaged_cache_content_is_skipped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("neighbours");
        let mut bytes = encode(&nodes(3)).into_bytes();
        bytes.truncate(bytes.len() - 70);
        bytes.extend(b"\xff\xfe\0 not an address\r\n\r\n/ip4/10.0.0.1/tcp/1\r\n");
        std::fs::write(&path, &bytes).unwrap();
        let read_again = read(&path);
        assert_eq!(read_again[..2], nodes(2));
        assert_eq!(read_again.len(), 3, "the first address of the third is whole");
        std::fs::write(&path, vec![b'x'; FILE_BYTES_MAX + 1]).unwrap();
        assert!(read(&path).is_empty());
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        assert!(read(&path).is_empty(), "a directory is in its place");
    }
}
