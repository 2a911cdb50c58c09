//! Signs by running an external program, for keys in a hardware token or key service.
//!
//! | run with | standard input | standard output |
//! |---|---|---|
//! | `public-key` | | the ed25519 public key, 64 hexadecimal digits |
//! | `sign` | the message | its ed25519 signature, 128 hexadecimal digits |
//!
//! The command is a path and arguments in shell syntax. Other output lines are ignored. The program's standard error is
//! meant for the user, and it may prompt on the terminal.

use std::fmt::Display;
use std::io::{self, IsTerminal};
use std::process::{ExitStatus, Output, Stdio};
use std::time::Duration;

use groundswell_protocol::identity::{PublicKey, Signature};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use super::Signer;
use crate::problem::Problem;

/// Long enough for a person to find the token and touch it.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long output is still read after the program exits.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// Read limit in bytes, for stdout and stderr each.
const OUTPUT_MAX: u64 = 64 * 1024;
/// Characters of stderr quoted in an error.
const QUOTED_MAX: usize = 500;

/// A key that a program signs with.
#[derive(Clone, Debug)]
pub struct ProgramSigner {
    program: KeyProgram,
    public: PublicKey,
}

impl ProgramSigner {
    /// Runs `command` to get its public key. `show_stderr` takes effect only if standard error is a terminal.
    pub fn new(command: &str, show_stderr: bool) -> Result<Self, Problem> {
        Self::with_timeout(command, SIGNER_TIMEOUT, show_stderr && io::stderr().is_terminal())
    }

    fn with_timeout(command: &str, timeout: Duration, show_stderr: bool) -> Result<Self, Problem> {
        let program = KeyProgram { command: command.to_owned(), timeout, show_stderr };
        let mut signer = Self { program, public: PublicKey([0; 32]) };
        signer.public = PublicKey(signer.query("public-key", b"")?);
        Ok(signer)
    }

    /// Runs the program and decodes its hexadecimal output.
    fn query<const BYTES: usize>(&self, verb: &str, input: &[u8]) -> Result<[u8; BYTES], Problem> {
        let Output { stdout, stderr, .. } =
            self.program.ask(verb, input).map_err(|why| self.problem(verb, why))?;
        parse_hex_output(&stdout).ok_or_else(|| {
            let digits = 2 * BYTES;
            self.problem(verb, format!("it did not print {digits} hexadecimal digits{}", quoted(&stderr)))
        })
    }

    fn problem(&self, verb: &str, why: impl Display) -> Problem {
        let command = &self.program.command;
        Problem::bad_input(
            format!("cannot use the signer `{command}`"),
            why,
            format!("try it yourself: {command} {verb}"),
        )
    }
}

/// Why a program with a key gave no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error("it did not answer within {0} seconds, and was killed")]
    TimedOut(u64),
    #[error("it failed ({status}){}", quoted(stderr))]
    Failed { status: ExitStatus, stderr: Vec<u8> },
    #[error(transparent)]
    Io(io::Error),
}

/// A program that has a key.
#[derive(Clone, Debug)]
pub(crate) struct KeyProgram {
    pub(crate) command: String,
    timeout: Duration,
    /// Pass stderr through instead of capturing it.
    show_stderr: bool,
}

impl KeyProgram {
    pub(crate) fn new(command: &str) -> Self {
        Self { command: command.to_owned(), timeout: SIGNER_TIMEOUT, show_stderr: io::stderr().is_terminal() }
    }

    /// Runs the program with `verb` as its last argument. Returns its output, or why it failed.
    pub(crate) fn ask(&self, verb: &str, input: &[u8]) -> Result<Output, ProgramError> {
        // Use a separate thread, because the caller may already be inside a runtime.
        let result = std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
                runtime.block_on(async {
                    tokio::time::timeout(self.timeout, self.run_program(verb, input)).await?
                })
            });
            worker.join().unwrap_or_else(|_| Err(io::Error::other("BUG: the signer thread panicked")))
        });
        let output = result.map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => ProgramError::TimedOut(self.timeout.as_secs()),
            _ => ProgramError::Io(error),
        })?;
        if !output.status.success() {
            return Err(ProgramError::Failed { status: output.status, stderr: output.stderr });
        }
        Ok(output)
    }

    async fn run_program(&self, verb: &str, input: &[u8]) -> io::Result<Output> {
        let stderr = if self.show_stderr { Stdio::inherit() } else { Stdio::piped() };
        let mut child = Command::new("sh")
            // `exec` replaces the shell, so that killing the child kills the program.
            .args(["-c", &format!("exec env {} \"$@\"", self.command), "sh", verb])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .kill_on_drop(true)
            .spawn()?;

        let stdin = child.stdin.take();
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let write = async {
            // The program need not read its input.
            if let Some(mut stdin) = stdin {
                let _ = stdin.write_all(input).await;
            }
        };
        let mut output = Vec::new();
        let mut errors = Vec::new();
        let exchange = async { tokio::join!(write, read(stdout, &mut output), read(stderr, &mut errors)) };
        // A background helper, such as gpg's agent, may keep the pipes open after the exit.
        let ended = async {
            let _ = child.wait().await;
            tokio::time::sleep(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            ((), stdout_read, stderr_read) = exchange => stdout_read.and(stderr_read)?,
            () = ended => {}
        }
        Ok(Output { status: child.wait().await?, stdout: output, stderr: errors })
    }
}

