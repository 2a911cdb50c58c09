//! What a machine without a distribution lacks, such as the agent's own image.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_release::definition::Definition;

use crate::unfit::Unfit;

const OTHERS_WRITE: u32 = 0o002;

/// Whether every user may write to `/tmp`. An image that is built without a shell cannot set that.
pub(crate) fn has_shared_tmp() -> bool {
    std::fs::metadata("/tmp").is_ok_and(|folder| folder.mode() & OTHERS_WRITE != 0)
}

/// Refuses a definition whose commands need a shell, if this machine has none.
pub(crate) fn check_commands(definition: &Definition) -> Result<(), Unfit> {
    if !needs_shell(definition) || Path::new("/bin/sh").exists() {
        return Ok(());
    }
    Err(Unfit::NoShell)
}

fn needs_shell(definition: &Definition) -> bool {
    // A container brings its own.
    if definition.container().is_some() || definition.image().is_some() {
        return false;
    }
    for (_, words) in definition.commands() {
        if matches!(words.first().map(String::as_str), Some("sh" | "bash" | "/bin/sh" | "/bin/bash")) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::parse_definition;

    #[test]
    fn a_line_of_a_procfile_needs_a_shell_and_a_program_does_not() {
        let needs = |text: &str| needs_shell(&parse_definition(Some(text)).unwrap().unwrap());
        assert!(needs("run = ['sh', '-c', './migrate && exec ./server']"));
        assert!(!needs("run = ['./server']"));
    }
}
