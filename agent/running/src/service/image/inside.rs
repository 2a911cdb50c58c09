//! `swell exec-service --inside`: runs a command, such as a probe, in the container that serves its version.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;

use super::container::exact_arguments;
use super::engine::Engine;
use super::{inherited_program, options};
use crate::service::identity::{is_alive, started_ticks};
use crate::service::keeper::exit_code;
use crate::service::runner::Program;

/// Runs the inherited program's command, and returns its exit code. `words` are engine, scope and image.
pub(crate) async fn run_inside(words: &[OsString]) -> io::Result<u8> {
    let [program, scope, _] = exact_arguments(words)?;
    let engine = Engine { program, scope };
    let program = inherited_program()?;
    let container = serving_container(&engine, &program).await?;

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

/// Returns the name of the newest container that serves the program's version. An older one may still be leaving, as
/// after a change of settings.
async fn serving_container(engine: &Engine, program: &Program) -> io::Result<String> {
    let filter = format!("--filter=label={}", options::version_label(program));
    let owners = engine.owners(&[&filter]).await.map_err(io::Error::other)?;
    let newest = owners.iter().filter(|owner| is_alive(owner)).max_by_key(|owner| started_ticks(owner));
    let owner = newest.ok_or_else(|| io::Error::other("its container does not run"))?;
    Ok(engine.container_name(owner))
}
