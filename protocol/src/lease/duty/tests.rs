//! Single rules of duties. The simulator plays whole fleets: `swell-sim swarm --migrations`.

use super::*;
use crate::digest::Digest;
use crate::identity::{KeyPair, NodeId};
use crate::time::Time;

const START: Time = Time(0);

fn node(number: u8) -> NodeId {
    KeyPair::from_seed(&[number; 32]).public()
}

fn migration() -> Migration {
    let component = ComponentName::new("web").unwrap();
    Migration { component, rollout: RolloutId(Digest([1; 32])), ring: "production".to_owned() }
}

struct Grantor {
    book: Book<Migration>,
    disk: Stored<Migration>,
}

impl Grantor {
    fn new() -> Self {
        Self { book: Book::restore(START, Stored::default()), disk: Stored::default() }
    }

    fn ask(&mut self, now: Time, token: u64, step: Step) -> Standing {
        let store = |stored| {
            self.disk = stored;
            Ok::<(), ()>(())
        };
        self.book.answer(now, Holder { node: node(1), token }, migration(), step, store).unwrap()
    }

    fn restart(&mut self, now: Time) {
        self.book = Book::restore(now, self.disk.clone());
    }
}

/// An attempt with three grantors, whose answers the test gives.
struct Machine {
    attempt: Attempt,
    now: Time,
    requests: Vec<Request>,
}

impl Machine {
    fn claiming() -> Self {
        let attempt = Attempt::new(START, vec![node(1), node(2), node(3)], 7);
        let mut machine = Self { attempt, now: START, requests: Vec::new() };
        machine.wake();
        machine.all_answer(&Standing::Free);
        machine
    }

    fn running() -> Self {
        let mut machine = Self::claiming();
        machine.now = START + Span::seconds(1);
        assert_eq!(machine.all_answer(&Standing::Granted), [Effect::Start { until: START + HOLD_TIME }]);
        machine
    }

    /// Keeps the requests, and returns the other effects.
    fn handle(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.attempt.handle(self.now, input, &mut effects);
        let mut others = Vec::new();
        for effect in effects {
            match effect {
                Effect::Ask(request) => self.requests.push(request),
                other => others.push(other),
            }
        }
        others
    }

    fn wake(&mut self) {
        self.now = self.now.max(self.attempt.next_deadline().unwrap());
        self.handle(Input::Wake);
    }

    fn all_answer(&mut self, standing: &Standing) -> Vec<Effect> {
        let requests = std::mem::take(&mut self.requests).into_iter();
        requests.flat_map(|request| self.handle(Input::Answered(request, Some(standing.clone())))).collect()
    }
}

#[test]
fn a_lease_and_an_outcome_outlast_a_restart() {
    let mut grantor = Grantor::new();
    assert_eq!(grantor.ask(START, 1, Step::Acquire), Standing::Granted);
    let restart = START + LEASE_TIME;
    grantor.restart(restart);
    assert_eq!(grantor.ask(restart + HOLD_TIME, 2, Step::Acquire), Standing::Taken);

    let later = restart + LEASE_TIME;
    assert_eq!(grantor.ask(later, 2, Step::Acquire), Standing::Granted);
    assert_eq!(grantor.ask(later, 1, Step::End(Ok(()))), Standing::Taken);
    grantor.ask(later, 2, Step::End(Ok(())));
    grantor.restart(later);
    assert_eq!(grantor.ask(later, 3, Step::Acquire), Standing::Ended(Ok(())));
}

#[test]
fn a_lost_book_waits_for_the_leases_that_it_may_have_given() {
    let mut grantor = Grantor { book: Book::after_loss(START), ..Grantor::new() };
    assert_eq!(grantor.ask(START + HOLD_TIME, 1, Step::Acquire), Standing::Taken);
    assert_eq!(grantor.ask(START + LEASE_TIME, 1, Step::Acquire), Standing::Granted);
}

#[test]
fn a_lease_that_cannot_be_stored_is_not_given() {
    let mut grantor = Grantor::new();
    let asker = Holder { node: node(1), token: 1 };
    assert_eq!(grantor.book.answer(START, asker, migration(), Step::Acquire, |_| Err("full")), Err("full"));
    assert_eq!(grantor.ask(START, 2, Step::Look), Standing::Free);
}

#[test]
fn a_late_release_does_not_end_the_lease_of_the_next_claim() {
    let mut machine = Machine::claiming();
    machine.all_answer(&Standing::Taken);
    let release = machine.requests[0].clone();
    assert_eq!(release.step, Step::Release);
    machine.all_answer(&Standing::Free);
    machine.wake();
    machine.all_answer(&Standing::Free);
    let claim = machine.requests[0].clone();

    let mut grantor = Grantor::new();
    assert_eq!(grantor.ask(START, claim.token, claim.step), Standing::Granted);
    grantor.ask(START, release.token, release.step);
    assert_eq!(grantor.ask(START, 1, Step::Acquire), Standing::Taken);
}

#[test]
fn repeated_and_late_grants_make_no_majority() {
    let mut machine = Machine::claiming();
    let grant = Input::Answered(machine.requests[0].clone(), Some(Standing::Granted));
    assert_eq!(machine.handle(grant.clone()), []);
    assert_eq!(machine.handle(grant), []);
    machine.now = START + ANSWER_TIMEOUT;
    assert_eq!(machine.all_answer(&Standing::Granted), []);
}

#[test]
fn a_lease_is_extended_only_before_it_lapses_and_the_kill_is_no_outcome() {
    let mut machine = Machine::running();
    machine.wake();
    let until = machine.now + HOLD_TIME;
    assert_eq!(machine.all_answer(&Standing::Granted), [Effect::Extend { until }]);

    machine.now = until;
    machine.wake();
    assert_eq!(machine.all_answer(&Standing::Granted), []);
    let killed = Input::JobEnded(JobEnd::Ran(Err("killed".to_owned())));
    assert_eq!(machine.handle(killed), [Effect::Finish(Conclusion::Open)]);
    assert_eq!(machine.requests, []);
}

#[test]
fn after_an_abort_no_job_starts_and_a_running_one_is_stopped_under_its_lease() {
    let mut machine = Machine::claiming();
    machine.handle(Input::Abort);
    assert_eq!(machine.all_answer(&Standing::Granted), [Effect::Finish(Conclusion::Open)]);

    let mut machine = Machine::running();
    assert_eq!(machine.handle(Input::Abort), [Effect::Stop]);
    assert_eq!(machine.requests, []);
}
