//! Fleets of exchanges that call each other in memory.

use std::collections::BTreeMap;
use std::io;

use groundswell_api::calls::memory::Incoming;
use groundswell_api::calls::{Call, message};
use groundswell_api::reports::TroubleKind;
use serde_json::json;

use super::*;
use crate::testing::TestMembers;

const LATENCY: Duration = Duration::from_millis(10);

/// The machines 0 to 4 are the collectors.
struct Fleet {
    members: TestMembers,
    running: BTreeMap<u8, (Exchange, AbortOnDropHandle<()>)>,
}

async fn serve(exchange: Exchange, incoming: Incoming) -> io::Result<Vec<u8>> {
    sleep(LATENCY).await;
    let answer = match incoming.call {
        Call::Troubled { troubles } => {
            exchange.take_troubles(incoming.caller, troubles);
            json!(null)
        }
        Call::Troubles => json!(exchange.collected()),
        _ => json!([
            { "node": exchange.peers.own_node(), "agent": "", "started_unix_ms": 0, "components": [], "resources": {},
              "routes": [], "warnings": [], "receivers": [] },
            Troubles { unix_ms: unix_ms(), all: exchange.own.borrow().clone() },
        ]),
    };
    message::answer(answer, &[])
}

impl Fleet {
    fn of(machines: u8) -> Self {
        let mut fleet = Self { members: TestMembers::new(machines), running: BTreeMap::new() };
        (0..machines).for_each(|number| fleet.restart(number));
        fleet
    }

    fn at(&self, number: u8) -> &Exchange {
        &self.running[&number].0
    }

    fn restart(&mut self, number: u8) {
        let exchange = Exchange::new(self.members.peers(number));
        let task = tokio::spawn(exchange.clone().run());
        self.running.insert(number, (exchange.clone(), AbortOnDropHandle::new(task)));
        self.members
            .network
            .serve(self.members.node(number), move |incoming| serve(exchange.clone(), incoming));
    }

    async fn set_ill(&self, number: u8, is_ill: bool) {
        let trouble = Trouble {
            node: self.members.node(number),
            kind: TroubleKind::Disk,
            component: None,
            since_unix_ms: 0,
            why: String::new(),
            change: None,
            later_change: None,
        };
        self.at(number).set_own(Vec::from_iter(is_ill.then_some(trouble)));
        sleep(Duration::from_secs(2)).await;
    }

    async fn read_at(&self, number: u8) -> FleetHealth {
        self.at(number).ask_all().await
    }

    /// What notifications would be made from.
    async fn known_at(&self, number: u8) -> Vec<NodeId> {
        self.at(number).ask_collectors().await;
        sleep(Duration::from_secs(1)).await;
        ill(&self.at(number).troubles())
    }
}

fn ill(troubles: &[Trouble]) -> Vec<NodeId> {
    troubles.iter().map(|one| one.node).collect()
}

#[tokio::test(start_paused = true)]
async fn every_beginning_and_end_is_known_on_both_sides_of_64_machines() {
    for machines in [64, 65, 200] {
        let fleet = Fleet::of(machines);
        // A reader has the machine's own word from the round before, which must not hide the next change.
        for is_ill in [true, false, true, false] {
            fleet.set_ill(60, is_ill).await;
            let expected = Vec::from_iter(is_ill.then_some(fleet.members.node(60)));
            assert_eq!(ill(&fleet.read_at(30).await.troubles), expected, "of {machines}");
            for reader in [0, 30, 31] {
                assert_eq!(fleet.known_at(reader).await, expected, "at {reader} of {machines}");
            }
            fleet.read_at(31).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_collector_that_has_restarted_hides_nothing_and_those_that_are_gone_are_named() {
    let mut fleet = Fleet::of(70);
    fleet.set_ill(60, true).await;
    fleet.restart(0);
    for reader in [30, 0] {
        assert_eq!(ill(&fleet.read_at(reader).await.troubles), [fleet.members.node(60)], "at {reader}");
    }
    for collector in 0..5 {
        fleet.running.remove(&collector);
        fleet.members.network.disconnect(fleet.members.node(collector));
    }
    assert_eq!(fleet.read_at(31).await.unanswered.len(), Committee::TroubleCollectors.size_max());
}

#[tokio::test(start_paused = true)]
async fn a_reader_who_waits_for_one_machine_keeps_the_answers_of_the_others() {
    let fleet = Fleet::of(5);
    fleet.members.network.serve(fleet.members.node(4), |_| std::future::pending());
    let second_reader = async {
        sleep(PATIENCE.saturating_sub(LATENCY / 2)).await;
        fleet.read_at(0).await
    };
    let (disturbed, _) = tokio::join!(fleet.read_at(0), second_reader);
    let (told_meanwhile, ()) = tokio::join!(fleet.read_at(1), fleet.set_ill(2, true));
    for health in [disturbed, told_meanwhile] {
        assert_eq!((health.reports.len(), health.unanswered.len()), (4, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn the_collectors_word_ends_when_the_fleet_becomes_small() {
    let fleet = Fleet::of(65);
    fleet.set_ill(64, true).await;
    assert_eq!(fleet.known_at(30).await, [fleet.members.node(64)]);
    fleet.members.enrol_first(64);
    assert_eq!(fleet.known_at(30).await, []);
}
