//! Setup shared by the benchmarks: root check, paths and signal handling.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use groundswell_release::problem::Problem;

/// A tmpfs, to keep disk speed out of the results.
const MEMORY: &str = "/dev/shm";

/// Network namespaces require root.
pub(super) fn require_root() -> Result<(), Problem> {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(Problem::local(
        "cannot build network namespaces",
        "this requires root",
        "run it with sudo, in a virtual machine if you like",
    ))
}

/// Path of this executable, which the benchmark's nodes run.
pub(super) fn this_program() -> Result<PathBuf, Problem> {
    std::env::current_exe().map_err(|error| {
        Problem::local("cannot find this program", error.to_string(), "run it from its file")
    })
}

/// Returns the `swell` to measure: the one that was built with this program.
pub(super) fn swell_program() -> Result<PathBuf, Problem> {
    let swell = this_program()?.with_file_name("swell");
    if swell.is_file() {
        return Ok(swell);
    }
    let todo = "build both: cargo build --release -p groundswell-agent -p groundswell-bench";
    Err(Problem::not_found("cannot find swell", format!("{} does not exist", swell.display()), todo))
}

/// The given directory, else a tmpfs, else the temporary directory.
pub(super) fn blob_directory(given: Option<&PathBuf>) -> PathBuf {
    let memory = PathBuf::from(MEMORY);
    given.cloned().unwrap_or_else(|| if memory.is_dir() { memory } else { std::env::temp_dir() })
}

/// Ctrl-C also kills the measured processes, so report the interruption instead of the failure it caused.
pub(super) fn unless_interrupted(stop: &AtomicBool, failure: Problem) -> Problem {
    if stop.load(Ordering::Relaxed) { crate::transfers::interrupted() } else { failure }
}

/// Returns a flag that SIGINT or SIGTERM sets.
pub(super) fn stop_on_signal() -> Result<Arc<AtomicBool>, Problem> {
    use tokio::signal::unix::{SignalKind, signal};
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    let runtime = groundswell_api::runtime::runtime("wait for signals")?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            let (Ok(mut interrupt), Ok(mut end)) =
                (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
            else {
                return;
            };
            tokio::select! { _ = interrupt.recv() => {} _ = end.recv() => {} }
            flag.store(true, Ordering::Relaxed);
        });
    });
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interruption_is_reported_instead_of_the_failure_it_caused() {
        for (stop, expected) in [(true, "interrupted"), (false, "an agent ended")] {
            let failure = Problem::local("cannot measure", "an agent ended", "try again");
            assert!(format!("{:?}", unless_interrupted(&AtomicBool::new(stop), failure)).contains(expected));
        }
    }
}
