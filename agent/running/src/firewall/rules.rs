//! Turns rules into a script for `nft`. Only numbers and addresses get into it.
//!
//! - Only the first packet of a TCP connection is judged, so the kernel need not track connections.
//! - Arriving packets are judged before NAT, by which an engine leads them to a container.
//! - Those are dropped, not refused: a client that is admitted a moment later gets in with its next try.
//! - A program's user is known only where its packet leaves, so that is where programs are told apart.
//! - A container or guest that leaves under this machine's address looks the same to the receiver. It is judged after
//!   NAT, by the address that it had before, which the kernel tracks wherever it does NAT.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use groundswell_release::definition::Network;

/// How the names of Docker's and podman's bridges begin.
const BRIDGES: [&str; 4] = ["docker", "br-", "podman", "cni-podman"];
/// Begins the comment that tells one version of the table from another.
const STAMP: &str = "rules-";
const REFUSE: &str = "meta l4proto tcp reject with tcp reset";
/// A fragment that is too short to have flags matches neither line, and is judged.
const PASS_ALL_BUT_SYN: &str = "meta l4proto != tcp accept\ntcp flags & (syn | ack) != syn accept";
/// What this machine routes for others under their own addresses is for the receiver to judge.
const PASS_ALL_BUT_GUESTS: &str = "meta iif 0 accept\nfib saddr type != local accept";
// The priorities of the hooks.
const BEFORE_NAT: i32 = -140;
const AFTER_NAT: i32 = 300;
const NOT_LOCALHOST: [&str; 2] = ["ip daddr != 127.0.0.1", "ip6 daddr != ::1"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ruleset {
    pub rules: Vec<Rule>,
    /// Programs open these ports themselves. If they bind all addresses instead, the others stay closed.
    pub confined: Vec<SocketAddr>,
    /// Other members keep their programs from these addresses of this machine, so they are admitted at no other.
    pub announced: BTreeSet<IpAddr>,
}

/// Closes one port to all but the admitted, and root on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub destination: Destination,
    pub port: u16,
    pub admitted: Admitted,
    /// Rejected packets from these sources go to the counter with that number. The first that matches counts.
    pub counted: Vec<(Source, usize)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// All addresses of this machine.
    AllAddresses,
    /// One address of this machine or of a container on it.
    Address(IpAddr),
    /// A program behind a proxy, which is reached only at `localhost`.
    BehindProxy,
    /// Another machine. The rule holds for all that connects there under this machine's address.
    Member(BTreeSet<IpAddr>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Admitted {
    pub all_users: bool,
    pub users: BTreeSet<u32>,
    pub containers: BTreeSet<IpAddr>,
    /// The networks that a container shares with others. This machine has an address in them too, which does not count.
    pub bridges: Vec<Network>,
    pub members: BTreeSet<IpAddr>,
    pub networks: Vec<Network>,
    /// With [`Destination::Member`]: the addresses for which this machine may forward connections under its own.
    pub guests: Vec<Network>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    User(u32),
    AnyUser,
    Addresses(BTreeSet<IpAddr>),
    AnyGuest,
}

pub fn is_container_bridge(interface: &str) -> bool {
    match interface.strip_prefix("br-") {
        // A machine's own bridge has a name such as `br-lan`.
        Some(id) => id.len() == 12 && id.chars().all(|letter| letter.is_ascii_hexdigit()),
        None => BRIDGES.iter().any(|start| interface.starts_with(start)),
    }
}

/// The lines of the chains that the kernel calls.
#[derive(Default)]
struct Hooks {
    prerouting: Vec<String>,
    input: Vec<String>,
    output: Vec<String>,
    postrouting: Vec<String>,
}

impl Ruleset {
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty() && self.confined.is_empty()
    }

    pub fn script(&self, table: &str) -> String {
        // Only a table that exists can be deleted.
        let removal = format!("add table inet {table}\ndelete table inet {table}\n");
        if self.is_empty() {
            return removal;
        }

        let counters: BTreeSet<usize> =
            self.rules.iter().flat_map(|rule| &rule.counted).map(|(_, number)| *number).collect();
        let mut parts: Vec<String> =
            counters.iter().map(|number| format!("counter c{number} {{\n}}")).collect();
        let mut hooks = Hooks::default();
        hooks.prerouting.push("iif \"lo\" accept".to_owned());
        for (index, rule) in self.rules.iter().enumerate() {
            rule.add_jumps(index, &mut hooks);
            parts.push(chain(&format!("programs_{index}"), &rule.for_programs()));
            let others = match rule.destination {
                Destination::BehindProxy => continue,
                Destination::Member(_) => rule.for_guests(),
                Destination::AllAddresses | Destination::Address(_) => rule.for_others(&self.announced),
            };
            parts.push(chain(&format!("others_{index}"), &others));
        }
        for (index, address) in self.confined.iter().enumerate() {
            hooks.input.push(format!("tcp dport {} jump confined_{index}", address.port()));
            parts.push(chain(&format!("confined_{index}"), &self.confinement(address.port())));
        }
        parts.push(hook_chain("prerouting", BEFORE_NAT, hooks.prerouting));
        parts.push(hook_chain("input", BEFORE_NAT, hooks.input));
        parts.push(hook_chain("output", BEFORE_NAT, hooks.output));
        if !hooks.postrouting.is_empty() {
            hooks.postrouting.insert(0, PASS_ALL_BUT_GUESTS.to_owned());
            parts.push(hook_chain("postrouting", AFTER_NAT, hooks.postrouting));
        }
        let digest = blake3::hash(parts.concat().as_bytes());
        parts.push(chain("stamp", &[format!("return comment \"{STAMP}{:.16}\"", digest.to_hex().as_str())]));
        format!("{removal}table inet {table} {{\n{}\n}}\n", parts.join("\n"))
    }

    /// Another program may have the same number on an address of its own, so the listening socket decides.
    fn confinement(&self, port: u16) -> Vec<String> {
        let meant = self.confined.iter().filter(|address| address.port() == port).map(SocketAddr::ip);
        let mut lines = with_addresses("daddr", &meant.collect(), "return");
        lines.push(format!("socket wildcard 1 {REFUSE}"));
        lines
    }
}

impl Rule {
    pub fn new(destination: Destination, port: u16) -> Self {
        Self { destination, port, admitted: Admitted::default(), counted: Vec::new() }
    }

    fn add_jumps(&self, index: usize, hooks: &mut Hooks) {
        let port = format!("tcp dport {}", self.port);
        let targets = match &self.destination {
            Destination::AllAddresses | Destination::BehindProxy => {
                vec![format!("{port} fib daddr type local")]
            }
            Destination::Address(address) => with_addresses("daddr", &[*address].into(), &port),
            Destination::Member(addresses) => with_addresses("daddr", addresses, &port),
        };
        for target in targets {
            hooks.output.push(format!("{target} jump programs_{index}"));
            let jump = format!("{target} jump others_{index}");
            match self.destination {
                Destination::AllAddresses | Destination::Address(_) => hooks.prerouting.push(jump),
                Destination::BehindProxy => {
                    hooks.input.extend(NOT_LOCALHOST.map(|address| format!("{port} {address} {REFUSE}")));
                }
                Destination::Member(_) => hooks.postrouting.push(jump),
            }
        }
    }

    fn for_programs(&self) -> Vec<String> {
        if self.admitted.all_users {
            return vec!["return".to_owned()];
        }
        let users = [&0].into_iter().chain(&self.admitted.users);
        let mut lines: Vec<String> = users.map(|user| format!("meta skuid {user} return")).collect();
        lines.extend(self.admitted.networks.iter().map(admit_network));
        for (source, number) in &self.counted {
            let verdict = format!("counter name c{number} {REFUSE}");
            match source {
                Source::User(user) => lines.push(format!("meta skuid {user} {verdict}")),
                Source::AnyUser => lines.push(verdict),
                Source::Addresses(_) | Source::AnyGuest => {}
            }
        }
        lines.push(REFUSE.to_owned());
        lines
    }

    fn for_others(&self, announced: &BTreeSet<IpAddr>) -> Vec<String> {
        let Admitted { containers, bridges, members, networks, .. } = &self.admitted;
        let mut lines = with_addresses("saddr", containers, "return");
        lines.extend(bridges.iter().chain(networks).map(admit_network));
        for is_ipv4 in [true, false] {
            if let Some(from) = address_match("saddr", members, is_ipv4)
                && let Some(to) = address_match("daddr", announced, is_ipv4)
            {
                lines.push(format!("{from} {to} return"));
            }
        }
        for (source, number) in &self.counted {
            if let Source::Addresses(addresses) = source {
                lines.extend(with_addresses("saddr", addresses, &format!("counter name c{number} drop")));
            }
        }
        lines.push("drop".to_owned());
        lines
    }

    /// The containers of releases go by their names alone, although an engine's addresses may lie in an admitted range.
    fn for_guests(&self) -> Vec<String> {
        let mut by_address = with_addresses("saddr", &self.admitted.containers, "return");
        let mut rest = "drop".to_owned();
        for (source, number) in &self.counted {
            let verdict = format!("counter name c{number} drop");
            match source {
                Source::Addresses(addresses) => {
                    by_address.extend(with_addresses("saddr", addresses, &verdict));
                }
                Source::AnyGuest => rest = verdict,
                Source::User(_) | Source::AnyUser => {}
            }
        }
        by_address.extend(self.admitted.guests.iter().map(admit_network));
        by_address.iter().map(|line| format!("ct original {line}")).chain([rest]).collect()
    }
}

fn hook_chain(hook: &str, priority: i32, mut lines: Vec<String>) -> String {
    lines.insert(0, format!("type filter hook {hook} priority {priority};\n{PASS_ALL_BUT_SYN}"));
    chain(hook, &lines)
}

fn chain(name: &str, lines: &[String]) -> String {
    format!("chain {name} {{\n{}\n}}", lines.join("\n"))
}

fn family(is_ipv4: bool) -> &'static str {
    if is_ipv4 { "ip" } else { "ip6" }
}

