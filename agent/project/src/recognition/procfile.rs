//! Reads a Procfile as Heroku does: each line names a command for a shell, and of two with one name the last counts.

use std::path::Path;

use super::shell::{self, Step};
use super::{Candidate, Evidence, FurtherProcess, Recognised};
use crate::files::read_or_empty;

const NODE_PROGRAMS: [&str; 9] = ["node", "npm", "npx", "yarn", "pnpm", "bun", "next", "tsx", "ts-node"];
const PYTHON_PROGRAMS: [&str; 8] =
    ["python", "python3", "gunicorn", "uvicorn", "daphne", "hypercorn", "flask", "celery"];
/// Heroku starts a process only when it is scaled up, so Procfiles also list commands that are run by hand.
const ONE_OFFS: [&str; 6] = ["console", "shell", "rake", "migrate", "seed", "test"];

/// A project's Procfile, which is empty if there is none.
#[derive(Default)]
pub(super) struct Procfile {
    /// The command of the process `web`, or else of the first that keeps running.
    pub(super) main: Vec<Step>,
    pub(super) release: Vec<Step>,
    name: String,
    others: Vec<Process>,
    /// The numbers of the lines that are neither a process nor a comment.
    unread_lines: Vec<usize>,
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

/// Whether a process seems to start periodic jobs, each of which a second one would repeat.
fn is_scheduler(name: &str, steps: &[Step]) -> bool {
    ["beat", "clock", "cron", "scheduler"].contains(&name) || steps.iter().any(runs_beat)
}

pub(super) fn runs_beat(step: &Step) -> bool {
    step.has("celery") && ["beat", "--beat", "-B"].iter().any(|word| step.has(word))
}

impl Procfile {
    pub(super) fn read(folder: &Path) -> Self {
        let mut procfile = Self::default();
        let mut processes: Vec<Process> = Vec::new();
        for (index, line) in read_or_empty(folder, "Procfile").lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let Some(process) = parse_line(line) else {
                procfile.unread_lines.push(index + 1);
                continue;
            };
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
        let web = processes.iter().position(|process| process.name == "web");
        let lasting = processes.iter().position(|process| !ONE_OFFS.contains(&process.name.as_str()));
        let main = processes.remove(web.or(lasting).unwrap_or(0));
        procfile.name = main.name;
        procfile.main = main.steps;
        procfile.others = processes;
        procfile
    }

    pub(super) fn runs_node(&self) -> bool {
        self.main.last().is_some_and(|step| step.is_any(&NODE_PROGRAMS))
    }

    pub(super) fn runs_python(&self) -> bool {
        self.main.last().is_some_and(|step| step.is_any(&PYTHON_PROGRAMS))
    }

    /// Records that `found` is the main process.
    pub(super) fn describe(&self, found: &mut Recognised) {
        found.what = format!("the process {} of a Procfile", self.name);
        found.has_no_port = self.name != "web";
        found.is_scheduler = is_scheduler(&self.name, &self.main);
        for number in &self.unread_lines {
            found.note(format!(
                "line {number} of the Procfile is left out: a process is `name: command` on one line, with letters, \
                 digits, - and _ in its name"
            ));
        }
    }

    /// Adds the further processes. `translate` makes a command of steps, and may add to the build.
    pub(super) fn add_others(
        &self,
        found: &mut Recognised,
        translate: impl Fn(&[Step], &mut Recognised) -> Vec<String>,
    ) {
        for Process { name, steps } in &self.others {
            if ONE_OFFS.contains(&name.as_str()) {
                found.note(format!(
                    "{name} of the Procfile is left out, since it would not keep running: use `swell run`"
                ));
                continue;
            }
            let run = translate(steps, found);
            if run.is_empty() {
                continue;
            }
            if run.concat().contains("$PORT") {
                found.note(format!("{name} of the Procfile reads $PORT: give it `ports` of its own"));
            }
            found.processes.push(FurtherProcess {
                name: name.clone(),
                run,
                is_scheduler: is_scheduler(name, steps),
            });
        }
        if !found.processes.is_empty() {
            found.note(
                "processes share no directory, so keep what they share in a database server, or in `project_folders` of [state]",
            );
        }
    }

    /// Takes the commands as they stand.
    pub(super) fn apply(&self, found: &mut Recognised) {
        if !self.release.is_empty() {
            found.migrate = Some(shell::command(&self.release));
        }
        if self.main.is_empty() {
            return;
        }
        found.run = shell::command(&self.main);
        self.describe(found);
        self.add_others(found, |steps, _| shell::command(steps));
    }

    /// Returns the main process as it stands, with nothing built for it.
    pub(super) fn candidate(&self) -> Option<Candidate> {
        if self.main.is_empty() {
            return None;
        }
        let mut found = Recognised::default();
        self.apply(&mut found);
        Some(Candidate::new("procfile", Evidence::Command, found))
    }
}
