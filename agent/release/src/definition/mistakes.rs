//! A mistake in a definition, and the checks of names, paths, times and files that all its parts share.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path};
use std::time::Duration;

use crate::ignoring::{IGNORE_FILE, Ignoring};
use crate::nearest::nearest;
use crate::tree_files::is_executable;

const TIME_MAX: Duration = Duration::from_secs(86_400);

/// A dotted key, and what is wrong with it.
pub type Mistake = (String, String);

/// Each rule is whether it is broken, its key, and its message.
pub(super) fn broken(rules: &[(bool, &str, &str)]) -> Vec<Mistake> {
    rules
        .iter()
        .filter(|(is_broken, ..)| *is_broken)
        .map(|(_, key, why)| ((*key).to_owned(), (*why).to_owned()))
        .collect()
}

pub(super) fn is_name(name: &str, more: &str) -> bool {
    (1..=128).contains(&name.len())
        && !name.starts_with(['.', '-'])
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || more.contains(letter))
}

pub(super) fn goes_up(path: &Path) -> bool {
    path.components().any(|part| part == Component::ParentDir)
}

pub(super) fn is_outside(file: &Path) -> bool {
    file.is_absolute() || goes_up(file)
}

pub(super) fn bad_times(times: &[(&str, Option<Duration>)]) -> Vec<Mistake> {
    let bad = times.iter().filter(|(_, time)| time.is_some_and(|time| time.is_zero() || time > TIME_MAX));
    bad.map(|(key, _)| ((*key).to_owned(), "the time must be from 1 ms to a day".to_owned())).collect()
}

pub(super) fn missing_file(key: &str, tree: &Path, file: &Path) -> Option<Mistake> {
    Some((key.to_owned(), check_file(tree, file).err()?))
}

pub(super) fn check_program(tree: &Path, program: &str) -> Result<(), String> {
    let name = program.trim_start_matches("${SWELL_SLOT}/");
    let file = |name| tree.join(name);
    if !program.contains('/') && file(name).is_file() {
        return Err(format!("{name} would be looked up in PATH: write ./{name} for the file in the tree"));
    }
    if !program.contains('/') || name.starts_with(['/', '$']) {
        return Ok(());
    }
    check_file(tree, Path::new(name))?;
    if !file(name).metadata().is_ok_and(|found| is_executable(found.permissions().mode())) {
        return Err(format!("{name} is not executable: run `chmod +x` on it"));
    }
    let mut head = Vec::new();
    std::fs::File::open(file(name))
        .and_then(|file| file.take(256).read_to_end(&mut head))
        .map_err(|error| format!("{name}: {error}"))?;
    match head.split(|byte| *byte == b'\n').next() {
        Some([b'#', b'!', .., b'\r']) => {
            Err(format!("{name} has Windows line ends, so its interpreter would not be found"))
        }
        _ => Ok(()),
    }
}

fn check_file(tree: &Path, file: &Path) -> Result<(), String> {
    let shown = file.display();
    let path = tree.join(file);
    match (path.canonicalize(), tree.canonicalize()) {
        (Ok(real), Ok(root))
            if !real.starts_with(&root) || path.read_link().is_ok_and(|target| target.is_absolute()) =>
        {
            Err(format!(
                "{shown} leads out of the tree, to {}: put the file there, or name it by its whole path",
                real.display()
            ))
        }
        (Ok(real), Ok(root))
            if [file, real.strip_prefix(&root).unwrap_or(file)]
                .iter()
                .any(|one| Ignoring::new(tree).hides(one)) =>
        {
            Err(format!("{shown} would be left out of the release: take it out of {IGNORE_FILE}"))
        }
        (Ok(real), _) if real.is_file() => Ok(()),
        _ => {
            let beside =
                path.parent().and_then(|folder| folder.read_dir().ok()).into_iter().flatten().flatten();
            let names: Vec<String> = beside
                .filter(|entry| entry.path().is_file())
                .filter_map(|entry| entry.file_name().into_string().ok())
                .collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let near = nearest(&file.file_name().unwrap_or_default().to_string_lossy(), &names);
            Err(format!(
                "the tree has no file {shown}{}",
                near.map(|near| format!(": did you mean {near}?")).unwrap_or_default()
            ))
        }
    }
}
