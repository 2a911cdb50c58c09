//! An agent that shares its process with others, so that a test can have a thousand on one machine.
//!
//! It has the same loop and parts as any agent, on a thread and a runtime of its own. It has no signals, no launcher
//! and no thread that notices hangs. The log and the limits that are `static` are shared, and a task that fails ends
//! the whole process.

use std::io;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use groundswell_config::Config;
use tokio::runtime;
use tokio::sync::{mpsc, oneshot};

use super::start::{Started, start};
use crate::startup::{AgentError, AgentOptions, system_error};
use crate::vitals::Vitals;

/// The stack of a main thread, where the loop runs otherwise.
const STACK_BYTES: usize = 8 << 20;
/// Linux allows a process about 16,000 threads, since each takes four of its 65,530 mappings.
const BLOCKING_THREADS_MAX: usize = 8;
const BLOCKING_THREAD_IDLE: Duration = Duration::from_secs(1);

/// A running agent. It ends when this is dropped.
pub struct HostedAgent {
    lifeline: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl HostedAgent {
    /// Starts the agent that `file` configures, and blocks until it listens. Its lines in the log name that file.
    ///
    /// # Errors
    /// If start-up fails.
    pub fn start(file: &Path) -> Result<Self, AgentError> {
        let config = Config::read(file)?;
        let runtime = runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_keep_alive(BLOCKING_THREAD_IDLE)
            .build()
            .map_err(system_error("cannot start a runtime"))?;

        let (lifeline, killed) = oneshot::channel();
        let (report, outcome) = oneshot::channel();
        let file = file.to_owned();
        let work = move || {
            let _span = tracing::error_span!("agent", of = %file.display()).entered();
            runtime.block_on(run(&file, config, report, killed));
        };
        let builder = thread::Builder::new().name("agent".to_owned()).stack_size(STACK_BYTES);
        let thread = builder.spawn(work).map_err(system_error("cannot start a thread"))?;

        let outcome = outcome.blocking_recv().map_err(io::Error::other);
        outcome.map_err(system_error("BUG: the agent has panicked"))??;
        Ok(Self { lifeline, thread })
    }

    /// Ends it without a word to its peers, who only see their connections close. Returns once its data folder is free.
    pub fn kill(self) {
        drop(self.lifeline);
        // A panic in the thread has been printed already.
        let _ = self.thread.join();
    }
}

async fn run(
    file: &Path,
    config: Config,
    report: oneshot::Sender<Result<(), AgentError>>,
    killed: oneshot::Receiver<()>,
) {
    let vitals = Vitals::new();
    let Started { mut agent, inboxes, tasks: _tasks } =
        match start(file, config, AgentOptions::default(), &vitals).await {
            Ok(started) => started,
            Err(error) => {
                let _ = report.send(Err(error));
                return;
            }
        };
    let _ = report.send(Ok(()));

    let (_never_sent, signals) = mpsc::channel(1);
    // The runtime polls no task after this, so none can say goodbye.
    tokio::select! {
        () = vitals.keep("event loop", agent.run_loop(inboxes, signals, &vitals)) => {}
        _ = killed => vitals.shut_down(),
    }
}
