//! Runs Compose itself, which resolves variables, overrides and profiles, and builds.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::literal;
use serde_json::{Value, json};

use crate::UNBUILT;
use crate::tools::Tools;

const PROGRAMS: [&[&str]; 3] = [&["docker", "compose"], &["docker-compose"], &["podman", "compose"]];

#[derive(Default)]
pub(super) struct Tool {
    program: &'static [&'static str],
    folder: PathBuf,
    options: Vec<String>,
}

impl Tool {
    pub(super) fn find(folder: &Path, file: Option<&Path>, name: Option<&str>) -> Result<Self, CliError> {
        let named = [
            file.map(|file| format!("--file={}", file.display())),
            name.map(|name| format!("--project-name={name}")),
        ];
        let options: Vec<String> = named.into_iter().flatten().collect();
        // Version 1 and podman-compose, both in Python, print no JSON.
        let can_resolve = |tool: &Self| {
            let help = tool.bare().args(["config", "--help"]).output();
            help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--format"))
        };
        let mut all = PROGRAMS.into_iter().map(|program| Self {
            program,
            folder: folder.to_owned(),
            options: options.clone(),
        });
        all.find(can_resolve).ok_or_else(|| {
            let why = "a Compose file is read by Docker Compose 2 or later, and there is none here";
            CliError::new(Code::NotFound, UNBUILT, why, "install it here; the machines do not need it")
        })
    }

    fn bare(&self) -> Command {
        let mut command = Tools::command(self.program[0], &self.folder);
        command.args(&self.program[1..]).env("PODMAN_COMPOSE_WARNING_LOGS", "false");
        command
    }

    pub(super) fn command(&self) -> Command {
        let mut command = self.bare();
        command.args(&self.options);
        command
    }

    /// The whole project, and Compose's warnings.
    pub(super) fn resolve(&self) -> Result<(Value, Vec<String>), CliError> {
        config(self.command(), "").map_err(|why| {
            CliError::new(
                Code::BadInput,
                UNBUILT,
                format!("Compose cannot read the project: {why}"),
                "correct it; `docker compose config` checks it",
            )
        })
    }

    /// As Compose finds it, in the environment or in `.env` of the project's `folder`.
    pub(super) fn variable(&self, folder: &Path, name: &str) -> Option<String> {
        let asking =
            json!({ "services": { "a": { "image": "a", "labels": { "value": format!("${{{name}?}}") } } } });
        let mut command = self.bare();
        command.args(["--project-name=a", "--file=-", "--project-directory"]).arg(folder);
        Some(
            config(command, &asking.to_string()).ok()?.0["services"]["a"]["labels"]["value"]
                .as_str()?
                .to_owned(),
        )
    }
}

fn config(mut command: Command, input: &str) -> Result<(Value, Vec<String>), String> {
    command
        .args(["config", "--format=json"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| error.to_string())?;
    // One that does not read it says why.
    let _ = child.stdin.take().map(|mut to| to.write_all(input.as_bytes()));
    let output = child.wait_with_output().map_err(|error| error.to_string())?;
    let said = String::from_utf8_lossy(&output.stderr);
    let mut said: Vec<String> = said
        .lines()
        .map(message_of)
        .filter(|line| !line.is_empty() && !line.contains("`version` is obsolete"))
        .collect();
    said.dedup();
    if !output.status.success() {
        return Err(said.join("; "));
    }
    // Its output can be read as a Compose file again, so each dollar sign is doubled.
    let text = String::from_utf8_lossy(&output.stdout).replace("$$", "$");
    Ok((serde_json::from_str(&text).map_err(|error| format!("its output is no JSON: {error}"))?, said))
}

/// Of a line like `time="…" level=warning msg="…"`.
fn message_of(line: &str) -> String {
    let quoted = line.split_once(" msg=").and_then(|(_, rest)| serde_json::from_str::<String>(rest).ok());
    literal(quoted.as_deref().unwrap_or(line).trim())
}
