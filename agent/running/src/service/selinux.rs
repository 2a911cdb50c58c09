//! Labels the programs that systemd starts from the data folder.
//!
//! Policies let systemd execute nothing in `/var/lib`. With the type of `/usr/bin`, a program runs like any other
//! service that has no policy of its own, and may then execute the rest of its files.

use std::path::Path;

use rustix::fs::{XattrFlags, lgetxattr, lsetxattr};

const ATTRIBUTE: &str = "security.selinux";
const PROGRAM_TYPE: &str = "bin_t";

/// Also holds in permissive mode, which may end at any time.
pub fn is_enabled() -> bool {
    Path::new("/sys/fs/selinux/enforce").exists()
}

/// Labels `program` if a release has brought it. The machine's own programs keep their labels.
pub fn label_if_released(program: &Path, data: &Path) {
    if is_enabled()
        && let Ok(file) = program.canonicalize()
        && let Ok(releases) = data.join("components").canonicalize()
        && file.starts_with(releases)
    {
        label(&file);
    }
}

/// A failure is only logged, since the machine's policy may not need the label.
pub(super) fn label(file: &Path) {
    if is_enabled()
        && let Err(error) = change_type(file)
    {
        tracing::warn!("{} cannot get the SELinux type {PROGRAM_TYPE}: {error}.", file.display());
    }
}

fn change_type(file: &Path) -> rustix::io::Result<()> {
    let mut buffer = [0_u8; 1024];
    let length = lgetxattr(file, ATTRIBUTE, &mut buffer[..])?;
    let Some(context) = as_program(&String::from_utf8_lossy(&buffer[..length])) else { return Ok(()) };
    lsetxattr(file, ATTRIBUTE, context.as_bytes(), XattrFlags::empty())
}

/// Replaces the type in `USER:ROLE:TYPE[:LEVEL]`, unless it is one for programs already. An administrator may have
/// chosen such a type to confine the service.
fn as_program(context: &str) -> Option<String> {
    let mut fields: Vec<&str> = context.trim_end_matches('\0').split(':').collect();
    let kind = fields.get_mut(2)?;
    if *kind == PROGRAM_TYPE || kind.ends_with("_exec_t") {
        return None;
    }
    *kind = PROGRAM_TYPE;
    Some(fields.join(":"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_type_changes_and_only_if_it_is_not_for_programs() {
        assert_eq!(as_program("u:r:var_lib_t:s0:c1,c2\0").as_deref(), Some("u:r:bin_t:s0:c1,c2"));
        assert_eq!(as_program("u:r:var_lib_t\0").as_deref(), Some("u:r:bin_t"));
        for kept in ["u:r:bin_t:s0", "u:r:httpd_exec_t:s0", "unlabeled"] {
            assert_eq!(as_program(kept), None);
        }
    }
}
