//! Finds the programs of a tree that the fleet's machines could not start, as far as their first bytes tell.
//!
//! Unless its tree is for a platform, nothing says what the machines are. So a program is compared with its predecessor
//! in the release that they run, and without one with this machine: whoever builds for another processor on purpose
//! hears of it only once.

use std::collections::BTreeMap;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use groundswell_delta::ListedKind;
use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::ProbeAction;

use super::executable::{HEAD_BYTES, Program, processor_of_platform};
use crate::definition::Definition;
use crate::disk::{open_regular, read_bounded};
use crate::tree_files::Directory;

const PYVENV_BYTES_MAX: usize = 4_096;
const SHELLS: [&str; 3] = ["sh", "bash", "dash"];
const FIX_LINE_ENDS: &str = "save it with line feeds alone";
/// Of the programs that no command names, this many are looked at.
const UNNAMED_PROGRAMS_MAX: usize = 64;
/// What lies in these belongs to one machine's users, package store or build service.
const PRIVATE_FOLDERS: [&str; 8] =
    ["/home", "/root", "/Users", "/tmp", "/nix/store", "/gnu/store", "/opt/homebrew", "/opt/hostedtoolcache"];

/// A reason why a program may not start, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// It will not start, unless the machines are unusual. Otherwise it is a doubt.
    pub is_fatal: bool,
    pub why: String,
    pub todo: &'static str,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.why, self.todo)
    }
}

/// Reads a part of a file in the release that the machines run, given its path, an offset and the most bytes to read.
pub type ReadEarlier<'a> = &'a dyn Fn(&str, u64, u64) -> Option<Vec<u8>>;

fn read_part(path: &Path, offset: u64, bytes: u64) -> Option<Vec<u8>> {
    let mut file = open_regular(path).ok()?;
    let mut part = Vec::new();
    file.seek(SeekFrom::Start(offset)).ok()?;
    file.take(bytes).read_to_end(&mut part).ok()?;
    Some(part)
}

fn fatal(why: String, todo: &'static str) -> Finding {
    Finding { is_fatal: true, why, todo }
}

fn doubt(why: String, todo: &'static str) -> Finding {
    Finding { is_fatal: false, why, todo }
}

/// Why a file is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// A command of the definition or the plan starts it.
    Named,
    /// It is only an executable at the top of the tree or in `bin`.
    Unnamed,
}

/// Looks at the programs that the definition and the plan name. Those beside them, which a script or an `agent.toml`
/// may start, only raise doubts.
pub fn check(
    (tree, platform): (&Path, &str),
    definition: Option<&Definition>,
    plan: &Plan,
    earlier: ReadEarlier<'_>,
) -> Vec<Finding> {
    if definition.is_some_and(|definition| definition.container().is_some()) {
        return Vec::new();
    }
    let Ok(tree) = tree.canonicalize() else { return Vec::new() };
    let checker = Checker { tree: &tree, platform, earlier };

    let mut programs = BTreeMap::new();
    // Files alone, a container and a system are not started as they are.
    if definition.is_none_or(|definition| definition.runs.command().is_some()) {
        programs.extend(executables_at_top(&tree).into_iter().map(|path| (path, Usage::Unnamed)));
    }

    let mut findings = Vec::new();
    let defined = definition.into_iter().flat_map(Definition::commands).map(|(_, words)| words);
    for words in defined.chain(plan_commands(plan)) {
        let Some(program) = words.first() else { continue };
        if let Some(path) = checker.path_in_tree(program) {
            programs.insert(path, Usage::Named);
        }
        findings.extend(checker.check_command(program, words.get(1)));
    }

    let mut has_reported_unnamed = false;
    for (path, usage) in programs {
        let Some(finding) = checker.check_program(&path, usage) else { continue };
        if usage == Usage::Named {
            findings.push(finding);
        } else if !has_reported_unnamed {
            has_reported_unnamed = true;
            findings.push(Finding { is_fatal: false, ..finding });
        }
    }
    findings.dedup();
    findings
}

/// The commands that a plan has machines run.
pub(crate) fn plan_commands(plan: &Plan) -> Vec<&[String]> {
    let probes = plan.probes.iter().filter_map(|probe| match &probe.action {
        ProbeAction::Exec { command } => Some(&command[..]),
        _ => None,
    });
    let rules = plan.rules.iter().filter_map(|rule| match &rule.metric {
        Metric::Command { command, .. } => Some(&command[..]),
        _ => None,
    });
    let checks = plan.rings.iter().filter_map(|ring| ring.check.as_ref()).chain(&plan.canary.check);
    probes.chain(rules).chain(checks.map(|check| &check.command[..])).collect()
}

