//! Tells whether a build has used a variable, so that its files are right for only one of that variable's values.
//!
//! A build can do anything with a value, so this goes by traces: in the variable's name, the build's command, the
//! project's sources and the built files.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use groundswell_release::build::PlatformTree;
use groundswell_release::definition::{PYTHON_PACKAGES, RUNTIME_FOLDER};
use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use ignore::WalkBuilder;
use memchr::memmem;

use crate::git;

/// Bundlers write the variables that begin so into the code for browsers.
const INLINED_PREFIXES: [&str; 8] =
    ["VITE_", "NEXT_PUBLIC_", "REACT_APP_", "VUE_APP_", "GATSBY_", "EXPO_PUBLIC_", "NG_APP_", "ELM_APP_"];
const BUNDLED_ENDINGS: [&str; 11] =
    ["js", "jsx", "mjs", "cjs", "ts", "tsx", "mts", "vue", "svelte", "astro", "html"];
/// These hold what was installed, and not built.
const PACKAGE_FOLDERS: [&str; 3] = ["node_modules", PYTHON_PACKAGES, RUNTIME_FOLDER];
/// Almost every program has these words, whatever it was built with.
const COMMON_VALUES: [&str; 15] = [
    "true",
    "false",
    "none",
    "null",
    "trace",
    "debug",
    "info",
    "warn",
    "warning",
    "error",
    "test",
    "development",
    "production",
    "localhost",
    "127.0.0.1",
];
const VALUE_BYTES_MIN: usize = 4;
/// A shorter number is found by chance.
const DIGITS_MIN: usize = 6;
/// A value of this length is hardly a part of another word. That matters, since compilers store texts without gaps.
const UNMISTAKABLE_BYTES: usize = 12;
const SOURCE_BYTES_MAX: usize = 4 << 20;
const WINDOW_BYTES: u64 = 16 << 20;
/// Windows overlap by more than the longest value.
const OVERLAP_BYTES: usize = 128 << 10;

/// Why a variable counts as built in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trace {
    Prefix(&'static str),
    Command,
    Script(PathBuf),
    /// This built file holds the value.
    Value(PathBuf),
    /// This source reads the variable, and no built file does.
    Source(PathBuf),
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prefix(prefix) => {
                write!(f, "builds write variables that begin with {prefix} into their files")
            }
            Self::Command => write!(f, "the build's command uses it"),
            Self::Script(path) => write!(f, "the build's {} uses it", path.display()),
            Self::Value(path) => write!(f, "its value is in the built file {}", path.display()),
            Self::Source(path) => write!(f, "{} reads it, and the built files no longer do", path.display()),
        }
    }
}

/// A variable to look for.
pub struct Suspect {
    pub name: String,
    /// The build got this value, if any.
    pub value: Option<String>,
}

/// The build of a project.
pub struct Inspection<'a> {
    pub command: &'a str,
    /// The project's folder, if that is at hand.
    pub project: Option<&'a Path>,
    /// The built files. There are none before the build.
    pub trees: &'a [PlatformTree],
}

