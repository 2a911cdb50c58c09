//! Runs Compose itself, which resolves variables, overrides and profiles, and builds.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use serde_json::{Value, json};

use super::keys::EXTENSION;
use crate::UNBUILT;
use crate::tools::Tools;

const PROGRAMS: [&[&str]; 3] = [&["docker", "compose"], &["docker-compose"], &["podman", "compose"]];

/// The Compose program of this machine, with the options that choose the project.
#[derive(Default)]
pub(super) struct Tool {
    program: &'static [&'static str],
    folder: PathBuf,
    options: Vec<String>,
}

/// Why Compose has given no project.
#[derive(Debug, thiserror::Error)]
enum ComposeError {
    #[error(transparent)]
    CannotRun(#[from] io::Error),
    #[error("{}", .messages.join("; "))]
    Failed { messages: Vec<String> },
    #[error("its output is no JSON: {0}")]
    NoJson(#[from] serde_json::Error),
    /// The parser's message would quote lines, which may have passwords by now.
    #[error("its output is no YAML")]
    NoYaml,
}

impl Tool {
    /// Finds the first Compose program that can print a resolved project.
    pub(super) fn find(folder: &Path, file: Option<&Path>, name: Option<&str>) -> Result<Self, Problem> {
        let mut options = Vec::new();
        if let Some(file) = file {
            options.push(format!("--file={}", file.display()));
        }
        if let Some(name) = name {
            options.push(format!("--project-name={name}"));
        }

        for program in PROGRAMS {
            let tool = Self { program, folder: folder.to_owned(), options: options.clone() };
            if tool.prints_json() {
                return Ok(tool);
            }
        }
        let why = "a Compose file is read by Docker Compose 2 or later, and there is none here";
        Err(Problem::not_found(UNBUILT, why, "install it here; the machines do not need it"))
    }

    /// Returns false for version 1 and for podman-compose, both in Python.
    fn prints_json(&self) -> bool {
        let help = self.command_without_project().args(["config", "--help"]).output();
        help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--format"))
    }

    fn command_without_project(&self) -> Command {
        let mut command = Tools::command(self.program[0], &self.folder);
        command.args(&self.program[1..]).env("PODMAN_COMPOSE_WARNING_LOGS", "false");
        command
    }

    pub(super) fn command(&self) -> Command {
        let mut command = self.command_without_project();
        command.args(&self.options);
        command
    }

    /// Returns the resolved project, and Compose's warnings.
    pub(super) fn resolve(&self) -> Result<(Value, Vec<String>), Problem> {
        self.read_project().map_err(|why| {
            Problem::bad_input(
                UNBUILT,
                format!("Compose cannot read the project: {why}"),
                "correct it; `docker compose config` checks it",
            )
        })
    }

    fn read_project(&self) -> Result<(Value, Vec<String>), ComposeError> {
        let (json, warnings) = run_config(self.command(), "--format=json", "")?;
        let mut model: Value = serde_json::from_str(&json)?;

        // Compose prints the extensions of a service only as YAML.
        let (yaml, _) = run_config(self.command(), "--format=yaml", "")?;
        if yaml.contains(EXTENSION) {
            let extended: Value = serde_saphyr::from_str(&yaml).map_err(|_| ComposeError::NoYaml)?;
            copy_extensions(&extended, &mut model);
        }
        Ok((model, warnings))
    }

    /// Returns a variable as Compose finds it, in the environment or in `.env` of the project's `folder`.
    pub(super) fn variable(&self, folder: &Path, name: &str) -> Option<String> {
        // Compose resolves a tiny project whose only label is that variable.
        let probe =
            json!({ "services": { "a": { "image": "a", "labels": { "value": format!("${{{name}?}}") } } } });
        let mut command = self.command_without_project();
        command.args(["--project-name=a", "--file=-", "--project-directory"]).arg(folder);
        let (text, _) = run_config(command, "--format=json", &probe.to_string()).ok()?;
        let model: Value = serde_json::from_str(&text).ok()?;
        model["services"]["a"]["labels"]["value"].as_str().map(str::to_owned)
    }
}

/// Copies each `x-swell` to the same place in `model`. One in a wrong place is refused later.
fn copy_extensions(extended: &Value, model: &mut Value) {
    match model {
        Value::Object(table) => {
            for (key, inner) in &mut *table {
                copy_extensions(&extended[key], inner);
            }
            if let Some(block) = extended.get(EXTENSION) {
                table.insert(EXTENSION.to_owned(), block.clone());
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                copy_extensions(&extended[index], item);
            }
        }
        _ => {}
    }
}

/// Runs `compose config`. Returns the project and the warnings, or why it failed.
fn run_config(
    mut command: Command,
    format: &str,
    input: &str,
) -> Result<(String, Vec<String>), ComposeError> {
    command.args(["config", format]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A Compose that does not read its input says why itself.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;

    let mut messages: Vec<String> = String::from_utf8_lossy(&output.stderr)
        .lines()
        .map(message_of)
        .filter(|line| !line.is_empty() && !line.contains("`version` is obsolete"))
        .collect();
    messages.dedup();
    if !output.status.success() {
        return Err(ComposeError::Failed { messages });
    }

    // Its output can be read as a Compose file again, so each dollar sign is doubled.
    let text = String::from_utf8_lossy(&output.stdout).replace("$$", "$");
    Ok((text, messages))
}

/// Returns the message of a line like `time="…" level=warning msg="…"`.
fn message_of(line: &str) -> String {
    let quoted = line.split_once(" msg=").and_then(|(_, rest)| serde_json::from_str::<String>(rest).ok());
    literal(quoted.as_deref().unwrap_or(line).trim())
}