/// Each range gets a line, since those of a set must not overlap.
fn admit_network(network: &Network) -> String {
    format!("{} saddr {network} return", family(network.is_ipv4()))
}

fn address_match(field: &str, addresses: &BTreeSet<IpAddr>, is_ipv4: bool) -> Option<String> {
    let of_family = addresses.iter().filter(|address| address.is_ipv4() == is_ipv4);
    let words: Vec<String> = of_family.map(ToString::to_string).collect();
    if words.is_empty() {
        return None;
    }
    Some(format!("{} {field} {{ {} }}", family(is_ipv4), words.join(", ")))
}

/// Returns a line for each family that has one of the addresses.
fn with_addresses(field: &str, addresses: &BTreeSet<IpAddr>, rest: &str) -> Vec<String> {
    let matches = [true, false].into_iter().filter_map(|is_ipv4| address_match(field, addresses, is_ipv4));
    matches.map(|found| format!("{found} {rest}")).collect()
}

pub(super) fn stamps(text: &str) -> Vec<&str> {
    text.split('"').filter(|part| part.starts_with(STAMP)).collect()
}

/// Reads entries such as `counter c3 { packets 2 bytes 120 }`.
pub(super) fn read_counts(listing: &str) -> Vec<(usize, u64)> {
    let words: Vec<&str> = listing.split_whitespace().collect();
    let read = |entry: &[&str]| {
        let ["counter", name, "{", "packets", packets] = entry else { return None };
        Some((name.strip_prefix('c')?.parse().ok()?, packets.parse().ok()?))
    };
    words.windows(5).filter_map(read).collect()
}
