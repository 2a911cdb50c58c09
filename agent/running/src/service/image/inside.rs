//! `swell exec-service --inside`: runs a command, such as a probe, in the container that serves its version.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;

use super::container::texts;
use super::engine::Engine;
use super::{inherited_program, options};
use crate::service::keeper::exit_code;
use crate::service::sandbox::secrets::{is_alive, started_ticks};

/// `words` are engine, scope and image. Returns the command's exit code.
pub(crate) async fn run_inside(words: &[OsString]) -> io::Result<u8> {
    let [program, scope, _] = texts(words)?;
    let engine = Engine { program, scope };
    let program = inherited_program()?;
    let owners = engine.owners(&[&format!("--filter=label={}", options::version_label(&program))]).await;
    // An older one may be leaving, as after a change of settings.
    let newest = owners
        .map_err(io::Error::other)?
        .into_iter()
        .filter(|owner| is_alive(owner))
        .max_by_key(|owner| started_ticks(owner));
    let container =
        engine.container_of(&newest.ok_or_else(|| io::Error::other("its container does not run"))?);
    let mut command = engine.command();
    let own = program.environment.iter().filter(|(name, _)| name.starts_with("SWELL_"));
    command.arg("exec").args(own.map(|(name, value)| format!("--env={name}={value}")));
    let status = command.arg(container).args(options::fill_in(&program.command, &program)?).status().await?;
    Ok(exit_code(Some(status.into_raw())))
}
