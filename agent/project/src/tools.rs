//! Runs a build's programs. Their output is shown only if they fail, or take long.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::{Screen, literal};

use super::UNBUILT;

const LINES_KEPT: usize = 40;
/// Where there is no spinner, as in CI.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(2);
const QUIET_FOR: Duration = Duration::from_secs(20);

pub struct Tools {
    screen: Screen,
    /// The label that was printed last.
    announced: RefCell<String>,
}

impl Tools {
    pub fn new(screen: Screen) -> Self {
        Self { screen, announced: RefCell::default() }
    }

    /// A build runs other people's code, which is not told where the keys are.
    pub(super) fn command(program: &str, folder: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(folder).stdin(Stdio::null());
        for name in ["SWELL_PASSPHRASE_FILE", "SWELL_SECRETS_KEY", "SWELL_TOKEN"] {
            command.env_remove(name);
        }
        command
    }

    pub(super) fn run(&self, label: &str, command: &mut Command, todo: &str) -> Result<(), CliError> {
        let failed = |why: String| CliError::new(Code::BadInput, UNBUILT, why, todo);
        let program = command.get_program().display().to_string();
        match self.watch(label, command) {
            Ok(None) => Ok(()),
            Ok(Some(why)) => Err(failed(format!("{label} failed {why}"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(CliError::new(
                Code::NotFound,
                UNBUILT,
                format!("{label} needs {program}"),
                "install it here",
            )),
            Err(error) => Err(failed(format!("{program} cannot run: {error}"))),
        }
    }

    /// Returns how it failed, if it did.
    fn watch(&self, label: &str, command: &mut Command) -> io::Result<Option<String>> {
        let progress = spinner(label, self.screen);
        let began = Instant::now();
        let (output, input) = io::pipe()?;
        let mut child = command.stdout(input.try_clone()?).stderr(input).spawn()?;
        // The command holds the pipe open until these are replaced.
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let (sender, lines) = std::sync::mpsc::sync_channel(LINES_KEPT);
        std::thread::spawn(move || {
            BufReader::new(output).split(b'\n').map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let mut last = VecDeque::new();
        let announces = progress.is_none() && !self.screen.json;
        let status = loop {
            if announces
                && began.elapsed() >= ANNOUNCE_AFTER
                && self.announced.replace(label.to_owned()) != label
            {
                print_note(label);
            }
            match lines.recv_timeout(Duration::from_millis(200)) {
                Ok(line) => {
                    let line = literal(console::strip_ansi_codes(&String::from_utf8_lossy(&line)).trim_end());
                    if began.elapsed() >= QUIET_FOR && !self.screen.json {
                        progress.as_ref().map_or_else(|| print_note(&line), |bar| bar.println(&line));
                    }
                    last.drain(..last.len().saturating_sub(LINES_KEPT));
                    last.push_back(line);
                }
                Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => break child.wait()?,
                // A build may leave a daemon behind, which keeps the pipe.
                Err(_) => {
                    if let Some(status) = child.try_wait()? {
                        break status;
                    }
                }
            }
        };
        let output: String = last.iter().flat_map(|line| ["\n  | ", line]).collect();
        Ok((!status.success()).then(|| format!("({status}){output}")))
    }
}
