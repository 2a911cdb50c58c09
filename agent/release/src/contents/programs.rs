//! Finds the programs of a tree that the fleet's machines could not start, as far as their first bytes tell.
//!
//! Unless its tree is for a platform, nothing says what the machines are. So a program is held against its predecessor in the release that they run, and
//! without one against this machine: whoever builds for another processor on purpose hears of it only once.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use groundswell_delta::{ListedKind, ReadTree};
use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::probe::ProbeAction;

use crate::definition::Definition;
use crate::disk::{open_regular, read_bounded};
use crate::tree_files::Directory;

/// Linkers put the loader's name right after the headers. `patchelf` may move it, so that is read where it is.
const HEAD_BYTES: u64 = 4_096;
const PATH_BYTES_MAX: usize = 4_096;
/// Of the programs that no command names, this many are looked at.
const OTHERS_MAX: usize = 64;
const PT_INTERP: u64 = 3;
/// ELF's numbers, with Rust's names and those of platforms.
const PROCESSORS: [(u64, &str, &str); 9] = [
    (3, "x86", "386"),
    (8, "mips", "mips"),
    (21, "powerpc64", "ppc64le"),
    (22, "s390x", "s390x"),
    (40, "arm", "arm"),
    (62, "x86_64", "amd64"),
    (183, "aarch64", "arm64"),
    (243, "riscv64", "riscv64"),
    (258, "loongarch64", "loong64"),
];
/// What lies in these belongs to one machine's users, package store or build service.
const PRIVATE_FOLDERS: [&str; 8] =
    ["/home", "/root", "/Users", "/tmp", "/nix/store", "/gnu/store", "/opt/homebrew", "/opt/hostedtoolcache"];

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

/// Reads up to so many bytes of a file, from an offset.
pub type ReadPart<'a> = &'a dyn Fn(u64, u64) -> Option<Vec<u8>>;
/// The same for a path in the release that the machines run.
pub type ReadEarlier<'a> = &'a dyn Fn(&str, u64, u64) -> Option<Vec<u8>>;

#[derive(Debug, PartialEq, Eq)]
enum Program {
    Elf {
        processor: u64,
        loader: Option<String>,
    },
    /// Its first line, without `#!`.
    Script(String),
    /// A byte order mark hides the `#!`.
    MarkedScript,
    /// For this other operating system.
    Foreign(&'static str),
    Unknown,
}

impl Program {
    fn read(part: ReadPart<'_>) -> Option<Self> {
        let head = part(0, HEAD_BYTES)?;
        Some(match head.as_slice() {
            [0x7f, b'E', b'L', b'F', ..] => Self::read_elf(&head, part).unwrap_or(Self::Unknown),
            [b'#', b'!', rest @ ..] => {
                Self::Script(String::from_utf8_lossy(rest.split(|byte| *byte == b'\n').next()?).into_owned())
            }
            [0xef, 0xbb, 0xbf, b'#', b'!', ..] | [0xff, 0xfe, b'#', 0, b'!', ..] => Self::MarkedScript,
            [0xcf | 0xce, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, 0, 0, 0, ..=9, ..] => {
                Self::Foreign("macOS")
            }
            // Portable executables that are shell scripts too begin with `MZqFpD`.
            [b'M', b'Z', 0x90 | b'x' | b'P', ..] => Self::Foreign("Windows"),
            _ => Self::Unknown,
        })
    }

