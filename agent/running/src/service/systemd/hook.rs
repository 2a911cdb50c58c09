//! Runs a command to its end as a one-shot unit, whose time limit holds without the agent.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::masks::with_filter;
use super::names::Label;
use super::units::write_unit;
use super::{SystemdRunner, exit, journal, program};
use crate::service::ServiceError;
use crate::service::runner::{CommandFailure, Program};
use crate::service::shim::MASKED_COMMAND_FLAG;

/// Runs the hook `name` in a new unit, and removes that again. Cancelling `stop` ends it early.
pub(super) async fn run(
    runner: &SystemdRunner,
    name: &str,
    program: &Program,
    timeout: Duration,
    stop: &CancellationToken,
) -> Result<(), CommandFailure> {
    let units = &runner.units;
    let not_run = |error: ServiceError| CommandFailure::without_code(error.to_string());
    let unit = units.reserve(Label::Role("hook", name), "service").await.map_err(not_run)?;
    let since = journal::now_unix_us();
    let failure = run_unit(runner, &unit, name, program, timeout, stop).await;
    units.remove(&unit).await;
    let Some(failure) = failure.map_err(not_run)? else { return Ok(()) };
    let last_lines = journal::last_lines(&units.names, &unit, since, journal::SYNC_AFTER_FAILURE).await;
    Err(CommandFailure { last_lines, ..failure })
}

/// Writes and starts the unit, and waits for its end. Returns `None` if the command succeeded.
async fn run_unit(
    runner: &SystemdRunner,
    unit: &str,
    name: &str,
    program: &Program,
    timeout: Duration,
    stop: &CancellationToken,
) -> Result<Option<CommandFailure>, ServiceError> {
    let units = &runner.units;
    let description = format!("{name} of {} {}", units.names.component, program.version);
    let mut text = program::prepare(&units.names, unit, &description, program)?;
    // `mixed` kills what the command leaves behind at once, so that this cannot turn success into a timeout.
    text.set("Type", "oneshot").set("KillMode", "mixed").time("TimeoutStartSec", timeout);
    let command = program::command(program, &runner.passer.data)?;
    let command = with_filter(&runner.passer, unit, &mut text, program, MASKED_COMMAND_FLAG, command).await?;
    text.command("ExecStart", &command);
    write_unit(unit, &text)?;
    units.update_slice().await?;

    let mut watch = units.start(unit).await?;
    // systemd forgets a unit that succeeded, which then looks like one whose start was cancelled.
    let mut has_run = false;
    let end = watch.until(|state| {
        has_run |= !state.invocation.is_empty();
        state.is_at_rest()
    });
    let Some(end) = stop.run_until_cancelled(end).await.transpose()? else {
        return Ok(Some(CommandFailure::without_code(CommandFailure::STOPPED.to_owned())));
    };

    Ok(match end.result.as_str() {
        "success" if has_run || watch.may_have_missed_states => None,
        "timeout" => Some(CommandFailure::without_code(format!("it did not finish within {timeout:?}"))),
        _ => Some(CommandFailure {
            exit: exit::describe(&end, program),
            code: exit::code(&end),
            last_lines: Vec::new(),
        }),
    })
}