/// Lists the executable files in the tree's own folder and in `bin`.
fn executables_at_top(tree: &Path) -> Vec<String> {
    let listed = Directory::open_source(tree)
        .and_then(|files| files.listing_within(|folder| folder.as_str() == "bin"))
        .map(|listing| listing.found)
        .unwrap_or_default();
    let at_top = listed.iter().filter(|entry| entry.kind == ListedKind::File { executable: true });
    let mut paths: Vec<String> = at_top.map(|entry| entry.path.as_str().to_owned()).collect();
    paths.sort();
    paths.truncate(UNNAMED_PROGRAMS_MAX);
    paths
}

/// Checks the commands and programs of one tree.
struct Checker<'a> {
    /// The tree's canonical path.
    tree: &'a Path,
    /// Empty if the tree is for all machines.
    platform: &'a str,
    earlier: ReadEarlier<'a>,
}

impl Checker<'_> {
    /// Resolves a word of a command to a path from the top of the tree, if it means a file there.
    fn path_in_tree(&self, word: &str) -> Option<String> {
        let name = word.trim_start_matches("${SWELL_SLOT}/");
        if !word.contains('/') || name.starts_with('/') {
            return None;
        }
        let resolved = self.tree.join(name).canonicalize().ok()?;
        let relative = resolved.strip_prefix(self.tree).ok()?;
        relative.to_str().map(str::to_owned)
    }

    /// Whether `path` leads into the tree by the place that the tree has on this machine.
    fn is_absolute_into_tree(&self, path: &Path) -> bool {
        // Only the folder is resolved: a virtual environment's `python` is itself a link to elsewhere.
        let Some(folder) = path.parent() else { return false };
        path.is_absolute() && folder.canonicalize().is_ok_and(|folder| folder.starts_with(self.tree))
    }

    /// Checks a command's path, and the script that it hands to a shell.
    fn check_command(&self, program: &str, argument: Option<&String>) -> Option<Finding> {
        if self.is_absolute_into_tree(Path::new(program)) {
            let why =
                format!("{program} is where the tree lies on this machine, and others have it elsewhere");
            return Some(doubt(why, "begin the path with ./"));
        }
        if !SHELLS.iter().any(|shell| Path::new(program).ends_with(shell)) {
            return None;
        }

        let script = argument?;
        let path = self.path_in_tree(&format!("./{script}"))?;
        let head = read_part(&self.tree.join(path), 0, HEAD_BYTES)?;
        let first_line = head.split(|byte| *byte == b'\n').next()?;
        if !first_line.ends_with(b"\r") {
            return None;
        }
        Some(doubt(format!("{script} has Windows line endings, which a shell misreads"), FIX_LINE_ENDS))
    }

    /// Returns the finding that matters most for the program at `path`.
    fn check_program(&self, path: &str, usage: Usage) -> Option<Finding> {
        let file = self.tree.join(path);
        let program = Program::read(&|offset, bytes| read_part(&file, offset, bytes))?;
        if let Some(finding) = check_format(path, &program, usage) {
            return Some(finding);
        }

        let interpreter_finding =
            program.interpreter().and_then(|interpreter| self.check_interpreter(path, interpreter));
        if program.processor().is_none() && interpreter_finding.is_none() {
            return None;
        }

        let before = Program::read(&|offset, bytes| (self.earlier)(path, offset, bytes));
        let has_same_interpreter =
            before.as_ref().is_some_and(|before| before.interpreter() == program.interpreter());
        let processor_finding = self.check_processor(path, &program, before.as_ref());
        // The loader of another processor is rarely on this machine, so a doubt about it gives way.
        if let Some(finding) = interpreter_finding
            && !has_same_interpreter
            && (finding.is_fatal || processor_finding.is_none())
        {
            return Some(finding);
        }
        processor_finding.or_else(|| self.check_environment(path))
    }

    /// Checks that machines can have the loader or the interpreter that starts `path`.
    fn check_interpreter(&self, path: &str, interpreter: &str) -> Option<Finding> {
        let location = Path::new(interpreter);
        let needs = format!("{path} is started by {}", interpreter.escape_debug());
        if location.is_relative() {
            if self.tree.join(location).is_file() {
                return None;
            }
            let why = format!("{needs}, which is not in the tree, and is not looked up in PATH");
            return Some(fatal(why, "write #!/usr/bin/env before its name"));
        }
        if self.is_absolute_into_tree(location) {
            let why = format!("{needs}, and machines have the tree at another path");
            let todo = "name the interpreter in `run`, as in [\"./venv/bin/python\", \"app.py\"]";
            return Some(fatal(why, todo));
        }
        if is_private(location) || environment_of(location).is_some() {
            let why = format!("{needs}, which belongs to the machine that built it");
            let todo =
                "use one that the machines have, as with #!/usr/bin/env python3, or link it statically";
            return Some(fatal(why, todo));
        }
        if interpreter.contains("/ld-musl-") {
            let why = format!("{needs}, which only machines with musl have");
            return Some(doubt(why, "link it statically for others"));
        }
        if cfg!(target_os = "linux") && !location.exists() {
            let why = format!("{needs}, which is not on this machine");
            return Some(doubt(why, "see that the fleet's have it"));
        }
        None
    }

    /// Compares the program's processor with that of the tree's platform, its predecessor, or else this machine.
    fn check_processor(&self, path: &str, program: &Program, before: Option<&Program>) -> Option<Finding> {
        let own = program.processor()?;
        let platform = self.platform;
        if !platform.is_empty() {
            if own == processor_of_platform(platform)? {
                return None;
            }
            let why = format!("{path} is built for the processor {own}, and is in the tree for {platform}");
            return Some(doubt(why, "build it for that platform"));
        }

        let (other, whose) = match before.and_then(Program::processor) {
            Some(other) => (other, "the release before has it for"),
            None => (std::env::consts::ARCH.to_owned(), "this machine is"),
        };
        if own == other {
            return None;
        }
        let why = format!("{path} is built for the processor {own}, and {whose} {other}");
        Some(doubt(why, "other processors cannot start it, so give each a tree, as in --tree arm64=DIR"))
    }

    /// Checks a virtual environment's copy of Python, which takes its standard library from the one that made it.
    fn check_environment(&self, path: &str) -> Option<Finding> {
        if !path.contains("/python") {
            return None;
        }
        let settings = environment_of(&self.tree.join(path))?;
        let home = python_home(read_bounded(&settings, PYVENV_BYTES_MAX).ok()?)?;
        if !is_private(&home) {
            return None;
        }

        let settings_in_tree = settings.strip_prefix(self.tree).ok()?.to_str()?;
        let home_before = (self.earlier)(settings_in_tree, 0, HEAD_BYTES).and_then(python_home);
        if home_before.as_ref() == Some(&home) {
            return None;
        }
        let why = format!(
            "{path} needs the Python in {}, which belongs to the machine that built it",
            home.display()
        );
        Some(fatal(why, "make the environment with the Python that the machines have"))
    }
}