    fn read_elf(head: &[u8], part: ReadPart<'_>) -> Option<Self> {
        let is_wide = *head.get(4)? == 2;
        let is_big_endian = *head.get(5)? == 2;
        let number = |at: u64, bytes: usize| {
            let field = head.get(usize::try_from(at).ok()?..)?.get(..bytes)?.iter();
            let add = |sum: u64, byte: &u8| sum << 8 | u64::from(*byte);
            Some(if is_big_endian { field.fold(0, add) } else { field.rev().fold(0, add) })
        };
        // Offsets of e_phoff and e_phentsize, then of p_offset and p_filesz.
        let (word, table, entry, offset, size) =
            if is_wide { (8, 32, 54, 8, 32) } else { (4, 28, 42, 4, 16) };
        let loader = || {
            let first = number(table, word)?;
            let each = number(entry, 2)?;
            let mut headers = (0..number(entry + 2, 2)?).map(|index| first.saturating_add(index * each));
            let header = headers.find(|at| number(*at, 4) == Some(PT_INTERP))?;
            let name = part(number(header + offset, word)?, number(header + size, word)?.min(HEAD_BYTES))?;
            Some(String::from_utf8_lossy(name.split(|byte| *byte == 0).next()?).into_owned())
        };
        Some(Self::Elf { processor: number(18, 2)?, loader: loader() })
    }

    fn processor(&self) -> Option<String> {
        let Self::Elf { processor, .. } = self else { return None };
        let known = PROCESSORS.iter().find(|(number, ..)| number == processor);
        Some(known.map_or_else(|| format!("number {processor}"), |(_, name, _)| (*name).to_owned()))
    }

    /// What the kernel starts in its place.
    fn interpreter(&self) -> Option<&str> {
        match self {
            Self::Elf { loader, .. } => loader.as_deref(),
            Self::Script(line) => line.split_whitespace().next(),
            _ => None,
        }
    }
}

fn read_part(path: &Path, offset: u64, bytes: u64) -> Option<Vec<u8>> {
    let mut file = open_regular(path).ok()?;
    let mut part = Vec::new();
    std::io::Seek::seek(&mut file, std::io::SeekFrom::Start(offset)).ok()?;
    file.take(bytes).read_to_end(&mut part).ok().map(|_| part)
}

fn fatal(why: String, todo: &'static str) -> Option<Finding> {
    Some(Finding { is_fatal: true, why, todo })
}

fn doubt(why: String, todo: &'static str) -> Option<Finding> {
    Some(Finding { is_fatal: false, why, todo })
}

/// Looks at the programs that the definition and the plan name. Those beside them, which a script or an `agent.toml`
/// may start, only raise doubts.
pub fn check(
    (tree, platform): (&Path, &str),
    definition: Option<&Definition>,
    plan: &Plan,
    earlier: ReadEarlier<'_>,
) -> Vec<Finding> {
    let is_in_image = definition.is_some_and(|one| one.container().is_some());
    let Some(tree) = tree.canonicalize().ok().filter(|_| !is_in_image) else { return Vec::new() };
    let checker = Checker { tree: &tree, platform, earlier };
    let mut programs = BTreeMap::new();
    let mut findings = Vec::new();
    // Files alone, a container and a system are not started as they are.
    if definition.is_none_or(|one| one.runs.command().is_some()) {
        programs.extend(executables_at_top(&tree).into_iter().map(|path| (path, false)));
    }
    let defined = definition.into_iter().flat_map(Definition::commands).map(|(_, words)| words);
    for words in defined.chain(of_plan(plan)) {
        let Some(first) = words.first() else { continue };
        programs.extend(checker.in_tree(first).map(|path| (path, true)));
        findings.extend(checker.check_command(first, words.get(1)));
    }
    let mut has_doubted_others = false;
    for (path, is_named) in programs {
        match checker.check_program(&path, is_named) {
            Some(found) if is_named => findings.push(found),
            Some(found) if !std::mem::replace(&mut has_doubted_others, true) => {
                findings.push(Finding { is_fatal: false, ..found });
            }
            _ => {}
        }
    }
    findings.dedup();
    findings
}

/// The commands that a plan has machines run.
pub(crate) fn of_plan(plan: &Plan) -> Vec<&[String]> {
    let probes = plan.probes.iter().filter_map(|probe| match &probe.action {
        ProbeAction::Exec { command } => Some(&command[..]),
        _ => None,
    });
    let rules = plan.rules.iter().filter_map(|rule| match &rule.metric {
        Metric::Command { command, .. } => Some(&command[..]),
        _ => None,
    });
    let checks = plan.rings.iter().filter_map(|ring| Some(&ring.check.as_ref()?.command[..]));
    probes.chain(rules).chain(checks).collect()
}

/// Those in the tree's own folder and in `bin`.
fn executables_at_top(tree: &Path) -> Vec<String> {
    let listed = Directory::open_source(tree).and_then(|files| files.list()).unwrap_or_default();
    let at_top = listed.iter().filter(|entry| {
        entry.kind == ListedKind::File { executable: true }
            && entry.path.parent().is_none_or(|name| name == "bin")
    });
    let mut paths: Vec<String> = at_top.map(|entry| entry.path.as_str().to_owned()).collect();
    paths.sort();
    paths.truncate(OTHERS_MAX);
    paths
}

struct Checker<'a> {
    /// Without links.
    tree: &'a Path,
    /// Empty if the tree is for all machines.
    platform: &'a str,
    earlier: ReadEarlier<'a>,
}

