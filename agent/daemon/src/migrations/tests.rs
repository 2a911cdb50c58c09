//! Machines that compete for a lease, against real books, in virtual time.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use groundswell_api::calls::migration::{Migration, Outcome, Standing, Step};
use groundswell_components::jobs::OneOffError;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::names::ComponentName;
use tempfile::TempDir;
use tokio::time::sleep;

use super::book::LEASE_TIME;
use super::{Attempt, Book, Grantors};

fn migration(ring: &str) -> Migration {
    Migration {
        component: ComponentName::new("web").unwrap(),
        rollout: RolloutId(Digest([1; 32])),
        ring: ring.to_owned(),
    }
}

struct Fleet {
    books: Vec<(Mutex<Book>, TempDir)>,
    draws: AtomicU32,
    running: AtomicU32,
    runs: AtomicU32,
}

struct Machine<'a> {
    fleet: &'a Fleet,
    token: u64,
    ring: &'a str,
}

impl Grantors for Machine<'_> {
    fn count(&self) -> usize {
        self.fleet.books.len()
    }

    /// The last is off, and the others answer at different times.
    async fn ask(&self, index: usize, step: Step) -> Option<Standing> {
        sleep(Duration::from_millis((self.fleet.draw() % 50).into())).await;
        let holder = (KeyPair::from_seed(&[1; 32]).public(), self.token);
        let book = &self.fleet.books[..self.count() - 1].get(index)?.0;
        book.lock().unwrap().answer(holder, migration(self.ring), step).ok()
    }
}

impl Fleet {
    fn new(seed: u32) -> Self {
        let folders = (0..5).map(|_| TempDir::new().unwrap());
        let books = folders.map(|folder| (Mutex::new(Book::open(folder.path())), folder)).collect();
        Self { books, draws: (seed << 20).into(), running: 0.into(), runs: 0.into() }
    }

    fn draw(&self) -> u32 {
        let digest = Digest::of(&self.draws.fetch_add(1, Ordering::Relaxed).to_le_bytes());
        u32::from_le_bytes(*digest.0.first_chunk().unwrap())
    }

    /// The migration lasts longer than a lease.
    async fn outcome(&self, token: u64, ring: &str) -> Outcome {
        let migrate = async |_| {
            assert_eq!(self.running.fetch_add(1, Ordering::Relaxed), 0, "two run together");
            self.runs.fetch_add(1, Ordering::Relaxed);
            sleep(LEASE_TIME * 2).await;
            self.running.fetch_sub(1, Ordering::Relaxed);
            Some(if ring == "bad" { Err(OneOffError::Failed("no".to_owned())) } else { Ok(()) })
        };
        loop {
            if let Some(outcome) =
                Attempt(Machine { fleet: self, token, ring }).run(|| self.draw(), migrate).await
            {
                return outcome;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn of_many_machines_one_migrates_for_each_ring_and_all_learn_the_outcome() {
    for seed in 0..5 {
        let fleet = Fleet::new(seed);
        let ring = |token| if token % 2 == 0 { "good" } else { "bad" };
        let outcomes = futures::future::join_all((0..8).map(|token| fleet.outcome(token, ring(token)))).await;
        assert!(outcomes.chunks(2).all(|pair| pair == [Ok(()), Err("no".to_owned())]), "{outcomes:?}");
        assert_eq!(fleet.runs.into_inner(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_and_an_outcome_outlast_a_restart_and_a_damaged_book_waits() {
    let folder = TempDir::new().unwrap();
    let node = KeyPair::from_seed(&[1; 32]).public();
    let ask = |book: &mut Book, token, step| book.answer((node, token), migration("a"), step).unwrap();
    assert_eq!(ask(&mut Book::open(folder.path()), 1, Step::Acquire), Standing::Granted);
    let book = &mut Book::open(folder.path());
    sleep(LEASE_TIME / 2).await;
    assert_eq!(ask(book, 2, Step::Acquire), Standing::Taken);
    sleep(LEASE_TIME / 2).await;
    assert_eq!(ask(book, 2, Step::Acquire), Standing::Granted);
    assert_eq!(ask(book, 1, Step::End(Ok(()))), Standing::Taken);
    ask(book, 2, Step::End(Ok(())));
    assert_eq!(ask(&mut Book::open(folder.path()), 3, Step::Acquire), Standing::Ended(Ok(())));

    std::fs::write(folder.path().join("migrations.json"), "{").unwrap();
    let book = &mut Book::open(folder.path());
    assert_eq!(ask(book, 4, Step::Acquire), Standing::Taken);
    sleep(LEASE_TIME).await;
    assert_eq!(ask(book, 4, Step::Acquire), Standing::Granted);
}
