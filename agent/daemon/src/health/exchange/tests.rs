//! Fleets of exchanges that call each other in memory.

use std::collections::BTreeMap;
use std::io;

use groundswell_api::calls::memory::Incoming;
use groundswell_api::calls::{Call, message};
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::committee::Committee;
use serde_json::json;

use super::*;
use crate::datagrams::memory::MemoryChannel;
use crate::health::Watcher;
use crate::testing::TestMembers;

const LATENCY: Duration = Duration::from_millis(10);

/// The machines 0 to 4 are the collectors.
struct Fleet {
    members: TestMembers,
    pings: MemoryChannel,
    running: BTreeMap<u8, (Exchange, AbortOnDropHandle<()>)>,
}

async fn serve(exchange: Exchange, incoming: Incoming) -> io::Result<Vec<u8>> {
    sleep(LATENCY).await;
    let answer = match incoming.call {
        Call::Troubled { troubles } => {
            exchange.take_troubles(incoming.caller, troubles);
            json!(null)
        }
        Call::Found { findings } => {
            exchange.take_findings(incoming.caller, findings);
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
        let mut fleet = Self {
            members: TestMembers::new(machines),
            pings: MemoryChannel::default(),
            running: BTreeMap::new(),
        };
        (0..machines).for_each(|number| fleet.restart(number));
        fleet
    }

    fn at(&self, number: u8) -> &Exchange {
        &self.running[&number].0
    }

    fn restart(&mut self, number: u8) {
        let exchange = Exchange::new(self.members.peers(number));
        let (pings, inbox) = self.pings.open(self.members.node(number));
        let watcher = Watcher::new(self.members.peers(number), exchange.clone(), pings, inbox);
        let telling = exchange.clone().run();
        let task = tokio::spawn(async move {
            tokio::join!(telling, watcher.run());
        });
        self.running.insert(number, (exchange.clone(), AbortOnDropHandle::new(task)));
        self.members
            .network
            .serve(self.members.node(number), move |incoming| serve(exchange.clone(), incoming));
    }

    fn kill(&mut self, number: u8) {
        self.running.remove(&number);
        self.members.network.disconnect(self.members.node(number));
    }

    /// What a reader learns from the collectors alone, after so many seconds.
    async fn found_after(&self, seconds: u64) -> Findings {
        sleep(Duration::from_secs(seconds)).await;
        self.at(30).ask_collectors().await;
        self.at(30).findings().unwrap()
    }

    #[track_caller]
    fn assert_silent(&self, findings: &Findings, numbers: &[u8]) {
        let expected = Vec::from_iter(numbers.iter().map(|number| self.members.node(*number)));
        assert_eq!(Vec::from_iter(findings.silent.keys().copied()), expected);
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
            obstacle: None,
            uses: Vec::new(),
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
        fleet.kill(collector);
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

#[tokio::test(start_paused = true)]
async fn dead_members_show_within_30_seconds_also_after_a_restart_of_all_and_until_they_are_back() {
    let mut fleet = Fleet::of(80);
    assert!(!fleet.found_after(5).await.is_complete, "the collectors have only begun to listen");
    assert!(fleet.found_after(46).await.is_complete);
    let dead = [0, 1, 40, 41, 42, 43, 44, 45, 79];
    for number in dead {
        fleet.kill(number);
    }
    fleet.assert_silent(&fleet.found_after(25).await, &dead);
    let health = fleet.read_at(31).await;
    assert_eq!((health.reports.len(), health.unanswered.len(), health.unreported), (71, 9, 0));

    for number in (0..80).filter(|number| !dead.contains(number)) {
        fleet.restart(number);
    }
    fleet.assert_silent(&fleet.found_after(25).await, &dead);
    for number in dead {
        fleet.restart(number);
    }
    fleet.assert_silent(&fleet.found_after(15).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn a_fleet_at_rest_sends_a_ping_and_an_answer_for_each_member_in_ten_seconds() {
    let fleet = Fleet::of(80);
    sleep(Duration::from_secs(55)).await;
    assert_eq!(fleet.pings.wires().sent, 6 * 2 * 80);
}

#[tokio::test(start_paused = true)]
async fn a_watcher_that_is_cut_off_blames_nobody_and_a_slow_member_is_not_lost() {
    let fleet = Fleet::of(80);
    fleet.pings.wires().cut_off.insert(fleet.members.node(50));
    fleet.pings.wires().delays.insert(fleet.members.node(60), Duration::from_secs(5));
    fleet.assert_silent(&fleet.found_after(60).await, &[50]);
    fleet.read_at(31).await;
    sleep(2 * LATENCY).await;
    assert_eq!(fleet.read_at(31).await.reports.len(), 80, "its own answer counts for more");

    fleet.pings.wires().cut_off.clear();
    let findings = fleet.found_after(15).await;
    fleet.assert_silent(&findings, &[]);
    assert!(findings.is_complete);
}

#[tokio::test(start_paused = true)]
async fn the_findings_of_a_watcher_that_has_restarted_run_out() {
    let mut fleet = Fleet::of(80);
    fleet.kill(51);
    fleet.assert_silent(&fleet.found_after(120).await, &[51]);
    fleet.restart(50);
    fleet.restart(51);
    fleet.assert_silent(&fleet.found_after(90).await, &[]);
}

#[tokio::test(start_paused = true)]
async fn without_collectors_a_reader_says_that_it_does_not_know() {
    let mut fleet = Fleet::of(80);
    for collector in 0..5 {
        fleet.kill(collector);
    }
    fleet.members.network.serve(fleet.members.node(60), |_| std::future::pending());
    let findings = fleet.found_after(60).await;
    fleet.assert_silent(&findings, &[0, 1, 2, 3, 4]);
    assert!(!findings.is_complete);
    let health = fleet.read_at(30).await;
    assert!(health.is_uncertain && health.unreported == 1);
}

#[tokio::test(start_paused = true)]
async fn a_reader_who_stays_reuses_reports_until_a_rollout_ends() {
    let mut fleet = Fleet::of(200);
    assert_eq!(fleet.read_at(30).await.reports.len(), 200);
    fleet.kill(60);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(fleet.read_at(30).await.reports.len(), 200);
    fleet.at(30).expect_changes();
    assert_eq!(fleet.read_at(30).await.reports.len(), 199);
}

#[tokio::test(start_paused = true)]
async fn a_device_asks_no_member_although_its_census_does_not_call_it_a_device() {
    let mut fleet = Fleet::of(3);
    fleet.kill(1);
    let mut peers = fleet.members.peers(2);
    peers.is_device = true;
    let health = Exchange::new(peers).ask_all().await;
    assert_eq!(health.reports.len(), 1);
    assert!(health.unanswered.is_empty());
}
