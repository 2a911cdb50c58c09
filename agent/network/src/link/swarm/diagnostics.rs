//! Diagnoses connection problems and raises notices for the operator.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use groundswell_api::network::{Notice, NoticeKind};
use groundswell_config::addresses::{Transport, node_of, transport_of};
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::identity::NodeId;
use libp2p::core::transport::TransportError;
use libp2p::swarm::{ConnectionDenied, DialError, ListenError};
use libp2p::{Multiaddr, PeerId};

use super::super::connections::Connection;
use super::super::gate::NotAdmitted;
use super::super::listeners::clock_is_plausible;
use super::super::securing::root_cause;
use super::super::settings::ip_of;
use super::{STABLE_AFTER, SwarmTask};

/// A bootstrap peer is reported after this long without an answer. A fleet that starts together needs a few seconds.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive immediate closes that mean a peer is rejecting this node.
const REJECTIONS_MIN: u32 = 2;
/// The same in a large fleet, whose machines may all be waiting for room at one bootstrap peer.
const REJECTIONS_MIN_IN_CROWD: u32 = 8;
/// Refused machines spread their next dials over this time for each member, so that a full peer gets a steady rate.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(15);
const SPREAD_FIRST: Duration = Duration::from_secs(4);
const SPREAD_MAX: Duration = Duration::from_secs(60);
const CENSUS_SPREADS_WITHIN: Duration = Duration::from_secs(15);

impl SwarmTask {
    /// Updates the notices and retries postponed listeners.
    pub(super) fn run_diagnostics(&mut self, now: Instant) {
        if now < self.diagnostics_due {
            return;
        }
        self.diagnostics_due = now + CHECK_INTERVAL;
        self.check_clock(now);
        self.open_postponed(now);
        self.clear_resolved_notices(now);
        self.check_bootstrap_peers(now);
        self.check_overload(now);
        self.notices.expire(now);
    }

    /// Raises a notice and falls back to TCP if the clock is too wrong for QUIC.
    fn check_clock(&mut self, now: Instant) {
        if clock_is_plausible() {
            self.notices.clear(NoticeKind::Clock, None);
        } else {
            let date = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
            let what = format!("this machine's clock says {date}, so QUIC refuses every peer");
            let todo = "set the clock, or give the machine a time server; until then links go over TCP alone";
            self.raise(NoticeKind::Clock, None, what, todo.to_owned(), now);
            self.listeners.enable_tcp_fallback(&mut self.swarm);
        }
    }

    /// Raises notices while links keep being refused, or queues keep overflowing.
    fn check_overload(&mut self, now: Instant) {
        if self.refusals.keeps_rising(self.counters.links_beyond_max.get(), now) {
            let what = format!("this machine keeps refusing links, since all {} are taken", self.links_max);
            let todo = "raise `links_max` in its agent.toml, and start the agent again";
            self.raise(NoticeKind::LinksRefused, None, what, todo.to_owned(), now);
        } else {
            self.notices.clear(NoticeKind::LinksRefused, None);
        }
        if self.overflows.keeps_rising(self.counters.frames_overflowed.get(), now) {
            let what =
                "this machine keeps dropping messages, since they come faster than it can pass them on";
            let todo =
                "find what uses up the processor, disk or network here or on a linked machine, and limit it";
            self.raise(NoticeKind::FramesDropped, None, what.to_owned(), todo.to_owned(), now);
        } else {
            self.notices.clear(NoticeKind::FramesDropped, None);
        }
    }

    /// Raises a notice for each bootstrap peer that does not answer.
    fn check_bootstrap_peers(&mut self, now: Instant) {
        for peer in self.book.unreachable_bootstrap_peers(now, UNREACHABLE_AFTER) {
            if self.connections.is_linked(&peer.node) {
                continue;
            }
            // A node that is in a large fleet does not dial it again, and so cannot know whether it is back.
            if self.is_sparse() && self.direct_links() > 0 {
                self.book.forget_unreachable(&peer.node);
                self.notices.clear(NoticeKind::Silent, Some(peer.node));
                continue;
            }
            let addresses: Vec<String> = peer.addresses.iter().map(ToString::to_string).collect();
            let what = format!("nobody answers at {} ({})", addresses.join(" or "), peer.last_error);
            let todo = "check that the agent there runs, that its address in `bootstrap` is right, and that firewalls let \
                        its port through, UDP or TCP";
            self.raise(NoticeKind::Silent, Some(peer.node), what, todo.to_owned(), now);
        }
    }

