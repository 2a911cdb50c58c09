//! A temporary folder in which `swell` runs.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use super::until;
use super::users::with_tests_user;

pub(crate) const SWELL: &str = env!("CARGO_BIN_EXE_swell");

/// Empty if the file cannot be read.
pub(crate) fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Makes the folders above it too. A script becomes executable, and a definition gets the tests' user.
pub(crate) fn write(path: impl AsRef<Path>, content: impl AsRef<[u8]>) {
    let path = path.as_ref();
    fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
    fs::write(path, with_tests_user(path, content.as_ref())).expect("written");
    if content.as_ref().starts_with(b"#!") {
        set_mode(path, 0o755);
    }
}

pub(crate) fn set_mode(path: impl AsRef<Path>, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("a mode");
}

/// Commands are lines of words without quoting, in which `@NAME` stands for the agent of the machine in the folder
/// `NAME`. Programs in the folder `bin` come first in their `PATH`.
pub(crate) struct Workspace {
    folder: TempDir,
    /// Of the agent that commands talk to unless they name another, as on a machine of the fleet.
    pub(super) socket: Option<PathBuf>,
}

impl Workspace {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::Builder::new().prefix("gsw-").tempdir().expect("a folder"), socket: None }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> String {
        read(self.path(name))
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        write(self.path(name), content);
    }

    /// Copies the fleet's key files, as they are just after `swell fleet init`, into a folder.
    pub(crate) fn back_up_keys(&self, folder: &str) {
        for name in ["root", "release", "operator", "enrol", "recovery", "secrets"] {
            self.write(&format!("{folder}/{name}.key"), self.read(&format!("fleet/keys/{name}.key")));
        }
    }

    pub(crate) fn write_all(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            self.write(name, text);
        }
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(SWELL);
        for word in line.split_whitespace() {
            match word.strip_prefix('@') {
                Some(machine) => command.arg(format!("--agent={machine}/data/agent.sock")),
                None => command.arg(word),
            };
        }
        let programs = format!("{}:{}", self.path("bin").display(), std::env::var("PATH").expect("a PATH"));
        command.current_dir(&self.folder).env("PATH", programs);
        command.env("XDG_CONFIG_HOME", self.folder.path()).env_remove("SWELL_AGENT");
        command.env("XDG_DATA_HOME", self.path(".local/share"));
        // It is outside the workspace, which some tests deploy, or expect to stay as it is.
        command.env("XDG_STATE_HOME", env!("CARGO_TARGET_TMPDIR"));
        match &self.socket {
            Some(socket) => command.env("SWELL_SOCKET", socket),
            None => command.env_remove("SWELL_SOCKET"),
        };
        command
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("swell runs")
    }

    /// Returns the standard output of a command that must succeed.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "swell {line}: {}\n{}", output.status, all_text(&output));
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} --json"))).expect("JSON")
    }

    /// Checks the exit code, and returns all output.
    #[track_caller]
    pub(crate) fn exits(&self, line: &str, code: i32) -> String {
        let output = self.run(line);
        let text = all_text(&output);
        assert_eq!(output.status.code(), Some(code), "swell {line}\n{text}");
        text
    }

    /// Like [`Self::exits`], and checks that the output has each part, whatever the widths of its columns.
    #[track_caller]
    pub(crate) fn says(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let text = self.exits(line, code);
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(
                text.contains(part) || words.contains(part),
                "swell {line} does not say {part:?}\n{text}"
            );
        }
        text
    }

    /// Repeats a command until its standard output satisfies `holds`, and returns that.
    #[track_caller]
    pub(crate) fn until_output(&self, line: &str, holds: impl Fn(&str) -> bool) -> String {
        self.repeat(&format!("other output of `swell {line}`"), line, holds)
    }

    #[track_caller]
    pub(crate) fn until_prints(&self, line: &str, words: &str) {
        self.repeat(&format!("`swell {line}` to say {words:?}"), line, |text| text.contains(words));
    }

    #[track_caller]
    fn repeat(&self, what: &str, line: &str, holds: impl Fn(&str) -> bool) -> String {
        until(what, || {
            let text = String::from_utf8_lossy_owned(self.run(line).stdout);
            holds(&text).then_some(text)
        })
    }
}

fn all_text(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat()
}
