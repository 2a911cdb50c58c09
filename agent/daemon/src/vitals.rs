//! Ends the agent when a task that it needs has ended or hangs, so that its service manager starts a whole one.
//!
//! It ends as in a crash: services keep running, and the next agent adopts them. A thread of its own does the watching,
//! and systemd's watchdog watches that thread.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use futures::FutureExt as _;
use groundswell_network::link::Link;
use groundswell_network::transfer::Transfer;
use groundswell_running::beat;
use groundswell_running::notify;
use parking_lot::Mutex;
use tokio::time::sleep;

const TICK: Duration = Duration::from_secs(5);
/// A step hangs after two minutes. Ticks are counted instead of time, so that a suspended machine does not look like
/// a task that hangs.
const PATIENCE_TICKS: u32 = 24;
const ASK_EVERY: Duration = Duration::from_secs(10);

/// The watchdog of the agent's tasks. Clones share it.
#[derive(Clone)]
pub(crate) struct Vitals {
    state: Arc<Mutex<State>>,
    give_up: Arc<dyn Fn(String) + Send + Sync>,
}

#[derive(Default)]
struct State {
    /// What must be over soon, with the ticks that it has taken.
    steps: BTreeMap<u64, (Arc<str>, u32)>,
    steps_begun: u64,
    is_shutting_down: bool,
}

/// Counts towards a hang until it is dropped.
struct Step<'a> {
    vitals: &'a Vitals,
    id: u64,
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.vitals.state.lock().steps.remove(&self.id);
    }
}

impl Vitals {
    pub(crate) fn new() -> Self {
        Self { state: Arc::default(), give_up: Arc::new(|what| exit(&what)) }
    }

    /// Starts the thread that notices hangs.
    pub(crate) fn start_thread(&self) -> io::Result<()> {
        let vitals = self.clone();
        let watch = move || {
            notify::notify(notify::WATCHDOG_ON);
            loop {
                thread::sleep(TICK);
                vitals.tick();
                notify::notify(notify::ALIVE);
            }
        };
        thread::Builder::new().name("vitals".to_owned()).spawn(watch).map(drop)
    }

    /// Lets tasks end from here on.
    pub(crate) fn shut_down(&self) {
        self.state.lock().is_shutting_down = true;
    }

    /// Runs a task that may end, but must neither panic nor block its thread.
    pub(crate) fn watch<F: Future>(
        &self,
        name: &str,
        task: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let vitals = self.clone();
        let name: Arc<str> = name.into();
        // The task would otherwise be held several times in this future.
        let task = Box::pin(task);
        async move {
            let mut task = pin!(AssertUnwindSafe(faults::inject(&name, task)).catch_unwind());
            let polls = poll_fn(|context| {
                let _step = vitals.begin(&name);
                task.as_mut().poll(context)
            });
            let outcome = polls.await;
            if outcome.is_err() {
                vitals.fail(&name, "has panicked");
            }
            outcome.ok()
        }
    }

    /// Runs a task that must not end either.
    pub(crate) fn keep<F: Future>(&self, name: &'static str, task: F) -> impl Future<Output = ()> + use<F> {
        let vitals = self.clone();
        let task = self.watch(name, task);
        async move {
            if task.await.is_some() {
                vitals.fail(name, "has ended");
            }
        }
    }

    /// Watches the task of the link, which its own crate has spawned.
    pub(crate) fn keep_link(&self, link: Link) -> impl Future<Output = ()> + use<> {
        let vitals = self.clone();
        self.keep("link", async move {
            tokio::select! {
                () = link.until_ended() => {}
                () = vitals.keep_asking("link", || link.is_answering()) => {}
            }
        })
    }

    pub(crate) fn keep_transfer(&self, transfer: Transfer) -> impl Future<Output = ()> + use<> {
        let vitals = self.clone();
        self.keep("transfer", async move {
            let ask = || transfer.budget_records().map(|answer| answer.is_ok());
            tokio::select! {
                () = transfer.until_ended() => {}
                () = vitals.keep_asking("transfer", ask) => {}
            }
        })
    }

