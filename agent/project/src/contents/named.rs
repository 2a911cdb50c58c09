//! Warns of files that the definition names and that the release lacks, such as weights that git ignores.
//!
//! They are not taken along, since an ignored file may hold a developer's own settings or data.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use groundswell_release::contents::name_some;
use groundswell_release::definition::Definition;
use groundswell_release::ignoring::{IGNORE_FILE, Ignoring};

use super::copier::is_private;
use super::{Sources, conventions};
use crate::context::Context;

pub(crate) fn warn_of_missing(context: &Context<'_>, sources: &Sources, tree: &Path) -> Option<String> {
    let account = sources.account.borrow();
    let mut wanted = BTreeSet::new();
    for named in possible_paths(context.definition) {
        let path = context.project.join(named);
        wanted.extend(account.ignored.iter().filter(|ignored| ignored.starts_with(&path)).cloned());
        // Any other folder may only happen to be called like a word of the command.
        if path.is_file() || (path.is_dir() && sources.git_ignores(&path)) {
            wanted.insert(path);
        }
    }

    let mut missing = Vec::new();
    for path in &wanted {
        let Ok(relative) = path.strip_prefix(context.project) else { continue };
        if tree.join(relative).symlink_metadata().is_ok() || sources.is_reported_as_doubtful(path) {
            continue;
        }
        // A pattern like `data/` matches only a folder, so a file in it is asked for.
        let file = if path.is_dir() { relative.join("file") } else { relative.to_owned() };
        let stays_on_purpose = Ignoring::new(context.project).hides(&file)
            || is_private(path)
            || conventions::is_cache(path, path.is_dir());
        if !stays_on_purpose {
            missing.push(relative.display().to_string());
        }
    }
    if missing.is_empty() {
        return None;
    }
    Some(format!(
        "it leaves out {}, which the definition refers to: name that in `files` of [build] if the program needs it, \
         else in {IGNORE_FILE}",
        name_some(&missing)
    ))
}

/// Returns the words of `run` and `[environment]` that could be paths within the project.
fn possible_paths(definition: &Definition) -> Vec<PathBuf> {
    let run = definition.runs.command().unwrap_or_default();
    let mut paths = Vec::new();
    for text in run.iter().chain(definition.environment.values()) {
        for word in text.split([' ', '=', ',', '"', '\'']).chain([text.as_str()]) {
            let word = word.trim_start_matches("${SWELL_SLOT}/").trim_start_matches("./");
            let path = Path::new(word);
            if !word.is_empty() && path.components().all(|part| matches!(part, Component::Normal(_))) {
                paths.push(path.to_owned());
            }
        }
    }
    paths
}
