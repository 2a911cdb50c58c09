//! Checks a released agent while the present one still runs.

use std::env::consts::ARCH;
use std::io::{self, Read};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use groundswell_protocol::version::AgentVersion;
use groundswell_release::disk::read_bounded;
use groundswell_release::rollback::installed::STAND_IN;

use super::{DESCRIBE_FLAG, Description};

/// The exit codes of `swell` for a wrong command line, and for a file that it cannot use.
const EXIT_USAGE: i32 = 2;
const EXIT_BAD_INPUT: i32 = 3;
const LOGGED_CHARACTERS_MAX: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a released agent may not replace this one.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error("the release has no file swell-{} or swell", ARCH)]
    NoProgram,
    #[error("the new agent is built for another architecture: add swell-{} to the release", ARCH)]
    Architecture,
    #[error("the new agent cannot be run here: {0}")]
    NotStarted(#[source] io::Error),
    #[error("the new agent hangs at its start")]
    Hangs,
    #[error("the released program is not an agent of {} or later", Description::OWN.readable_by)]
    NoAgent,
    #[error("the new agent cannot read this machine's agent.toml: see this machine's log")]
    Config,
    #[error("the new agent does not run here ({0}): see this machine's log")]
    Fails(ExitStatus),
    #[error(
        "agent {fallback} could not read what agent {version} writes: install the package, or release {readable_by} \
         first"
    )]
    NoWayBack { fallback: AgentVersion, version: AgentVersion, readable_by: AgentVersion },
    #[error(
        "the installed agent {version} cannot read this machine's data: install the package of {oldest} or later"
    )]
    InstalledTooOld { version: AgentVersion, oldest: AgentVersion },
    #[error("agent {version} cannot read this machine's data: release {oldest} or later")]
    TooOld { version: AgentVersion, oldest: AgentVersion },
}

/// Returns the agent's executable in a release's folder. A release for several architectures has one for each.
pub fn find_program(slot: &Path) -> Result<PathBuf, PreflightError> {
    let names = [format!("swell-{ARCH}"), "swell".to_owned()];
    names.iter().map(|name| slot.join(name)).find(|path| path.is_file()).ok_or(PreflightError::NoProgram)
}

/// Checks that `program` runs here and reads `config`, that it can take over from this agent, and that `fallback` can
/// take over from it. `needs` is the oldest agent that can read its release, whose rollout it has to continue.
pub async fn check(
    program: &Path,
    config: &Path,
    fallback: AgentVersion,
    needs: AgentVersion,
) -> Result<(), PreflightError> {
    if let (Some(theirs), Some(ours)) =
        (elf_machine(program), elf_machine(Path::new(crate::service::OWN_BINARY)))
        && theirs != ours
    {
        return Err(PreflightError::Architecture);
    }

    // Started from here, the stand-in would run this program instead of the launcher's.
    let launcher = PathBuf::from(format!("/proc/{}/exe", parent_id()));
    let is_installed = is_stand_in(program);
    let program = if is_installed { launcher.as_path() } else { program };

    let Description { version, readable_by } = describe(program, config).await?;
    if readable_by > fallback {
        return Err(PreflightError::NoWayBack { fallback, version, readable_by });
    }
    let oldest = Description::OWN.readable_by.max(needs);
    if version >= oldest {
        return Ok(());
    }
    if is_installed {
        return Err(PreflightError::InstalledTooOld { version, oldest });
    }
    Err(PreflightError::TooOld { version, oldest })
}

fn is_stand_in(program: &Path) -> bool {
    read_bounded(program, STAND_IN.len()).is_ok_and(|bytes| bytes == STAND_IN.as_bytes())
}

/// Runs `program agent --describe`, and returns what it prints.
async fn describe(program: &Path, config: &Path) -> Result<Description, PreflightError> {
    let mut command = tokio::process::Command::new(program);
    command.args(["agent", DESCRIBE_FLAG, "--config"]).arg(config).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await.map_err(|_| PreflightError::Hangs)?;
    let output = output.map_err(PreflightError::NotStarted)?;
    if let Ok(description) = serde_json::from_slice(&output.stdout) {
        return Ok(description);
    }

    // It may quote the configuration, so it stays on this machine.
    let printed: String =
        String::from_utf8_lossy(&output.stderr).chars().take(LOGGED_CHARACTERS_MAX).collect();
    tracing::warn!("The new agent printed: {}", printed.trim());
    Err(match output.status.code() {
        Some(0 | EXIT_USAGE) => PreflightError::NoAgent,
        Some(EXIT_BAD_INPUT) => PreflightError::Config,
        _ => PreflightError::Fails(output.status),
    })
}

/// Returns the field `e_machine` of an ELF file's header, which names its architecture.
fn elf_machine(path: &Path) -> Option<[u8; 2]> {
    let mut head = [0; 20];
    std::fs::File::open(path).ok()?.read_exact(&mut head).ok()?;
    head.starts_with(b"\x7fELF").then_some([head[18], head[19]])
}
