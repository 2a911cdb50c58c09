//! Makes the system user that a component asks for by a name like `swell-web`, and removes it when the machine leaves.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use groundswell_release::definition::OWN_USER_PREFIX;
use nix::unistd::{Group, User};

use super::ownership::chown_folder;
use super::tool::find_in_system;
use super::{AccountError, RunAs, proc, user_files};

/// With the prefix of the name, these two tell a user that an agent has made from an operator's.
const HOME: &str = "/nonexistent";
const SHELL: &str = "/bin/false";
/// Only root can create a file there, so nobody else can hold an agent up.
const LOCK_FOLDER: &str = "/run";

fn run(tool: &'static str, arguments: &[&str]) -> Result<(), AccountError> {
    let program = find_in_system(tool).ok_or(AccountError::NoTool { tool })?;
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(AccountError::ToolNotStarted)?;
    if output.status.success() {
        return Ok(());
    }
    Err(AccountError::ToolFailed { stderr: String::from_utf8_lossy_owned(output.stderr) })
}

/// Creates the user unless it exists. It gets a group of its own, and neither a home nor a login. It outlasts its
/// component, since files may belong to it.
pub(super) fn make_if_missing(name: &str) -> Result<(), AccountError> {
    // The tools lock the user database, and fail if another has it.
    static LOCK: Mutex<()> = Mutex::new(());
    let _guard = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let exists = || User::from_name(name).is_ok_and(|found| found.is_some());
    if exists() {
        return Ok(());
    }

    // `useradd` looks for the name before it locks the database. One that another agent of this machine runs at the
    // same moment would give the user a second id, and whatever runs as the first would be a stranger.
    let hash = blake3::hash(name.as_bytes()).to_hex();
    let lock = Path::new(LOCK_FOLDER).join(format!("swell-user-{hash:.16}.lock"));
    match make_once(&lock, exists, || make(name)) {
        Err(error) if !exists() => {
            Err(AccountError::NotMade { user: name.to_owned(), source: Box::new(error) })
        }
        _ => Ok(()),
    }
}

/// Calls `make`, unless another process that uses this lock file has made it first.
fn make_once(
    lock: &Path,
    exists: impl Fn() -> bool,
    make: impl FnOnce() -> Result<(), AccountError>,
) -> Result<(), AccountError> {
    // An image may lack the folder, and has only one agent.
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(lock);
    let _held = file.and_then(|file| file.lock().map(|()| file));
    let made = if exists() { Ok(()) } else { make() };
    // Whoever comes later gets a new file, and finds that nothing is left to do.
    let _ = fs::remove_file(lock);
    made
}

fn make(name: &str) -> Result<(), AccountError> {
    if find_in_system("useradd").is_some() {
        run("useradd", &["--system", "--user-group", "-M", "--home-dir", HOME, "--shell", SHELL, name])
    } else if find_in_system("adduser").is_none() {
        user_files::add(Path::new("/etc"), name, HOME, SHELL).map_err(AccountError::Passwd)
    } else {
        // BusyBox. The group may be left from an earlier attempt.
        let _ = run("addgroup", &["-S", name]);
        run("adduser", &["-S", "-D", "-H", "-h", HOME, "-s", SHELL, "-G", name, name])
    }
}

/// A user that an agent on this machine has made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnUser {
    pub name: String,
    pub uid: u32,
    gid: u32,
}

/// Lists the users that agents have made on this machine.
pub fn all() -> Vec<OwnUser> {
    let text = fs::read("/etc/passwd").unwrap_or_default();
    String::from_utf8_lossy(&text).lines().filter_map(OwnUser::parse).collect()
}

impl OwnUser {
    fn parse(line: &str) -> Option<Self> {
        let [name, _, uid, gid, _, HOME, SHELL] = line.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        if !name.starts_with(OWN_USER_PREFIX) {
            return None;
        }
        Some(Self { name: name.to_owned(), uid: uid.parse().ok()?, gid: gid.parse().ok()? })
    }

    /// A process that runs as this user. In a container the same id is somebody else.
    pub fn process(&self) -> Option<i32> {
        let mut processes = proc::all_processes();
        let found =
            processes.find(|pid| proc::user_of(*pid) == Some(self.uid) && proc::shares_namespace(*pid))?;
        Some(found.as_raw_nonzero().get())
    }

    /// Removes the user and its own group, and none of its files.
    pub fn remove(&self) -> Result<(), AccountError> {
        let is_busybox = find_in_system("userdel").is_none();
        run(if is_busybox { "deluser" } else { "userdel" }, &[&self.name])?;
        // Whether the group has gone with it depends on the machine's settings.
        let group = Group::from_name(&self.name).ok().flatten();
        if group.is_some_and(|group| group.gid.as_raw() == self.gid && group.mem.is_empty()) {
            // This fails if it is the main group of another user, who still needs it.
            let _ = run(if is_busybox { "delgroup" } else { "groupdel" }, &[&self.name]);
        }
        Ok(())
    }
}

/// Takes a folder from its owner. An agent gives it to the service's user again.
pub fn give_to_root(folder: &Path) -> io::Result<()> {
    let root = RunAs::AGENT.look_up_blocking().map_err(io::Error::other)?;
    chown_folder(folder, &root)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use super::*;

    #[test]
    fn agents_that_need_a_user_at_the_same_moment_make_it_once() {
        let folder = tempfile::tempdir().unwrap();
        let lock = folder.path().join("lock");
        let made = AtomicU32::new(0);
        let start = Barrier::new(8);
        let exists = || made.load(Ordering::SeqCst) > 0;
        let slow_tool = || {
            std::thread::sleep(Duration::from_millis(100));
            made.fetch_add(1, Ordering::SeqCst);
            Ok(())
        };

        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    start.wait();
                    make_once(&lock, exists, slow_tool).unwrap();
                });
            }
        });
        assert_eq!(made.into_inner(), 1);
        assert!(!lock.exists());
    }

    #[test]
    fn only_users_as_an_agent_makes_them_are_its_own() {
        let made = OwnUser::parse("swell-web:x:999:998::/nonexistent:/bin/false");
        assert_eq!(made, Some(OwnUser { name: "swell-web".to_owned(), uid: 999, gid: 998 }));
        assert_eq!(OwnUser::parse("swell-web:x:999:998::/home/swell-web:/bin/false"), None);
        assert_eq!(OwnUser::parse("swell-web:x:999:998::/nonexistent:/usr/sbin/nologin"), None);
        assert_eq!(OwnUser::parse("mysql:x:999:998::/nonexistent:/bin/false"), None);
    }
}