    /// Retries the listeners that could not be opened, and raises a notice for those that still cannot.
    fn open_postponed(&mut self, now: Instant) {
        if self.listeners.postponed().is_empty() {
            return;
        }
        self.listeners.retry(&mut self.swarm);
        let waiting: Vec<String> = self.listeners.postponed().iter().map(ToString::to_string).collect();
        if waiting.is_empty() || !clock_is_plausible() {
            self.notices.clear(NoticeKind::Listen, None);
            return;
        }
        let what = format!(
            "peers cannot reach this node at {}: the machine has no such address",
            waiting.join(", ")
        );
        let todo = "correct `listen`, or wait: it is tried again every few seconds".to_owned();
        self.raise(NoticeKind::Listen, None, what, todo, now);
    }

    fn raise(&mut self, kind: NoticeKind, node: Option<NodeId>, what: String, todo: String, now: Instant) {
        self.notices.raise(Notice { kind, node, what, todo }, now);
    }

    /// Clears rejection notices for peers that now have a stable link.
    fn clear_resolved_notices(&mut self, now: Instant) {
        let lasts = |connections: &[Connection]| {
            connections.iter().any(|connection| now.duration_since(connection.since) >= STABLE_AFTER)
        };
        for (node, _) in self.connections.iter().filter(|(_, connections)| lasts(connections)) {
            self.rejections.remove(node);
            for kind in [NoticeKind::TurnedAway, NoticeKind::Stranger] {
                self.notices.clear(kind, Some(*node));
            }
        }
    }

    /// Counts that a dialled peer closed the link immediately, and raises a notice if it keeps doing so.
    pub(super) fn on_rejected_by(&mut self, node: NodeId) {
        let times = self.rejections.entry(node).or_default();
        *times = times.saturating_add(1);
        let times = *times;
        if self.is_sparse() {
            self.spread_next_dial(node, times);
            if times < REJECTIONS_MIN_IN_CROWD || self.connections.count() > 0 {
                return;
            }
        }
        let is_member = self.swarm.behaviour().gate.is_member(&self.own);
        // Machines that were admitted together learn of it one after the other.
        let is_new_census = self.census_changed_at.is_some_and(|at| at.elapsed() < CENSUS_SPREADS_WITHIN);
        // A peer at its connection limit does this too; a member then finds other peers.
        if times < REJECTIONS_MIN || (is_member && (self.connections.count() > 0 || is_new_census)) {
            return;
        }
        let own = self.own;
        let fleet = &self.fleet;
        let what = format!("node {} ends every link with this one at once", node.short());
        let mut todo = if is_member {
            format!(
                "compare `swell status` on both machines: the fleet (here {fleet}) and the member list must be the \
                 same; if that one has an older member list, it will have this one soon"
            )
        } else {
            format!(
                "this node is not in the member list of fleet {fleet}: if that is the right fleet, enrol it where \
                 the fleet's keys are, with `swell fleet enrol {own}` and a member's agent; if not, give it the \
                 bundle of the right one"
            )
        };
        if self.is_sparse() {
            todo += "; if many machines are starting, it may only be full, and will have room soon";
        }
        self.raise(NoticeKind::TurnedAway, Some(node), what, todo, Instant::now());
    }

    fn spread_next_dial(&mut self, node: NodeId, rejections: u32) {
        let members = u32::try_from(self.overlaid.members.len()).unwrap_or(u32::MAX);
        let spread =
            Backoff::new(SPREAD_FIRST, SPREAD_MAX.min(SPREAD_PER_MEMBER * members)).after(rejections);
        let thousandths = u32::try_from(self.random.below(1_000)).unwrap_or(0);
        self.book.postpone(&node, Instant::now() + spread * thousandths / 1_000);
    }

    /// Raises a notice if the peer reports a different fleet.
    pub(super) fn check_peer_fleet(&mut self, node: NodeId, fleet: Option<&str>) {
        match fleet {
            Some(theirs) if theirs != self.fleet => {
                let what =
                    format!("node {} belongs to fleet {theirs}, this one to {}", node.short(), self.fleet);
                let todo = "one of the two has the bundle of another fleet: give it the right one and a data directory \
                            of its own";
                self.raise(NoticeKind::OtherFleet, Some(node), what, todo.to_owned(), Instant::now());
            }
            _ => self.notices.clear(NoticeKind::OtherFleet, Some(node)),
        }
    }

