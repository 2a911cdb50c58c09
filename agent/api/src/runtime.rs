//! The async runtimes of commands.

use groundswell_release::problem::Problem;
use tokio::runtime::{Builder, Runtime};

/// Without optimisation, starting a component takes about all of tokio's 2 MiB. Only what is used costs memory.
const STACK_BYTES: usize = 8 << 20;

/// Starts a runtime for a command that does several things at once. `what` completes the error message "cannot ...".
pub fn runtime(what: &str) -> Result<Runtime, Problem> {
    build(Builder::new_multi_thread(), what)
}

/// Starts a runtime for a command whose requests are sequential.
pub fn single_threaded(what: &str) -> Result<Runtime, Problem> {
    build(Builder::new_current_thread(), what)
}

fn build(mut builder: Builder, what: &str) -> Result<Runtime, Problem> {
    let todo = "check the limits on processes and open files";
    builder
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
        .map_err(|error| Problem::local(format!("cannot {what}"), error.to_string(), todo))
}
