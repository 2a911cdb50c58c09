//! `swell control-bridge`, which the ssh of `--agent ssh://` starts: brings the agent's socket to its input and output.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use groundswell_api::Client;
use groundswell_api::client::ClientErrorKind;
use groundswell_api::runtime::single_threaded;
use groundswell_operations::context::{Context, local_socket};
use groundswell_operations::remote::{READY, bridge};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::failure::exit_code;
use tokio::process::{ChildStdin, ChildStdout};

/// Runs the bridge. It says why it failed only by its exit code, which the near end explains.
pub(crate) fn run(context: &Context) -> Result<ExitCode, Problem> {
    let socket = local_socket(context);
    let runtime = single_threaded("talk to the agent")?;
    let unreachable = ExitCode::from(exit_code(ProblemKind::Unreachable));
    let opened = runtime.block_on(async { Client::open(&socket).await.map(drop) });
    if let Err(error) = opened {
        if error.kind == ClientErrorKind::NotPermitted && !rustix::process::geteuid().is_root() {
            return Ok(rerun_with_sudo());
        }
        return Ok(unreachable);
    }
    match runtime.block_on(serve(&socket)) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(_) => Ok(unreachable),
    }
}

/// Replaces this process by the same command under sudo. Returns only if that fails.
fn rerun_with_sudo() -> ExitCode {
    let program = std::env::current_exe().unwrap_or_else(|_| "swell".into());
    let _ = Command::new("sudo").arg("-n").arg(program).args(std::env::args_os().skip(1)).exec();
    ExitCode::FAILURE
}

async fn serve(socket: &Path) -> io::Result<()> {
    writeln!(io::stdout(), "{READY}")?;
    // These two types take pipes and sockets alike, and sshd may give either.
    let input = ChildStdout::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let output = ChildStdin::from_std(io::stdout().as_fd().try_clone_to_owned()?.into())?;
    bridge::serve(tokio::io::join(input, output), socket).await;
    Ok(())
}