    /// Records a failed direct dial in the address book, and reports a wrong or refused key.
    pub(super) fn on_dial_failed(&mut self, peer: Option<PeerId>, error: &DialError) {
        let Some(node) = peer.as_ref().and_then(node_of) else { return };
        if matches!(error, DialError::DialPeerConditionFalse(_)) {
            return;
        }
        self.dialling.remove(&node);
        if !self.connections.is_linked(&node) {
            self.on_demand.remove(&node);
        }
        self.overlay.tell(|overlay, now| overlay.dial_failed(now, node));
        tracing::debug!(node = %node.short(), %error, "dial failed");
        let now = Instant::now();
        self.book.record_failure(&node, describe_dial_error(error), now);
        match error {
            DialError::WrongPeerId { obtained, address } => {
                self.counters.peers_refused.add_one();
                self.book.record_wrong_peer(&node, address, now);
                let why = format!("another key than that of node {} answered at {address}", node.short());
                self.report_refused(node_of(obtained), why);
            }
            DialError::LocalPeerId { address } => self.book.record_wrong_peer(&node, address, now),
            DialError::Denied { cause } => self.on_denied(cause, None),
            _ => {}
        }
        self.upkeep_soon();
    }

    /// Logs a failed inbound connection, and falls back to TCP if a wrong clock was the cause.
    pub(super) fn on_inbound_failed(&mut self, error: &ListenError, from: &Multiaddr) {
        match error {
            ListenError::Denied { cause } => self.on_denied(cause, Some(from)),
            ListenError::Transport(TransportError::Other(error)) => {
                let why = root_cause(error);
                tracing::debug!(%from, why, "an inbound connection failed");
                if transport_of(from) == Some(Transport::Quic) && is_certificate_error(&why) {
                    self.listeners.enable_tcp_fallback(&mut self.swarm);
                }
            }
            _ => tracing::debug!(%from, %error, "an inbound connection failed"),
        }
    }

    /// Reports a connection that a behaviour denied. `from` is the remote address of an inbound one.
    pub(super) fn on_denied(&mut self, cause: &ConnectionDenied, from: Option<&Multiaddr>) {
        let Some(refusal) = cause.downcast_ref::<NotAdmitted>() else {
            self.counters.links_refused.add_one();
            tracing::debug!(%cause, "a connection was denied");
            return;
        };
        self.counters.peers_refused.add_one();
        self.report_refused(refusal.node, refusal.to_string());
        // Before a census is known, every non-bootstrap peer is refused, so raise no notice.
        if self.swarm.behaviour().gate.has_census()
            && let Some(node) = refusal.node
            && let Some(from) = from
        {
            let host = ip_of(from).map_or_else(|| from.to_string(), |ip: IpAddr| ip.to_string());
            let what =
                format!("node {} at {host} was turned away: it is no member of this fleet", node.short());
            let todo = self.advice_for_stranger(&node);
            self.raise(NoticeKind::Stranger, Some(node), what, todo, Instant::now());
        }
    }

    fn advice_for_stranger(&self, node: &NodeId) -> String {
        if self.swarm.behaviour().gate.was_retired(node) {
            return "it was retired, so run `swell leave` on it, or stop its agent".to_owned();
        }
        format!(
            "if it is yours, enrol it where the fleet's keys are, with `swell fleet enrol {node}`; if it is of \
             another fleet, correct its `bootstrap`"
        )
    }
}

/// Whether QUIC rejected a certificate, which means that one of the two clocks is wrong.
fn is_certificate_error(why: &str) -> bool {
    why.contains("certificate") || why.contains("cryptographic handshake failed")
}

/// Says why a dial failed, with each distinct reason once.
fn describe_dial_error(error: &DialError) -> String {
    let DialError::Transport(errors) = error else {
        return match error {
            DialError::WrongPeerId { .. } => "another node answers there".to_owned(),
            DialError::LocalPeerId { .. } => "that is this node itself".to_owned(),
            _ => error.to_string(),
        };
    };
    let mut reasons: Vec<String> = Vec::new();
    for (_, error) in errors {
        let reason = match error {
            TransportError::MultiaddrNotSupported(address) => format!("{address} cannot be dialled"),
            TransportError::Other(error) => root_cause(error),
        };
        let reason = reason.trim_end_matches('.').to_owned();
        if !reasons.contains(&reason) {
            reasons.push(reason);
        }
    }
    reasons.join("; ")
}
