//! The far end, `swell control-bridge`: connects each stream on its input and output to the agent's socket.

use std::future::poll_fn;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use groundswell_api::Client;
use groundswell_api::client::ClientErrorKind;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::runtime::single_threaded;
use tokio::process::{ChildStdin, ChildStdout};
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

use super::READY;

/// The near end explains the exit code.
pub(crate) fn run(socket: &Path) -> Result<ExitCode, CliError> {
    let runtime = single_threaded("talk to the agent")?;
    Ok(match runtime.block_on(async { Client::open(socket).await.map(drop) }) {
        Err(error)
            if error.kind == ClientErrorKind::NotPermitted && !rustix::process::geteuid().is_root() =>
        {
            let own = std::env::current_exe().unwrap_or_else(|_| "swell".into());
            let _ = Command::new("sudo").arg("-n").arg(own).args(std::env::args_os().skip(1)).exec();
            ExitCode::FAILURE
        }
        Ok(()) if runtime.block_on(serve(socket)).is_ok() => ExitCode::SUCCESS,
        _ => ExitCode::from(Code::Unreachable as u8),
    })
}

async fn serve(socket: &Path) -> io::Result<()> {
    writeln!(io::stdout(), "{READY}")?;
    // These two types take pipes and sockets alike, and sshd may give either.
    let input = ChildStdout::from_std(io::stdin().as_fd().try_clone_to_owned()?.into())?;
    let output = ChildStdin::from_std(io::stdout().as_fd().try_clone_to_owned()?.into())?;
    let mut session = yamux::Connection::new(
        tokio::io::join(input, output).compat(),
        yamux::Config::default(),
        yamux::Mode::Server,
    );
    while let Some(Ok(stream)) = poll_fn(|context| session.poll_next_inbound(context)).await {
        let socket = socket.to_owned();
        tokio::spawn(async move {
            let mut agent = Client::open(&socket).await.map_err(io::Error::other)?;
            tokio::io::copy_bidirectional(&mut stream.compat(), &mut agent).await
        });
    }
    Ok(())
}
