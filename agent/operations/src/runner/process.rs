//! Starts `swell` for an operation. It reaches the agent through this process, so it logs in nowhere.

use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use command_fds::{CommandFdExt, FdMapping};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use groundswell_api::Client;
use groundswell_explain::health::operation::Operation;
use groundswell_terminal::diagnostics::TAGGED_VARIABLE;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::UnixListener;
use tokio::process::Command;
use tokio_util::task::AbortOnDropHandle;

use super::output::Diagnostic;

/// The first file descriptor after standard error. Each passphrase reaches the child through a pipe.
const FIRST_PIPE: i32 = 3;

/// The next thing that the child does.
pub(super) enum Line {
    Stdout(String),
    Stderr(Diagnostic),
    End { success: bool },
}

pub(super) struct Process {
    pub(super) client: Client,
    pub(super) operation: Operation,
    pub(super) options: Vec<String>,
    pub(super) passphrases: Arc<[String]>,
}

impl Process {
    /// Starts the child. Dropping the stream kills it.
    pub(super) fn start(self) -> BoxStream<'static, Line> {
        self.spawn().unwrap_or_else(|error| {
            let diagnostic = Diagnostic::decode(format!("cannot start `swell`: {error}"));
            stream::iter([Line::Stderr(diagnostic), Line::End { success: false }]).boxed()
        })
    }

    fn spawn(mut self) -> io::Result<BoxStream<'static, Line>> {
        // Only this user may enter the folder.
        let folder =
            tempfile::Builder::new().prefix("swell-").permissions(Permissions::from_mode(0o700)).tempdir()?;
        let socket = folder.path().join("agent.sock");
        let forwarder =
            AbortOnDropHandle::new(tokio::spawn(forward_to_agent(UnixListener::bind(&socket)?, self.client)));

        let mut pipes = Vec::new();
        for (child_fd, passphrase) in (FIRST_PIPE..).zip(self.passphrases.iter()) {
            let (reader, mut writer) = io::pipe()?;
            writer.write_all(passphrase.as_bytes())?;
            pipes.push(FdMapping { parent_fd: reader.into(), child_fd });
            self.options.push(format!("--passphrase-file=/dev/fd/{child_fd}"));
        }

        let mut command = std::process::Command::new(own_program()?);
        command.args(self.operation.words(&self.options)).fd_mappings(pipes).map_err(io::Error::other)?;
        command
            .env("SWELL_SOCKET", socket)
            .env(TAGGED_VARIABLE, "1")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = Command::from(command).kill_on_drop(true).spawn()?;

        let output = stream::select(
            lines(child.stdout.take()).map(Line::Stdout),
            lines(child.stderr.take()).map(Diagnostic::decode).map(Line::Stderr),
        );
        let end = async move {
            // The child needs the socket until it has ended.
            let _held = (folder, forwarder);
            Line::End { success: child.wait().await.is_ok_and(|status| status.success()) }
        };
        Ok(output.chain(stream::once(end)).boxed())
    }
}

/// Returns the path of this program. On Linux it works after the file was replaced by an upgrade, too.
fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}

fn lines(pipe: Option<impl AsyncRead + Send + Unpin + 'static>) -> BoxStream<'static, String> {
    let Some(pipe) = pipe else { return stream::empty().boxed() };
    stream::unfold(BufReader::new(pipe).lines(), |mut reader| async move {
        match reader.next_line().await {
            Ok(Some(line)) => Some((line, reader)),
            Ok(None) | Err(_) => None,
        }
    })
    .boxed()
}

/// Connects each client of `listener` to the agent.
async fn forward_to_agent(listener: UnixListener, client: Client) {
    while let Ok((mut child, _)) = listener.accept().await {
        let client = client.clone();
        tokio::spawn(async move {
            if let Ok(mut agent) = client.connect().await {
                // The command says what went wrong.
                let _ = tokio::io::copy_bidirectional(&mut child, &mut agent).await;
            }
        });
    }
}