impl Inspection<'_> {
    /// Returns the name of one of the variables that the build uses, and what shows that.
    pub fn find<'s>(&self, suspects: &'s [Suspect]) -> Result<Option<(&'s str, Trace)>, Problem> {
        for Suspect { name, .. } in suspects {
            if let Some(trace) = self.trace_in_command(name) {
                return Ok(Some((name, trace)));
            }
        }
        if suspects.is_empty() || self.trees.is_empty() {
            return Ok(None);
        }

        let committed = self.project.map(committed_files).unwrap_or_default();
        let mut read_when_running = BTreeSet::new();
        for tree in self.trees {
            for path in files_in(WalkBuilder::new(&tree.path).standard_filters(false)) {
                let inside = path.strip_prefix(&tree.path).unwrap_or(&path);
                let holder = search(&path, suspects, &mut read_when_running);
                let Some(name) = holder.map_err(|error| Problem::reading(&path, &error))? else { continue };
                let is_source = committed.contains(inside) && self.is_as_in_project(&path, inside);
                if !is_source && inside != Path::new(DEFINITION_FILE) {
                    return Ok(Some((name, Trace::Value(inside.to_owned()))));
                }
            }
        }

        let mut names: Vec<&str> = suspects.iter().map(|suspect| suspect.name.as_str()).collect();
        names.retain(|name| !read_when_running.contains(name));
        Ok(self.find_in_sources(&names))
    }

    fn trace_in_command(&self, name: &str) -> Option<Trace> {
        if let Some(prefix) = INLINED_PREFIXES.into_iter().find(|prefix| name.starts_with(prefix)) {
            return Some(Trace::Prefix(prefix));
        }
        if is_expanded_in(self.command.as_bytes(), name) {
            return Some(Trace::Command);
        }
        for script in scripts_of(self.command) {
            let text = read_bounded(&self.project?.join(script), SOURCE_BYTES_MAX).unwrap_or_default();
            if is_expanded_in(&text, name) {
                return Some(Trace::Script(script.into()));
            }
        }
        None
    }

    fn is_as_in_project(&self, built: &Path, inside: &Path) -> bool {
        let Some(project) = self.project else { return false };
        match (read_bounded(&project.join(inside), SOURCE_BYTES_MAX), read_bounded(built, SOURCE_BYTES_MAX)) {
            (Ok(source), Ok(built)) => source == built,
            _ => false,
        }
    }

    /// Finds code for a bundler that reads one of these variables.
    fn find_in_sources<'s>(&self, names: &[&'s str]) -> Option<(&'s str, Trace)> {
        let project = self.project?;
        for path in files_in(&mut WalkBuilder::new(project)) {
            let ending = path.extension().unwrap_or_default();
            if !BUNDLED_ENDINGS.iter().any(|bundled| ending == *bundled) {
                continue;
            }
            let text = read_bounded(&path, SOURCE_BYTES_MAX).unwrap_or_default();
            if let Some(name) = names.iter().find(|name| has_word(&text, &format!("env.{name}"))) {
                return Some((name, Trace::Source(path.strip_prefix(project).unwrap_or(&path).to_owned())));
            }
        }
        None
    }
}

/// Returns the programs that the steps of a command run, some of which may be scripts of the project.
fn scripts_of(command: &str) -> impl Iterator<Item = &str> {
    let is_program =
        |word: &&str| !["sh", "bash", "."].contains(word) && !word.starts_with('-') && !word.contains('=');
    command.split(['&', '|', ';', '\n']).filter_map(move |step| step.split_whitespace().find(is_program))
}

/// Returns the files that are as git has them, so that no build has written them.
fn committed_files(project: &Path) -> BTreeSet<PathBuf> {
    let list = |arguments| -> Option<BTreeSet<PathBuf>> {
        let records = git::records(project, arguments).ok()?;
        Some(records.iter().map(|path| PathBuf::from(OsStr::from_bytes(path))).collect())
    };
    match (list("ls-files -z"), list("ls-files -z --modified")) {
        (Some(tracked), Some(modified)) => &tracked - &modified,
        _ => BTreeSet::new(),
    }
}

fn files_in(walk: &mut WalkBuilder) -> impl Iterator<Item = PathBuf> + use<> {
    walk.filter_entry(|entry| PACKAGE_FOLDERS.iter().all(|folder| entry.file_name() != *folder));
    let entries = walk.sort_by_file_name(Ord::cmp).build().filter_map(Result::ok);
    entries
        .filter(|entry| entry.file_type().is_some_and(|kind| kind.is_file()))
        .map(ignore::DirEntry::into_path)
}

/// Returns a variable whose value the file holds, and adds to `named` those whose names it holds.
fn search<'s>(
    path: &Path,
    suspects: &'s [Suspect],
    named: &mut BTreeSet<&'s str>,
) -> io::Result<Option<&'s str>> {
    let mut file = File::open(path)?;
    let mut holder = None;
    let mut window = Vec::new();
    while file.by_ref().take(WINDOW_BYTES).read_to_end(&mut window)? > 0 {
        for Suspect { name, value } in suspects {
            if memmem::find(&window, name.as_bytes()).is_some() {
                named.insert(name);
            }
            if value.as_ref().is_some_and(|value| holds_value(&window, name, value)) {
                holder = Some(name.as_str());
            }
        }
        window.drain(..window.len().saturating_sub(OVERLAP_BYTES));
    }
    Ok(holder)
}

fn holds_value(content: &[u8], name: &str, value: &str) -> bool {
    if value.is_empty() {
        return false;
    }
    if is_assigned(content, name, value) {
        return true;
    }
    if is_common(value) {
        return false;
    }
    if value.len() >= UNMISTAKABLE_BYTES {
        // JSON may escape slashes.
        let spellings = [value.to_owned(), value.replace('/', "\\/")];
        return spellings.iter().any(|spelling| memmem::find(content, spelling.as_bytes()).is_some());
    }
    // Code that reads the variable when it runs may well compare it with a word.
    has_word(content, value) && !has_word(content, name)
}