    /// Notices a task that waits for ever, and not only one that blocks its thread.
    async fn keep_asking<F: Future<Output = bool>>(&self, name: &str, ask: impl Fn() -> F) {
        let name: Arc<str> = name.into();
        loop {
            beat::wait(ASK_EVERY).await;
            let _step = self.begin(&name);
            // A full queue gives no answer, and that may pass.
            while !ask().await {
                sleep(Duration::from_secs(1)).await;
            }
        }
    }

    /// Ends the agent because of the task `name`, unless it is shutting down anyway.
    pub(crate) fn fail(&self, name: &str, how: &str) {
        if !self.state.lock().is_shutting_down {
            (self.give_up)(format!("the task `{name}` {how}"));
        }
    }

    fn begin(&self, name: &Arc<str>) -> Step<'_> {
        let mut state = self.state.lock();
        state.steps_begun += 1;
        let id = state.steps_begun;
        state.steps.insert(id, (Arc::clone(name), 0));
        Step { vitals: self, id }
    }

    fn tick(&self) {
        let mut stuck = None;
        for (name, ticks) in self.state.lock().steps.values_mut() {
            *ticks = ticks.saturating_add(1);
            if *ticks > PATIENCE_TICKS {
                stuck.get_or_insert_with(|| Arc::clone(name));
            }
        }
        if let Some(name) = stuck {
            self.fail(&name, "hangs");
        }
    }
}

fn exit(what: &str) {
    // The log may be what hangs.
    let _ = thread::Builder::new().spawn(|| {
        thread::sleep(TICK);
        std::process::abort();
    });
    tracing::error!("BUG: {what}. The agent ends, to be started again. Its services keep running.");
    std::process::exit(1);
}

/// Lets a test end any task of a real agent.
mod faults {
    use std::path::PathBuf;
    use std::time::Duration;

    /// Names a folder in which each task makes a file. The task panics when its file is removed.
    const VARIABLE: &str = "GROUNDSWELL_TASK_FILES";

    pub(crate) async fn inject<F: Future>(name: &str, task: F) -> F::Output {
        let Some(folder) = std::env::var_os(VARIABLE) else { return task.await };
        let file = PathBuf::from(folder).join(name);
        if std::fs::write(&file, []).is_err() {
            return task.await;
        }
        let removal = async {
            while file.exists() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            output = task => output,
            () = removal => panic!("a test has ended this task"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::mpsc::{Receiver, channel};

    use super::*;

    fn vitals() -> (Vitals, Receiver<String>) {
        let (sender, failures) = channel();
        let give_up = Arc::new(move |what| drop(sender.send(what)));
        (Vitals { state: Arc::default(), give_up }, failures)
    }

    fn run_out_of_patience(vitals: &Vitals) {
        for _ in 0..=PATIENCE_TICKS {
            vitals.tick();
        }
    }

    #[tokio::test]
    async fn a_kept_task_may_end_only_in_a_shutdown() {
        let (vitals, failures) = vitals();
        assert_eq!(vitals.watch("once", ready(7)).await, Some(7));
        vitals.keep("early", ready(())).await;
        vitals.shut_down();
        vitals.keep("late", ready(())).await;
        assert_eq!(failures.try_iter().collect::<Vec<_>>(), ["the task `early` has ended"]);
    }

    #[tokio::test]
    async fn a_task_that_blocks_its_thread_hangs_and_an_idle_one_does_not() {
        let (vitals, failures) = vitals();
        tokio::spawn(vitals.keep("idle", pending::<()>()));
        tokio::task::yield_now().await;
        vitals.watch("blocking", async { run_out_of_patience(&vitals) }).await;
        assert_eq!(failures.try_iter().collect::<Vec<_>>(), ["the task `blocking` hangs"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_stops_answering_hangs() {
        for is_answering in [true, false] {
            let (vitals, failures) = vitals();
            let asking = vitals.keep_asking("link", || ready(is_answering));
            let ticking = async {
                for _ in 0..2 * PATIENCE_TICKS {
                    sleep(TICK).await;
                    vitals.tick();
                }
            };
            tokio::select! {
                () = asking => unreachable!("it asks for ever"),
                () = ticking => {}
            }
            assert_eq!(failures.try_recv().is_ok(), !is_answering);
        }
    }
}
