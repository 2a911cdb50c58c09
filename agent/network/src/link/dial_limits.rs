//! Rate limits on dialling addresses that members report, so that a mistaken or malicious member cannot make the fleet
//! flood a host.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_protocol::backoff::Backoff;
use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

/// Dials to a silent host before backoff starts: a fleet's machines boot in any order.
const TRIES_FREE: u32 = 32;
/// The backoff doubles with each further dial.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));
const HOSTS_MAX: usize = 4_096;
/// Address changes allowed in a burst; one more is allowed every `CHANGE_INTERVAL`.
const CHANGE_BURST: u32 = 8;
const CHANGE_INTERVAL: Duration = Duration::from_secs(60);

/// After so many failures in a row a peer has been away for minutes.
pub(super) const LONG_ABSENCE_FAILURES: u32 = 16;

/// During a long absence, this many further failures add the usual pause once more.
const STRETCH_FAILURES: u32 = 8;
/// A pause grows to at most this many times the usual one.
const STRETCH_FACTOR_MAX: u32 = 20;

/// Returns the longest pause between tries. It grows during a long absence, since a peer that returns dials by itself.
pub(super) fn stretched(usual: Duration, failures: u32) -> Duration {
    let further_failures = failures.saturating_sub(LONG_ABSENCE_FAILURES);
    let counted = further_failures.min((STRETCH_FACTOR_MAX - 1) * STRETCH_FAILURES);
    usual + usual * counted / STRETCH_FAILURES
}

/// Backoff for hosts that were dialled and have not answered.
#[derive(Debug, Default)]
pub(super) struct HostBackoff(BTreeMap<String, BackoffEntry>);

#[derive(Debug)]
struct BackoffEntry {
    tries: u32,
    due: Instant,
}

impl HostBackoff {
    /// Returns whether the address may be dialled now, and counts the dial if so.
    pub(super) fn allow_dial(&mut self, address: &Multiaddr, now: Instant) -> bool {
        let Some(host) = host_of(address) else { return true };
        if self.0.len() >= HOSTS_MAX && !self.0.contains_key(&host) {
            self.evict_one();
        }
        let silent = self.0.entry(host).or_insert(BackoffEntry { tries: 0, due: now });
        if silent.due > now {
            return false;
        }
        silent.tries = silent.tries.saturating_add(1);
        if let Some(more) = silent.tries.checked_sub(TRIES_FREE) {
            silent.due = now + BACKOFF.after(more);
        }
        true
    }

    /// Clears the host's backoff: a member answered there.
    pub(super) fn answered(&mut self, address: &Multiaddr) {
        if let Some(host) = host_of(address) {
            self.0.remove(&host);
        }
    }

    /// Evicts the host whose backoff ends first.
    fn evict_one(&mut self) {
        if let Some(host) = self.0.iter().min_by_key(|(_, silent)| silent.due).map(|(host, _)| host.clone()) {
            self.0.remove(&host);
        }
    }
}

fn host_of(address: &Multiaddr) -> Option<String> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.to_string()),
        Protocol::Ip6(ip) => Some(ip.to_string()),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => Some(name.to_lowercase()),
        _ => None,
    }
}

/// A token bucket for one node's address changes.
#[derive(Debug, Default)]
pub(super) struct AddressChangeLimiter {
    /// When the bucket is full again.
    full_at: Option<Instant>,
}

impl AddressChangeLimiter {
    /// Returns whether another change is allowed, and counts it if so.
    pub(super) fn allow_change(&mut self, now: Instant) -> bool {
        let full_at = self.full_at.map_or(now, |full_at| full_at.max(now)) + CHANGE_INTERVAL;
        let allowed = full_at <= now + CHANGE_INTERVAL * CHANGE_BURST;
        if allowed {
            self.full_at = Some(full_at);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Multiaddr {
        text.parse().expect("an address")
    }

    #[test]
    fn silent_host_is_backed_off_across_all_ports() {
        let mut hosts = HostBackoff::default();
        let begin = Instant::now();
        let calls_within = |hosts: &mut HostBackoff, from: u64, seconds: u64| {
            let at = |second: u64| begin + Duration::from_secs(from + second);
            let port = |second: u64| address(&format!("/ip4/10.0.0.1/tcp/{}", 1 + second % 60_000));
            (0..seconds).filter(|second| hosts.allow_dial(&port(*second), at(*second))).count()
        };
        let first_hour = calls_within(&mut hosts, 0, 3_600);
        assert!((33..50).contains(&first_hour), "{first_hour}");
        assert!(calls_within(&mut hosts, 3_600, 3_600) <= 6);
        let now = begin + Duration::from_secs(7_200);
        assert!(hosts.allow_dial(&address("/ip4/10.0.0.2/tcp/1"), now), "another host");
        hosts.answered(&address("/ip4/10.0.0.1/udp/7/quic-v1"));
        assert!(hosts.allow_dial(&address("/ip4/10.0.0.1/tcp/1"), now));
    }

    #[test]
    fn remembered_hosts_are_bounded_and_the_silent_ones_stay() {
        let mut hosts = HostBackoff::default();
        let now = Instant::now();
        let silent = address("/dns4/Victim.example/tcp/1");
        while hosts.allow_dial(&silent, now) {}
        for number in 0..HOSTS_MAX * 2 {
            hosts.allow_dial(&address(&format!("/dns4/host-{number}.example/tcp/1")), now);
        }
        assert_eq!(hosts.0.len(), HOSTS_MAX);
        assert!(!hosts.allow_dial(&address("/dns4/victim.example/tcp/9"), now));
    }

    #[test]
    fn address_changes_are_rate_limited_after_a_burst() {
        let mut moves = AddressChangeLimiter::default();
        let now = Instant::now();
        assert_eq!((0..100).filter(|_| moves.allow_change(now)).count(), 8);
        assert!(!moves.allow_change(now + CHANGE_INTERVAL / 2) && moves.allow_change(now + CHANGE_INTERVAL));
        assert_eq!((0..100).filter(|_| moves.allow_change(now + CHANGE_INTERVAL * 20)).count(), 8);
    }
}
