//! Upgrades the distribution's packages with the machine's own apt, which also checks their signatures.
//!
//! | module | job |
//! |---|---|
//! | [`apt`] | what is pending, and what the signed versions would change |
//! | `apt_output` | reads what apt and dpkg print |
//! | `sources` | names the machine's system, and updates its package lists |
//! | `kernels` | which old kernels can be removed |
//! | `room` | whether the disks can take an upgrade |
//! | [`installer`] | runs apt in a unit that outlives the agent |
//! | [`units`] | what systemd says of the system's services |
//! | `outdated` | which processes still run replaced code |
//! | [`restarts`] | restarts their services, or finds that it takes a reboot |

pub mod apt;
mod apt_output;
pub mod installer;
mod kernels;
mod outdated;
pub mod restarts;
mod room;
mod sources;
pub mod units;

use std::time::Duration;

use tokio::process::Command;

use crate::service::{systemd, tool};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    #[error("upgrades and reboots need systemd, and an agent that runs as root")]
    NoSystemd,
    #[error("only systems with apt can be upgraded, such as Debian and Ubuntu")]
    NoApt,
    #[error("another package manager holds dpkg's lock: wait for it, or end it")]
    Locked,
    #[error("a program blocks reboots: wait for it, or find it with `systemd-inhibit --list` there")]
    Inhibited,
    #[error("apt has no package lists: run `apt-get update` there")]
    NoLists,
    #[error(
        "nothing is signed for its present repositories and pins: `swell fleet upgrade --force` signs that"
    )]
    NotListed,
    #[error("dpkg has not finished with {0}: run `dpkg --configure -a; apt-get --fix-broken install` there")]
    Unfinished(String),
    #[error("{0} is not in its repositories: `swell fleet upgrade --force` signs what they have now")]
    Gone(String),
    #[error("{version} is not in its package lists, and `apt-get update` fails: {error}")]
    Unlisted { version: String, error: String },
    #[error("it would also need {0}, which is not signed: `swell fleet upgrade --force` signs what it needs")]
    Unsigned(String),
    #[error("it would have to change {0}, which is held or belongs to a release")]
    Held(String),
    #[error("{path} has {free_mib} MiB free, and needs {needed_mib}: make room there")]
    Full { path: &'static str, free_mib: u64, needed_mib: u64 },
    #[error("{0}")]
    Tool(String),
}

/// Checks that this agent could restart services, and reboot the machine.
pub fn check_machine() -> Result<(), UpgradeError> {
    if !rustix::process::geteuid().is_root() || systemd::is_available().is_err() {
        return Err(UpgradeError::NoSystemd);
    }
    Ok(())
}

/// Makes one command of `words` and then `operands`, which speaks English.
fn command(words: &[&str], operands: &[String]) -> Command {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).args(operands).env("PATH", tool::SYSTEM_PATH).env("LC_ALL", "C");
    command
}

/// Runs such a command, and returns its output.
async fn run(words: &[&str], operands: &[String], limit: Duration) -> Result<String, UpgradeError> {
    let output = tool::output(&mut command(words, operands), limit).await;
    output.map_err(|error| UpgradeError::Tool(error.to_string()))
}
