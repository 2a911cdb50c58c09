//! Runs a build's programs. Their output is shown only if they fail, or take long.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use groundswell_release::observer::SharedObserver;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;

use super::UNBUILT;

const LINES_KEPT: usize = 40;
/// When a step's label is printed, where there is no spinner, as in CI.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(2);
/// How long a program runs before its output is shown.
const QUIET_FOR: Duration = Duration::from_secs(20);

/// How a program has ended.
struct Outcome {
    status: ExitStatus,
    last_lines: VecDeque<String>,
}

/// Runs the programs of a build.
pub struct Tools {
    pub(super) observer: SharedObserver,
    /// The label that was printed last.
    announced: RefCell<String>,
}

impl Tools {
    pub fn new(observer: SharedObserver) -> Self {
        Self { observer, announced: RefCell::default() }
    }

    /// Shows that a step without a program is under way, until the result is dropped.
    pub(super) fn spinner(&self, label: &str) -> impl Sized + use<> {
        self.observer.spinner(label)
    }

    /// Prepares a command in `folder`. A build runs other people's code, which is not told where the keys are.
    pub(super) fn command(program: &str, folder: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(folder).stdin(Stdio::null());
        for name in ["SWELL_PASSPHRASE_FILE", "SWELL_SECRETS_KEY", "SWELL_TOKEN"] {
            command.env_remove(name);
        }
        command
    }

    /// Runs a step of the build, such as "building". If it fails, the error has its last lines, and `todo` as the hint.
    pub(super) fn run(&self, label: &str, command: &mut Command, todo: &str) -> Result<(), Problem> {
        self.run_into(label, command, None, todo)
    }

    /// Like [`Self::run`], but returns the standard output.
    pub(super) fn output(&self, label: &str, command: &mut Command, todo: &str) -> Result<Vec<u8>, Problem> {
        let failed = |error: io::Error| Problem::writing(&std::env::temp_dir(), &error);
        // A pipe would stay open if the program left a daemon behind.
        let mut file = tempfile::tempfile().map_err(failed)?;
        self.run_into(label, command, Some(&file), todo)?;
        let mut output = Vec::new();
        file.rewind().map_err(failed)?;
        file.read_to_end(&mut output).map_err(failed)?;
        Ok(output)
    }

    fn run_into(
        &self,
        label: &str,
        command: &mut Command,
        stdout: Option<&File>,
        todo: &str,
    ) -> Result<(), Problem> {
        let failed = |why: String| Problem::bad_input(UNBUILT, why, todo);
        let program = command.get_program().display().to_string();
        match self.watch(label, command, stdout) {
            Ok(outcome) if outcome.status.success() => Ok(()),
            Ok(Outcome { status, last_lines }) => {
                let output: String = last_lines.iter().flat_map(|line| ["\n  | ", line]).collect();
                Err(failed(format!("{label} failed ({status}){output}")))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(Problem::not_found(UNBUILT, format!("{label} needs {program}"), "install it here"))
            }
            Err(error) => Err(failed(format!("{program} cannot run: {error}"))),
        }
    }

    /// Runs a program to its end, and shows that it is at work.
    fn watch(&self, label: &str, command: &mut Command, stdout: Option<&File>) -> io::Result<Outcome> {
        let progress = self.observer.spinner(label);
        let began = Instant::now();
        let (output, input) = io::pipe()?;
        let stdout = match stdout {
            Some(file) => Stdio::from(file.try_clone()?),
            None => Stdio::from(input.try_clone()?),
        };
        let mut child = command.stdout(stdout).stderr(input).spawn()?;
        // The command holds the pipe open until these are replaced.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let lines = read_lines_in_thread(output);

        let mut last_lines = VecDeque::new();
        let status = loop {
            if progress.is_none() && began.elapsed() >= ANNOUNCE_AFTER {
                self.announce(label);
            }
            match lines.recv_timeout(Duration::from_millis(200)) {
                Ok(line) => {
                    let line = literal(console::strip_ansi_codes(&String::from_utf8_lossy(&line)).trim_end());
                    if began.elapsed() >= QUIET_FOR {
                        match &progress {
                            Some(spinner) => spinner.say(&line),
                            None => self.observer.say(&line),
                        }
                    }
                    last_lines.drain(..last_lines.len().saturating_sub(LINES_KEPT));
                    last_lines.push_back(line);
                }
                Err(RecvTimeoutError::Disconnected) => break child.wait()?,
                // A build may leave a daemon behind, which keeps the pipe.
                Err(RecvTimeoutError::Timeout) => {
                    if let Some(status) = child.try_wait()? {
                        break status;
                    }
                }
            }
        };
        Ok(Outcome { status, last_lines })
    }

    /// Prints `label`, unless it was the last to be printed.
    fn announce(&self, label: &str) {
        let previous = self.announced.replace(label.to_owned());
        if previous != label {
            self.observer.say(label);
        }
    }
}

fn read_lines_in_thread(output: io::PipeReader) -> Receiver<Vec<u8>> {
    let (sender, lines) = mpsc::sync_channel(LINES_KEPT);
    std::thread::spawn(move || {
        BufReader::new(output).split(b'\n').map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    lines
}
