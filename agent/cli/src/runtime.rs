//! The runtime of commands that do several things at once.

use tokio::runtime::{Builder, Runtime};

use crate::failure::{CliError, Code};

/// A multi-threaded runtime. `what` completes the error message "cannot ...".
pub fn runtime(what: &str) -> Result<Runtime, CliError> {
    Builder::new_multi_thread().enable_all().build().map_err(|error| {
        CliError::new(
            Code::Local,
            format!("cannot {what}"),
            error.to_string(),
            "check the limits on processes and open files",
        )
    })
}