impl Checker<'_> {
    /// The file that a word of a command means, from the top of the tree.
    fn in_tree(&self, word: &str) -> Option<String> {
        let name = word.trim_start_matches("${SWELL_SLOT}/");
        let real = self
            .tree
            .join(name)
            .canonicalize()
            .ok()
            .filter(|_| word.contains('/') && !name.starts_with('/'))?;
        Some(real.strip_prefix(self.tree).ok()?.to_str()?.to_owned())
    }

    fn is_built_here(&self, path: &Path) -> bool {
        // A virtual environment's `python` is itself a link to elsewhere.
        path.is_absolute()
            && path
                .parent()
                .and_then(|one| one.canonicalize().ok())
                .is_some_and(|one| one.starts_with(self.tree))
    }

    fn check_command(&self, program: &str, argument: Option<&String>) -> Option<Finding> {
        if self.is_built_here(Path::new(program)) {
            let why =
                format!("{program} is where the tree lies on this machine, and others have it elsewhere");
            return doubt(why, "begin the path with ./");
        }
        let script = argument
            .filter(|_| ["sh", "bash", "dash"].iter().any(|shell| Path::new(program).ends_with(shell)))?;
        let head = read_part(&self.tree.join(self.in_tree(&format!("./{script}"))?), 0, HEAD_BYTES)?;
        let is_crlf = head.split(|byte| *byte == b'\n').next()?.ends_with(b"\r");
        doubt(format!("{script} has Windows line ends, which a shell misreads"), LINE_ENDS)
            .filter(|_| is_crlf)
    }

    fn check_program(&self, path: &str, is_named: bool) -> Option<Finding> {
        let file = self.tree.join(path);
        let program = Program::read(&|offset, bytes| read_part(&file, offset, bytes))?;
        match &program {
            Program::Foreign(system) => {
                return fatal(
                    format!("{path} is a program for {system}, and agents run on Linux"),
                    "build it for Linux",
                );
            }
            Program::MarkedScript => {
                let why =
                    format!("{path} has a byte order mark before its #!, so it is not taken for a script");
                return fatal(why, "save it as UTF-8 without that mark");
            }
            Program::Script(line) if line.ends_with('\r') => {
                return fatal(
                    format!("{path} has Windows line ends, so its interpreter would not be found"),
                    LINE_ENDS,
                );
            }
            Program::Script(line) => {
                if let [env, first, _, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
                    && env.ends_with("/env")
                    && !first.starts_with('-')
                {
                    let why = format!(
                        "Linux hands all that follows `env` in the first line of {path} over as one word"
                    );
                    return fatal(why, "write `env -S`");
                }
            }
            Program::Unknown => {
                let why = format!("{path} is no Linux program, and has no #! line");
                return doubt(why, "begin a script with a line like #!/bin/sh").filter(|_| is_named);
            }
            Program::Elf { .. } => {}
        }
        let of_interpreter = || self.check_interpreter(path, program.interpreter()?);
        if program.processor().is_none() && of_interpreter().is_none() {
            return None;
        }
        let before = Program::read(&|offset, bytes| (self.earlier)(path, offset, bytes));
        let is_as_before = before.as_ref().is_some_and(|one| one.interpreter() == program.interpreter());
        let of_processor = check_processor((path, self.platform), &program, before.as_ref());
        // The loader of another processor is rarely on this machine.
        let found =
            of_interpreter().filter(|found| !is_as_before && (found.is_fatal || of_processor.is_none()));
        found.or(of_processor).or_else(|| self.check_environment(path))
    }

    fn check_interpreter(&self, path: &str, interpreter: &str) -> Option<Finding> {
        let at = Path::new(interpreter);
        let needs = format!("{path} is started by {}", interpreter.escape_debug());
        if at.is_relative() {
            let why = format!("{needs}, which is not in the tree, and is not looked up in PATH");
            return fatal(why, "write #!/usr/bin/env before its name")
                .filter(|_| !self.tree.join(at).is_file());
        }
        if self.is_built_here(at) {
            let why = format!("{needs}, and machines have the tree at another path");
            return fatal(why, "name the interpreter in `run`, as in [\"./venv/bin/python\", \"app.py\"]");
        }
        if is_private(at) || environment_of(at).is_some() {
            return fatal(format!("{needs}, which belongs to the machine that built it"), MACHINES_OWN);
        }
        if interpreter.contains("/ld-musl-") {
            return doubt(
                format!("{needs}, which only machines with musl have"),
                "link it statically for others",
            );
        }
        let is_missing = cfg!(target_os = "linux") && !at.exists();
        doubt(format!("{needs}, which is not on this machine"), "see that the fleet's have it")
            .filter(|_| is_missing)
    }

    /// A virtual environment's copy of Python takes its standard library from the one that made it.
    fn check_environment(&self, path: &str) -> Option<Finding> {
        let settings = environment_of(&self.tree.join(path)).filter(|_| path.contains("/python"))?;
        let home = |bytes: Vec<u8>| {
            let text = String::from_utf8(bytes).ok()?;
            let mut values = text.lines().filter_map(|line| line.split_once('='));
            values.find(|(key, _)| key.trim() == "home").map(|(_, value)| PathBuf::from(value.trim()))
        };
        let own = home(read_bounded(&settings, PATH_BYTES_MAX).ok()?).filter(|home| is_private(home))?;
        let before =
            (self.earlier)(settings.strip_prefix(self.tree).ok()?.to_str()?, 0, HEAD_BYTES).and_then(home);
        let why = format!(
            "{path} needs the Python in {}, which belongs to the machine that built it",
            own.display()
        );
        fatal(why, "make the environment with the Python that the machines have")
            .filter(|_| before != Some(own))
    }
}

