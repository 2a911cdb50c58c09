//! Reads a Procfile as Heroku does: each line names a command for a shell, and of two with one name the last counts.

use std::path::Path;

use super::shell::{self, Step};
use super::{Candidate, Evidence, Recognised};
use crate::files::read_or_empty;

const NODE_PROGRAMS: [&str; 9] = ["node", "npm", "npx", "yarn", "pnpm", "bun", "next", "tsx", "ts-node"];
const PYTHON_PROGRAMS: [&str; 8] =
    ["python", "python3", "gunicorn", "uvicorn", "daphne", "hypercorn", "flask", "celery"];

/// A project's Procfile, which is empty if there is none.
#[derive(Default)]
pub(super) struct Procfile {
    /// The command of the process `web`, or else of the first.
    pub(super) main: Vec<Step>,
    pub(super) release: Vec<Step>,
    name: String,
    others: Vec<String>,
}

struct Process {
    name: String,
    steps: Vec<Step>,
}

fn parse_line(line: &str) -> Option<Process> {
    let (name, command) = line.split_once(':')?;
    let name = name.trim().to_lowercase();
    let is_name = !name.is_empty()
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter));
    let steps = shell::parse(command);
    if !is_name || steps.is_empty() {
        return None;
    }
    Some(Process { name, steps })
}

impl Procfile {
    pub(super) fn read(folder: &Path) -> Self {
        let mut procfile = Self::default();
        let mut processes: Vec<Process> = Vec::new();
        for process in read_or_empty(folder, "Procfile").lines().filter_map(parse_line) {
            if process.name == "release" {
                procfile.release = process.steps;
                continue;
            }
            processes.retain(|earlier| earlier.name != process.name);
            processes.push(process);
        }
        if processes.is_empty() {
            return procfile;
        }
        let index = processes.iter().position(|process| process.name == "web").unwrap_or(0);
        let main = processes.remove(index);
        procfile.name = main.name;
        procfile.main = main.steps;
        procfile.others = processes.into_iter().map(|process| process.name).collect();
        procfile
    }

    pub(super) fn runs_node(&self) -> bool {
        self.main.last().is_some_and(|step| step.is_any(&NODE_PROGRAMS))
    }

    pub(super) fn runs_python(&self) -> bool {
        self.main.last().is_some_and(|step| step.is_any(&PYTHON_PROGRAMS))
    }

    /// Records that `found` is the main process, and names the others.
    pub(super) fn describe(&self, found: &mut Recognised) {
        found.what = format!("the process {} of a Procfile", self.name);
        found.has_no_port = self.name != "web";
        for name in &self.others {
            found.note(format!(
                "{name} of the Procfile needs a definition of its own: copy this one, and use `swell deploy --definition FILE`"
            ));
        }
    }

    /// Returns the main process as it stands, with nothing built for it.
    pub(super) fn candidate(&self) -> Option<Candidate> {
        if self.main.is_empty() {
            return None;
        }
        let mut found = Recognised { run: shell::command(&self.main), ..Recognised::default() };
        if !self.release.is_empty() {
            found.migrate = Some(shell::command(&self.release));
        }
        self.describe(&mut found);
        Some(Candidate::new("procfile", Evidence::Command, found))
    }
}
