//! Does a round's short readings one after the other, on one thread that may block.
//!
//! All components measure at the same moment, and a thread for each reading would cost more than the readings. One may
//! hang, as on a network file system that is gone. So whatever has not begun after a while gets a thread of its own.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long a batch waits for the other components' errands.
const GATHERING_TIME: Duration = Duration::from_millis(2);
/// How long an errand waits for those before it.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Errands {
    /// The batch that has not begun yet.
    gathering: Arc<Mutex<Option<Batch>>>,
}

#[derive(Default)]
struct Batch {
    errands: Vec<Arc<Errand>>,
    ended: CancellationToken,
}

type Work = Box<dyn FnOnce() + Send>;

/// Work that is done by the first thread that gets to it.
struct Errand(Mutex<Option<Work>>);

impl Errand {
    fn has_begun(&self) -> bool {
        lock(&self.0).is_none()
    }

    fn run(&self) {
        let work = lock(&self.0).take();
        if let Some(work) = work {
            work();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Errands {
    /// Returns what `work` returns, or `None` if it has panicked or the agent ends.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let work: Work = Box::new(move || drop(sender.send(work())));
        let errand = Arc::new(Errand(Mutex::new(Some(work))));

        // Waiting for the result itself would have the thread wake the runtime after each errand.
        let batch_ended = self.add(Arc::clone(&errand));
        let _ = timeout(PATIENCE, batch_ended.cancelled()).await;
        if !errand.has_begun() {
            spawn_blocking(move || errand.run());
        }
        result.await.ok()
    }

    /// Adds an errand to the next batch. Returns the token that is cancelled at that one's end.
    fn add(&self, errand: Arc<Errand>) -> CancellationToken {
        let mut gathering = lock(&self.gathering);
        if gathering.is_none() {
            tokio::spawn(run_batch(Arc::clone(&self.gathering)));
        }
        let batch = gathering.get_or_insert_default();
        batch.errands.push(errand);
        batch.ended.clone()
    }
}

async fn run_batch(gathering: Arc<Mutex<Option<Batch>>>) {
    sleep(GATHERING_TIME).await;
    let Some(Batch { errands, ended }) = lock(&gathering).take() else { return };
    // A panic has been logged, and the errands after it go on alone.
    let _ = spawn_blocking(move || errands.iter().for_each(|errand| errand.run())).await;
    ended.cancel();
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use futures::future::join_all;

    use super::*;

    /// The paused clock stands still while a thread works, so no load can exhaust the patience.
    #[tokio::test(start_paused = true)]
    async fn the_errands_of_a_round_share_one_thread() {
        let errands = Errands::default();
        let work = || {
            thread::sleep(Duration::from_millis(1));
            thread::current().id()
        };
        let threads = join_all((0..50).map(|_| errands.run(work))).await;
        assert!(threads.iter().all(Option::is_some));
        assert_eq!(HashSet::<_>::from_iter(threads).len(), 1);
    }

    #[tokio::test]
    async fn an_errand_that_hangs_or_panics_holds_up_no_other() {
        let errands = Errands::default();
        let (release, released) = std::sync::mpsc::channel();
        let others = async {
            let results = tokio::join!(errands.run(|| 2), errands.run(|| 3));
            release.send(()).unwrap();
            results
        };
        let results = tokio::join!(biased; errands.run(|| 1), errands.run(move || released.recv()), others);
        assert_eq!(results, (Some(1), Some(Ok(())), (Some(2), Some(3))));

        let results = tokio::join!(biased; errands.run::<()>(|| panic!("on purpose")), errands.run(|| 4));
        assert_eq!(results, (None, Some(4)));
    }
}