fn is_common(value: &str) -> bool {
    let is_small_number = value.len() < DIGITS_MIN && value.parse::<f64>().is_ok();
    let is_usual_word = COMMON_VALUES.iter().any(|word| value.eq_ignore_ascii_case(word));
    value.len() < VALUE_BYTES_MIN || is_small_number || is_usual_word
}

/// Finds `NAME=value` or `"NAME": "value"`, as in a file of settings that a build has written.
fn is_assigned(content: &[u8], name: &str, value: &str) -> bool {
    let spellings = ["", "\"", "'"].map(|quote| format!("{quote}{value}"));
    after_words(content, name).any(|rest| {
        let rest = rest.strip_prefix(b"\"").unwrap_or(rest).trim_ascii_start();
        let Some((b'=' | b':', rest)) = rest.split_first() else { return false };
        let rest = rest.trim_ascii_start();
        let mut after_value = spellings.iter().filter_map(|spelling| rest.strip_prefix(spelling.as_bytes()));
        after_value.any(|after| !after.first().is_some_and(is_in_word))
    })
}

/// Whether a shell would expand the variable in `script`.
fn is_expanded_in(script: &[u8], name: &str) -> bool {
    has_word(script, &format!("${name}")) || has_word(script, &format!("${{{name}"))
}

fn has_word(content: &[u8], word: &str) -> bool {
    after_words(content, word).next().is_some()
}

/// Returns what follows each occurrence of `word` that is no part of a longer one.
fn after_words<'c>(content: &'c [u8], word: &str) -> impl Iterator<Item = &'c [u8]> {
    let begins_with_letter = word.as_bytes().first().is_some_and(is_in_word);
    memmem::find_iter(content, word.as_bytes()).filter_map(move |at| {
        let rest = &content[at + word.len()..];
        let continues_word = begins_with_letter && content[..at].last().is_some_and(is_in_word);
        if continues_word || rest.first().is_some_and(is_in_word) { None } else { Some(rest) }
    })
}

fn is_in_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_'
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Looks for one variable. Paths that begin with `built/` are those of built files.
    fn trace(command: &str, files: &[(&str, &str)], name: &str, value: &str) -> Option<Trace> {
        let folder = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = folder.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let trees = [PlatformTree { platform: String::new(), path: folder.path().join("built") }];
        let project = folder.path().join("project");
        let suspects = [Suspect { name: name.to_owned(), value: Some(value.to_owned()) }];
        let found = Inspection { command, project: Some(&project), trees: &trees }.find(&suspects).unwrap();
        found.map(|(_, trace)| trace)
    }

    #[test]
    fn a_build_is_found_out_by_the_name_its_command_its_files_or_its_sources() {
        assert_eq!(trace("make", &[], "VITE_BETA", "1"), Some(Trace::Prefix("VITE_")));
        assert_eq!(trace("make x=a${BETA:-0}", &[], "BETA", "1"), Some(Trace::Command));
        let script = [("project/build.sh", "test $BETA = 1")];
        assert_eq!(
            trace("true && sh -e build.sh", &script, "BETA", "1"),
            Some(Trace::Script("build.sh".into()))
        );
        let sources = [("project/a.ts", "if (process.env.BETA) x()"), ("built/a.js", "x()")];
        assert_eq!(trace("make", &sources, "BETA", "1"), Some(Trace::Source("a.ts".into())));

        for (text, value) in [
            ("usehttps://staging.examplefor", "https://staging.example"),
            (r"https:\/\/staging.example", "https://staging.example"),
            ("<p>staging</p>", "staging"),
            (r#"{ "BETA": "true" }"#, "true"),
        ] {
            assert_eq!(
                trace("make", &[("built/a", text)], "BETA", value),
                Some(Trace::Value("a".into())),
                "{text}"
            );
        }
    }

    #[test]
    fn a_variable_that_is_read_when_the_program_runs_is_not_built_in() {
        let code = "if (process.env.STAGE == 'staging') console.debug(4)";
        let files = [
            ("project/a.js", code),
            ("project/run.sh", "echo $STAGE"),
            ("built/a.js", code),
            ("built/b.js", "stagingArea = 'debug'"),
            ("built/node_modules/c.js", "'staging'"),
        ];
        for value in ["staging", "debug", "4", ""] {
            assert_eq!(trace("cp run.sh $STAGES", &files, "STAGE", value), None, "{value}");
        }
    }
}
