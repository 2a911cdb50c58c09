//! Makes the system user that a component asks for by a name like `swell-web`.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::unistd::User;

use super::tool;

/// `PATH` may lack the folders of system tools.
fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(tool::SYSTEM_PATH).map(|folder| folder.join(program)).find(|path| path.is_file())
}

/// It gets a group of its own, and neither a home nor a login. It is never removed, since files may belong to it.
pub(super) fn make_if_missing(name: &str) -> Result<(), String> {
    // The tools lock the user database, and fail if another has it.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let exists = || User::from_name(name).is_ok_and(|found| found.is_some());
    if exists() {
        return Ok(());
    }
    let run = |program: &str, options: &[&str]| {
        let program = find(program).ok_or_else(|| "there is neither useradd nor adduser".to_owned())?;
        let output = Command::new(program).args(options).arg(name).stdin(Stdio::null()).output();
        let output = output.map_err(|error| error.to_string())?;
        let why = String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned();
        output.status.success().then_some(()).ok_or(why)
    };
    let made = if find("useradd").is_some() {
        run(
            "useradd",
            &["--system", "--user-group", "-M", "--home-dir", "/nonexistent", "--shell", "/bin/false"],
        )
    } else {
        // BusyBox. The group may be left from an earlier attempt.
        let _ = run("addgroup", &["-S"]);
        run("adduser", &["-S", "-D", "-H", "-h", "/nonexistent", "-s", "/bin/false", "-G", name])
    };
    match made {
        Err(why) if !exists() => {
            Err(format!("the user {name} cannot be made ({why}): create it, or change `user`"))
        }
        _ => Ok(()),
    }
}
