//! Looks for the programs that a definition expects of the machine.

use std::path::{Component, Path, PathBuf};

use groundswell_release::definition::Definition;
use groundswell_running::service::tool;
use groundswell_storage::listing::paths_in;

use crate::unfit::Unfit;

/// Fails unless the machine has all of `needs_programs`.
pub(crate) fn check_needed(definition: &Definition) -> Result<(), Unfit> {
    definition.needs_programs.iter().try_for_each(|program| check(program))
}

/// Fails if the service's command begins with a program that only the machine could have, and that it lacks.
pub(crate) fn check_command(definition: &Definition) -> Result<(), Unfit> {
    let is_contained = definition.container().is_some() || definition.image().is_some();
    let has_own_path = definition.environment.contains_key("PATH")
        || definition.build.as_ref().is_some_and(|build| build.dependencies.is_some());
    if is_contained || has_own_path || definition.installs.is_machine_wide() {
        return Ok(());
    }
    let Some(program) = definition.runs.command().and_then(<[String]>::first) else { return Ok(()) };
    let is_in_release = program.contains('/') && !program.starts_with('/');
    if is_in_release || program.contains('$') {
        return Ok(());
    }
    check(program)
}

fn check(program: &str) -> Result<(), Unfit> {
    let is_found = if program.starts_with('/') {
        matching(Path::new(program)).iter().any(|path| path.is_file())
    } else {
        tool::find(program).is_some()
    };
    if is_found {
        return Ok(());
    }
    Err(Unfit::NoProgram(program.to_owned()))
}

/// Returns the paths that a pattern may stand for.
fn matching(pattern: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern.components() {
        paths = if part == Component::Normal("*".as_ref()) {
            paths.iter().flat_map(|folder| paths_in(folder)).collect()
        } else {
            paths.iter().map(|folder| folder.join(part)).collect()
        };
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_directory_that_has_the_program() {
        let root = tempfile::tempdir().unwrap();
        let text = format!("needs_programs = ['sh', '{}/*/bin/server']", root.path().display());
        let definition = Definition::parse(&text).unwrap();
        std::fs::create_dir_all(root.path().join("15/bin")).unwrap();
        std::fs::create_dir_all(root.path().join("17/bin")).unwrap();
        assert!(check_needed(&definition).unwrap_err().to_string().contains("*/bin/server"));

        std::fs::write(root.path().join("17/bin/server"), "").unwrap();
        check_needed(&definition).unwrap();
    }

    #[test]
    fn only_a_command_that_the_release_cannot_bring_is_looked_for() {
        let passes = |text: &str| check_command(&Definition::parse(text).unwrap()).is_ok();
        assert!(passes("run = ['sh', 'run.sh']"));
        assert!(passes("run = ['./server']"));
        assert!(passes("run = ['no-such-server']\nenvironment.PATH = 'bin'"));
        assert!(!passes("run = ['no-such-server']"));
        assert!(!passes("run = ['/no/such/server']"));
    }
}
