//! Connects the claims on notifications to the fleet: who the witnesses are, and when this machine need not claim at all.
//!
//! The rules of a claim are in `groundswell_reporting::notifications::claims`, and so is what a witness remembers, which
//! is saved in one file with the messages that wait.

use std::io;

use futures::future::BoxFuture;
use groundswell_api::calls::{Answers, Caller as _, Transport, request};
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_reporting::notifications::claims::Witnesses;

use crate::peers::{Peers, SMALL_FLEET_MAX};

/// The first members of a large fleet never stand by. They are few, since each keeps asking the collectors.
const SENDERS: usize = 16;
/// How many linked members are asked whether they have a receiver.
const PEERS_ASKED: usize = 8;
/// How many of them show that most machines have it. It must be high, since a few senders are often the bootstrap
/// peers, and linked with each other.
const PEERS_ENOUGH: usize = 6;

/// Claims messages and traces for this machine, so that only one member sends each.
#[derive(Clone)]
pub(crate) struct Claims {
    peers: Peers,
}

impl Claims {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers }
    }
}

impl Transport for Claims {
    fn deliver(&self, node: NodeId, message: Vec<u8>) -> BoxFuture<'_, io::Result<Answers>> {
        self.peers.deliver(node, message)
    }
}

impl Witnesses for Claims {
    fn witnesses(&self) -> Vec<NodeId> {
        let mut witnesses = self.peers.committee(Committee::Witnesses);
        if !witnesses.contains(&self.peers.own_node()) {
            witnesses.push(self.peers.own_node());
        }
        witnesses
    }

    async fn stands_by(&self, receiver: &str) -> bool {
        let Some(census) = self.peers.census() else { return false };
        let own = self.peers.own_node();
        let is_sender = census.always_on().take(SENDERS).any(|member| member.node == own);
        if census.members.len() <= SMALL_FLEET_MAX || census.member(&own).is_none() || is_sender {
            return false;
        }

        let mut sample = self.peers.linked_members();
        sample.truncate(PEERS_ASKED);
        let answers = self.peers.gather(&sample, &request::Receivers).await;
        let with_receiver = answers.iter().filter(|names| names.iter().any(|name| name == receiver));
        with_receiver.count() >= PEERS_ENOUGH
    }
}

#[cfg(test)]
mod tests {

    use std::future::ready;
    use std::sync::Mutex;

    use groundswell_api::calls::{Call, Request as _};
    use groundswell_api::receivers::{Item, Step};
    use groundswell_protocol::time::Time;
    use groundswell_reporting::notifications::claims::{Board, Claim};

    use super::*;
    use crate::testing::TestMembers;

    #[tokio::test]
    async fn one_machine_gets_a_message_although_the_first_witness_is_dead() {
        let members = TestMembers::new(7);
        for number in 1..7 {
            let board = Mutex::new(Board::default());
            members.network.serve(members.node(number), move |incoming| {
                let Call::Witness { step, items } = incoming.call else { panic!("another call") };
                let answers = board.lock().unwrap().answer(incoming.caller, step, &items, Time(0));
                ready(request::Witness::answer(&answers))
            });
        }
        let [first, second] = [5, 6].map(|number| Claims::new(members.peers(number)));
        assert_eq!(second.witnesses(), [0, 1, 2, 3, 4, 6].map(|number| members.node(number)));

        let item = Item::new("chat", "held", "");
        assert_eq!(first.claim(&[item]).await, [Claim::Mine(1)]);
        assert_eq!(second.claim(&[item]).await, [Claim::Taken]);
        first.tell(Step::Delivered, vec![(item, 1)]).await;
        assert_eq!(second.claim(&[item]).await, [Claim::Delivered]);
    }

    #[tokio::test]
    async fn only_a_late_member_whose_peers_have_the_receiver_stands_by() {
        let mut members = TestMembers::new(65);
        members.linked = (0..6).map(|number| members.node(number)).collect();
        for node in &members.linked {
            members.network.serve(*node, |_| ready(request::Receivers::answer(&vec!["chat".to_owned()])));
        }
        let [early, late] = [15, 16].map(|number| Claims::new(members.peers(number)));
        assert!(late.stands_by("chat").await);
        assert!(!late.stands_by("pager").await);
        assert!(!early.stands_by("chat").await);
    }
}
