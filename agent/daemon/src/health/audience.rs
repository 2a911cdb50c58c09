//! Whom this machine tells what is wrong: all members of a small fleet, or the collectors of a large one.

use std::time::Duration;

use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;

use crate::peers::{Peers, SMALL_FLEET_MAX};

/// Spreads the calls of a large fleet whose machines all fail at once, over so many turns.
const DELAY_PER_TURN: Duration = Duration::from_millis(2);
const TURNS: u32 = 4_000;

pub(super) enum Audience {
    /// The fleet is small, and these are all its other members. A device or a guest has none.
    Everybody(Vec<NodeId>),
    /// The fleet is large, and this machine tells the other collectors after a delay of its own.
    Collectors { collectors: Vec<NodeId>, delay: Duration, is_collector: bool },
}

impl Audience {
    pub(super) fn of(peers: &Peers) -> Self {
        let own = peers.own_node();
        let Some(census) = peers.census() else { return Self::Everybody(Vec::new()) };
        if peers.is_device || census.member(&own).is_none_or(|member| census.is_device(member)) {
            return Self::Everybody(Vec::new());
        }
        let always_on = census.always_on().map(|member| member.node);
        let is_small = always_on.clone().nth(SMALL_FLEET_MAX).is_none();
        if is_small {
            return Self::Everybody(always_on.filter(|node| *node != own).collect());
        }

        let place: u32 = census.index_of(&own).and_then(|place| place.try_into().ok()).unwrap_or(0);
        let mut collectors = Committee::TroubleCollectors.members(&census);
        let is_collector = collectors.contains(&own);
        collectors.retain(|node| *node != own);
        Self::Collectors { collectors, delay: DELAY_PER_TURN * (place % TURNS), is_collector }
    }
}