/// Checks that Linux can start a file of this form at all.
fn check_format(path: &str, program: &Program, usage: Usage) -> Option<Finding> {
    match program {
        Program::Foreign(system) => {
            let why = format!("{path} is a program for {system}, and agents run on Linux");
            Some(fatal(why, "build it for Linux"))
        }
        Program::MarkedScript => {
            let why = format!("{path} has a byte order mark before its #!, so it is not taken for a script");
            Some(fatal(why, "save it as UTF-8 without that mark"))
        }
        Program::Script(line) if line.ends_with('\r') => {
            let why = format!("{path} has Windows line endings, so its interpreter would not be found");
            Some(fatal(why, FIX_LINE_ENDS))
        }
        Program::Script(line) if gives_env_several_words(line) => {
            let why =
                format!("Linux hands all that follows `env` in the first line of {path} over as one word");
            Some(fatal(why, "write `env -S`"))
        }
        Program::Unknown if usage == Usage::Named => {
            let why = format!("{path} is not a Linux program, and has no #! line");
            Some(doubt(why, "begin a script with a line like #!/bin/sh"))
        }
        Program::Script(_) | Program::Unknown | Program::Elf { .. } => None,
    }
}

/// Whether a `#!` line is like `/usr/bin/env python3 -u`, without an option for `env` itself.
fn gives_env_several_words(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [program, first, _, ..] = words[..] else { return false };
    program.ends_with("/env") && !first.starts_with('-')
}

/// Reads `home` from the content of a `pyvenv.cfg`.
fn python_home(settings: Vec<u8>) -> Option<PathBuf> {
    let text = String::from_utf8(settings).ok()?;
    let mut entries = text.lines().filter_map(|line| line.split_once('='));
    let (_, home) = entries.find(|(key, _)| key.trim() == "home")?;
    Some(PathBuf::from(home.trim()))
}

fn is_private(path: &Path) -> bool {
    PRIVATE_FOLDERS.iter().any(|folder| path.starts_with(folder))
}

/// The `pyvenv.cfg` of the virtual environment that has this program.
fn environment_of(program: &Path) -> Option<PathBuf> {
    Some(program.parent()?.parent()?.join("pyvenv.cfg")).filter(|file| file.is_file())
}