const LINE_ENDS: &str = "save it with line feeds alone";
const MACHINES_OWN: &str =
    "use one that the machines have, as with #!/usr/bin/env python3, or link it statically";

fn is_private(path: &Path) -> bool {
    PRIVATE_FOLDERS.iter().any(|folder| path.starts_with(folder))
}

/// The `pyvenv.cfg` of the virtual environment that has this program.
fn environment_of(program: &Path) -> Option<PathBuf> {
    Some(program.parent()?.parent()?.join("pyvenv.cfg")).filter(|file| file.is_file())
}

fn check_processor(
    (path, platform): (&str, &str),
    program: &Program,
    before: Option<&Program>,
) -> Option<Finding> {
    let own = program.processor()?;
    if !platform.is_empty() {
        let of_platform =
            PROCESSORS.iter().find(|(.., family)| platform.split('/').next() == Some(family))?.1;
        let why = format!("{path} is built for the processor {own}, and is in the tree for {platform}");
        return doubt(why, "build it for that platform").filter(|_| own != of_platform);
    }
    let (other, whose) = match before.and_then(Program::processor) {
        Some(other) => (other, "the release before has it for"),
        None => (std::env::consts::ARCH.to_owned(), "this machine is"),
    };
    let why = format!("{path} is built for the processor {own}, and {whose} {other}");
    doubt(why, "other processors cannot start it, so give each a tree, as in --tree arm64=DIR")
        .filter(|_| own != other)
}
