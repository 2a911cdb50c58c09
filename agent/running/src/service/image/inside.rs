//! `swell exec-service --inside`: runs a command, such as a probe, in the container that serves its version.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;

use super::container::exact_arguments;
use super::engine::Engine;
use super::{inherited_program, options, serving};
use crate::service::keeper::exit_code;

/// Runs the inherited program's command, and returns its exit code. `words` are engine, scope and image.
pub(crate) async fn run_inside(words: &[OsString]) -> io::Result<u8> {
    let [program, scope, _] = exact_arguments(words)?;
    let engine = Engine { program, scope };
    let program = inherited_program()?;
    let container = serving::of_version(&engine, &program).await?;

    let mut command = engine.command();
    command.arg("exec");
    for (name, value) in &program.environment {
        if name.starts_with("SWELL_") {
            command.arg(format!("--env={name}={value}"));
        }
    }
    command.arg(container).args(options::fill_in_secrets(&program.command, &program)?);
    let status = command.status().await?;
    Ok(exit_code(Some(status.into_raw())))
}
