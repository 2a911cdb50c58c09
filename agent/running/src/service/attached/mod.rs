//! Runs an operator's command with its input and output attached to a wire, for `swell run`.
//!
//! A runner starts an *attendant*, `swell exec-service --attend`, as it would a hook. So that has the service's user,
//! sandbox, variables and secrets. It connects to the agent, gets its `Assignment`, and is then the far end of the
//! operator's line. It ends the command when that line is cut, also by the agent's death. Nothing goes into the logs.

mod attendant;
mod child;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::access::{Invocation, Wire};
use serde::{Deserialize, Serialize};
use tokio_util::sync::{CancellationToken, DropGuard};

pub(super) use self::attendant::attend;
pub(super) use self::child::lead;
use super::Account;
use super::image::ServingContainer;
use super::runner::{CommandFailure, Program, Runner};
use super::shim::{ATTEND_FLAG, SHIM_COMMAND};
use super::watcher::Watch;

/// Runners want a limit, but a command lasts as long as its line.
const TIME_LIMIT: Duration = Duration::from_secs(365 * 86_400);
/// How long an attendant gets to end its command in order, before its runner steps in.
const END_WITHIN: Duration = Duration::from_secs(5);

/// What the agent tells an attendant first.
#[derive(Serialize, Deserialize)]
struct Assignment {
    invocation: Invocation,
    /// In a container, the `NAME=VALUE` by which the command's processes are found.
    mark: Option<String>,
}

/// Where and as whom a version's commands run.
pub struct Surroundings {
    pub runner: Arc<dyn Runner>,
    /// The version's program. Its command is ignored.
    pub program: Program,
    pub container: Option<ServingContainer>,
}

/// Starts an attendant, and returns the wire to it. The command begins once the operator opens its pipes, and ends at
/// the latest soon after the guard is dropped. `swell` must be a copy that the program's user may run.
pub async fn start(
    surroundings: Surroundings,
    mut invocation: Invocation,
    swell: &Path,
) -> io::Result<(Wire, DropGuard)> {
    let Surroundings { runner, mut program, container } = surroundings;
    let socket = Watch::open()?;
    let mut mark = None;
    if let Some(container) = container {
        let variable = format!("SWELL_RUN={}", socket.name());
        invocation.words = container.command(&invocation, &variable, &program).await?;
        program = ServingContainer::client_program(&program);
        mark = Some(variable);
    }
    let swell = swell.display().to_string();
    program.command = [swell.as_str(), SHIM_COMMAND, ATTEND_FLAG, socket.name()].map(str::to_owned).into();
    let user = program.account.as_ref().map_or(rustix::process::geteuid().as_raw(), Account::uid);

    let unwanted = CancellationToken::new();
    let guard = unwanted.clone().drop_guard();
    // A runner's future must be awaited to its end, whatever becomes of the caller.
    let running = tokio::spawn(run_attendant(runner, program, unwanted));
    let stream = tokio::select! {
        stream = socket.accept(user) => stream?,
        ended = running => {
            let why = ended?.err().map(|failure| failure.describe().to_string()).unwrap_or_default();
            return Err(io::Error::other(format!("the command could not be started: {why}")));
        }
    };

    let mut wire = Wire::new(Box::new(stream));
    let assignment = serde_json::to_vec(&Assignment { invocation, mark })?;
    wire.send(&assignment).await?;
    Ok((wire, guard))
}

async fn run_attendant(
    runner: Arc<dyn Runner>,
    program: Program,
    unwanted: CancellationToken,
) -> Result<(), CommandFailure> {
    let stop = CancellationToken::new();
    let mut running = runner.run_until("run", program, TIME_LIMIT, stop.clone());
    let overdue = async {
        unwanted.cancelled().await;
        tokio::time::sleep(END_WITHIN).await;
    };
    tokio::select! {
        outcome = &mut running => return outcome,
        () = overdue => stop.cancel(),
    }
    running.await
}
