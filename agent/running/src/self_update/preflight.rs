//! Checks a released agent while the present one still runs.

use std::env::consts::ARCH;
use std::io::Read;
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::process::Stdio;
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

/// Returns the agent's executable in a release's folder. A release for several architectures has one for each.
pub fn find_program(slot: &Path) -> Result<PathBuf, String> {
    let names = [format!("swell-{ARCH}"), "swell".to_owned()];
    names
        .iter()
        .map(|name| slot.join(name))
        .find(|path| path.is_file())
        .ok_or_else(|| format!("the release has no file {}", names.join(" or ")))
}

/// Checks that `program` runs here and reads `config`, that it can take over from this agent, and that `fallback` can
/// take over from it. `needs` is the oldest agent that can read its release, whose rollout it has to continue.
pub async fn check(
    program: &Path,
    config: &Path,
    fallback: AgentVersion,
    needs: AgentVersion,
) -> Result<(), String> {
    if let (Some(theirs), Some(ours)) =
        (elf_machine(program), elf_machine(Path::new(crate::service::OWN_BINARY)))
        && theirs != ours
    {
        return Err(format!(
            "the new agent is built for another architecture: add swell-{ARCH} to the release"
        ));
    }

    // Started from here, the stand-in would run this program instead of the launcher's.
    let launcher = PathBuf::from(format!("/proc/{}/exe", parent_id()));
    let is_installed = is_stand_in(program);
    let program = if is_installed { launcher.as_path() } else { program };

    let Description { version, readable_by } = describe(program, config).await?;
    if readable_by > fallback {
        return Err(format!(
            "agent {fallback} could not read what agent {version} writes: install the package, or release \
             {readable_by} first"
        ));
    }
    let oldest = Description::OWN.readable_by.max(needs);
    if version >= oldest {
        return Ok(());
    }
    if is_installed {
        return Err(format!(
            "the installed agent {version} cannot read this machine's data: install the package of {oldest} or later"
        ));
    }
    Err(format!("agent {version} cannot read this machine's data: release {oldest} or later"))
}

fn is_stand_in(program: &Path) -> bool {
    read_bounded(program, STAND_IN.len()).is_ok_and(|bytes| bytes == STAND_IN.as_bytes())
}

/// Runs `program agent --describe`, and returns what it prints.
async fn describe(program: &Path, config: &Path) -> Result<Description, String> {
    let mut command = tokio::process::Command::new(program);
    command.args(["agent", DESCRIBE_FLAG, "--config"]).arg(config).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output())
        .await
        .map_err(|_| "the new agent hangs at its start")?;
    let output = output.map_err(|error| format!("the new agent cannot be run here: {error}"))?;
    if let Ok(description) = serde_json::from_slice(&output.stdout) {
        return Ok(description);
    }

    // It may quote the configuration, so it stays on this machine.
    let printed: String =
        String::from_utf8_lossy(&output.stderr).chars().take(LOGGED_CHARACTERS_MAX).collect();
    tracing::warn!("The new agent printed: {}", printed.trim());
    Err(match output.status.code() {
        Some(0 | EXIT_USAGE) => {
            format!("the released program is not an agent of {} or later", Description::OWN.readable_by)
        }
        Some(EXIT_BAD_INPUT) => {
            "the new agent cannot read this machine's agent.toml: see this machine's log".to_owned()
        }
        _ => format!("the new agent does not run here ({}): see this machine's log", output.status),
    })
}

/// Returns the field `e_machine` of an ELF file's header, which names its architecture.
fn elf_machine(path: &Path) -> Option<[u8; 2]> {
    let mut head = [0; 20];
    std::fs::File::open(path).ok()?.read_exact(&mut head).ok()?;
    head.starts_with(b"\x7fELF").then_some([head[18], head[19]])
}
