//! Fleets of exchanges that call each other in memory.

use std::collections::BTreeMap;
use std::sync::Mutex;

use groundswell_api::calls::Answers;
use groundswell_api::reports::TroubleKind;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::sample::{self, node};
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use super::*;

const LATENCY: Duration = Duration::from_millis(10);

type Running = BTreeMap<NodeId, (Exchange, AbortOnDropHandle<()>)>;

/// As one machine sees it. The machines 0 to 4 are the collectors.
#[derive(Clone)]
struct Fleet {
    own: NodeId,
    census: Arc<Census>,
    running: Arc<Mutex<Running>>,
    /// The machine that answers too late.
    hanging: Option<usize>,
}

impl Caller for Fleet {
    async fn send(&self, node: NodeId, call: Vec<u8>) -> io::Result<Answers> {
        sleep(if self.census.index_of(&node) == self.hanging { CALL_TIMEOUT } else { LATENCY }).await;
        let exchange = self.exchange(node).ok_or(io::ErrorKind::NotConnected)?;
        let answer = match serde_json::from_slice(&call[4..call.len() - 4])? {
            Call::Troubled { troubles } => {
                exchange.take_troubles(self.own, troubles);
                json!(null)
            }
            Call::Troubles => json!(exchange.collected(node)),
            _ => json!([
                { "node": node, "agent": "", "started_unix_ms": 0, "components": [], "resources": {}, "routes": [],
                  "warnings": [], "receivers": [] },
                Troubles { unix_ms: unix_ms(), all: exchange.own.borrow().clone() },
            ]),
        };
        Ok(Box::new(io::Cursor::new(message::answer(answer, &[])?)))
    }
}

impl Members for Fleet {
    fn own_node(&self) -> NodeId {
        self.own
    }

    fn census(&self) -> Option<Arc<Census>> {
        Some(self.census.clone())
    }

    fn linked(&self) -> Vec<NodeId> {
        Vec::new()
    }
}

impl Fleet {
    fn of(machines: u8) -> Self {
        let first = sample::status(Vec::new()).members.remove(0).enrolment;
        let all =
            Vec::from_iter((0..machines).map(|number| Enrolment { node: node(number), ..first.clone() }));
        let census = Arc::new(Census::new(1, 1, Digest([0; 32]), &all));
        let fleet = Self { own: node(0), census, running: Arc::default(), hanging: None };
        (0..machines).for_each(|number| fleet.restart(number));
        fleet
    }

    fn exchange(&self, node: NodeId) -> Option<Exchange> {
        self.running.lock().unwrap().get(&node).map(|(exchange, _)| exchange.clone())
    }

    fn at(&self, number: u8) -> (Exchange, Self) {
        (self.exchange(node(number)).unwrap(), Self { own: node(number), ..self.clone() })
    }

    fn restart(&self, number: u8) {
        let exchange = Exchange::default();
        let task = tokio::spawn(exchange.clone().run(Self { own: node(number), ..self.clone() }));
        self.running.lock().unwrap().insert(node(number), (exchange, AbortOnDropHandle::new(task)));
    }

    async fn set_ill(&self, number: u8, is_ill: bool) {
        let trouble = Trouble {
            node: node(number),
            kind: TroubleKind::Disk,
            component: None,
            since_unix_ms: 0,
            why: String::new(),
            change: None,
            later_change: None,
        };
        self.at(number).0.set_own(Vec::from_iter(is_ill.then_some(trouble)));
        sleep(Duration::from_secs(2)).await;
    }

    async fn read_at(&self, number: u8) -> FleetHealth {
        let (exchange, members) = self.at(number);
        exchange.ask_all(&members).await
    }

    /// What notifications would be made from.
    async fn known_at(&self, number: u8) -> Vec<NodeId> {
        let (exchange, members) = self.at(number);
        exchange.ask_collectors(&members).await;
        sleep(Duration::from_secs(1)).await;
        ill(&exchange.troubles(node(number)))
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
            let expected = Vec::from_iter(is_ill.then_some(node(60)));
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
    let fleet = Fleet::of(70);
    fleet.set_ill(60, true).await;
    fleet.restart(0);
    for reader in [30, 0] {
        assert_eq!(ill(&fleet.read_at(reader).await.troubles), [node(60)], "at {reader}");
    }
    fleet.running.lock().unwrap().retain(|one, _| *one > node(4));
    assert_eq!(fleet.read_at(31).await.unanswered.len(), Committee::TroubleCollectors.size_max());
}

#[tokio::test(start_paused = true)]
async fn a_reader_who_waits_for_one_machine_keeps_the_answers_of_the_others() {
    let fleet = Fleet { hanging: Some(4), ..Fleet::of(5) };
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
    let mut fleet = Fleet::of(65);
    fleet.set_ill(64, true).await;
    assert_eq!(fleet.known_at(30).await, [node(64)]);
    fleet.census = Fleet::of(64).census;
    assert_eq!(fleet.known_at(30).await, []);
}