async fn read(from: Option<impl tokio::io::AsyncRead + Unpin>, bytes: &mut Vec<u8>) -> io::Result<()> {
    let Some(mut from) = from.map(|from| from.take(OUTPUT_MAX)) else { return Ok(()) };
    while from.read_buf(bytes).await? > 0 {}
    Ok(())
}

/// Decodes exactly `BYTES` bytes from the entire output (tools may wrap it), or else from a single line.
fn parse_hex_output<const BYTES: usize>(output: &[u8]) -> Option<[u8; BYTES]> {
    let text = String::from_utf8_lossy(output);
    let whole: String = text.split_whitespace().collect();
    let mut bytes = [0; BYTES];
    for candidate in std::iter::once(whole.as_str()).chain(text.lines().map(str::trim)) {
        if hex::decode_to_slice(candidate, &mut bytes).is_ok() {
            return Some(bytes);
        }
    }
    None
}

fn quoted(stderr: &[u8]) -> String {
    let stderr = String::from_utf8_lossy(stderr);
    let stderr: String = stderr.trim().chars().take(QUOTED_MAX).collect();
    if stderr.is_empty() { String::new() } else { format!(": {stderr}") }
}

impl Signer for ProgramSigner {
    fn public(&self) -> PublicKey {
        self.public
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        let signature = Signature(self.query("sign", message)?);
        if self.public.verify(message, &signature) {
            return Ok(signature);
        }
        let why = format!(
            "its signature does not fit the message and the public key {}: it signs with another key, or a digest of the message",
            self.public.short()
        );
        Err(self.problem("sign", why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::identity::KeyPair;

    /// Signs with a script that runs the given shell code for each verb.
    fn sign(public: &str, signature: &str) -> Result<Signature, Problem> {
        let dir = tempfile::tempdir().expect("a directory");
        let script = dir.path().join("my signer");
        let text = format!("case $1 in\npublic-key) {public};;\nsign) {signature};;\nesac\n");
        std::fs::write(&script, text).expect("written");
        let command = format!("sh '{}'", script.display());
        ProgramSigner::with_timeout(&command, Duration::from_secs(20), false)?.sign(b"message")
    }

    #[test]
    fn a_helper_that_stays_in_the_background_is_not_waited_for() {
        let command = format!("KEY={} sh -c 'sleep 12 & echo $KEY'", "ab".repeat(32));
        let signer =
            ProgramSigner::with_timeout(&command, Duration::from_secs(10), false).expect("an answer");
        assert_eq!(signer.public, PublicKey([0xab; 32]));
    }

    #[test]
    fn hex_output_is_parsed_despite_banners_case_and_wrapping() {
        let key = KeyPair::from_seed(&[7; 32]);
        let public = key.public().to_string();
        let signature = hex::encode(key.sign(b"message").0);
        let (left, right) = signature.split_at(60);
        for (public, printed) in [
            (format!("echo {public}"), format!("cat > /dev/null; echo {signature}")),
            (format!("echo 'My signer 1.0'; echo {}", public.to_uppercase()), format!("printf {signature}")),
            (format!("printf '{public}\\r\\n'"), format!("echo {left}; echo {right}")),
        ] {
            assert_eq!(sign(&public, &printed).expect("signed"), key.sign(b"message"), "{public}; {printed}");
        }
    }

    #[test]
    fn errors_explain_the_failure_and_quote_stderr() {
        let key = KeyPair::from_seed(&[7; 32]);
        let public = format!("echo {}", key.public());
        let other = format!("echo {}", hex::encode(key.sign(b"another message").0));
        for (public, signature, why) in [
            ("echo no token >&2; exit 3", "true", "exit status: 3): no token"),
            ("echo hello", "true", "did not print 64"),
            (&public, "echo PIN is wrong >&2; exit 1", "PIN is wrong"),
            (&public, "true", "did not print 128"),
            (&public, &other, "does not fit"),
        ] {
            let problem = sign(public, signature).expect_err("fails");
            assert!(problem.why.contains(why), "{problem}");
        }
        let missing = ProgramSigner::new("/no/such/signer", false).expect_err("fails");
        assert!(missing.why.contains("exit status: 127"), "{missing}");
    }

    #[test]
    fn hanging_program_times_out() {
        let hangs = "sh -c 'exec sleep 600'";
        let problem =
            ProgramSigner::with_timeout(hangs, Duration::from_millis(300), false).expect_err("hangs");
        assert!(problem.why.contains("did not answer"), "{problem}");
    }
}
