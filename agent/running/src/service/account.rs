//! The user that a component's programs run as.
//!
//! The agent looks the account up, and the service's process switches to it just before exec. The keeper stays with the
//! agent's user, so that the service cannot stop or outlive it.

use std::ffi::{CString, OsStr, OsString};
use std::fmt;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use groundswell_release::definition::{Definition, OWN_USER_PREFIX};
use nix::unistd::{Group, User, getgrouplist};
use rustix::fs::{FileType, fchown, fstat, getxattr};
use rustix::process::{Gid, Uid, getegid, geteuid};
use rustix::thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use serde::{Deserialize, Serialize};

use super::error::{AccountError, ServiceError};
use super::own_user;

/// Passes the account to the shim; removed before exec.
pub(super) const ACCOUNT_VARIABLE: &str = "SWELL_ACCOUNT";
/// The user database may be on another machine.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Bits of a file's mode.
const GROUP_READ: u32 = 0o040;
const OWNER_ENTER: u32 = 0o100;
const GROUP_ENTER: u32 = 0o010;
const OTHERS_ENTER: u32 = 0o001;

/// The configured user and group of a component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunAs {
    /// Name or uid; `None` for the agent's user.
    pub user: Option<String>,
    /// Name or gid; `None` for the user's primary group.
    pub group: Option<String>,
    /// Prevents gaining privileges, even through `sudo`.
    pub no_new_privileges: bool,
}

/// A user of this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    name: String,
    home: PathBuf,
    shell: PathBuf,
    rights: Rights,
}

/// The process credentials of an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Rights {
    user: u32,
    group: u32,
    groups: Vec<u32>,
    no_new_privileges: bool,
}

impl RunAs {
    pub const AGENT: Self = Self { user: None, group: None, no_new_privileges: false };

    /// Returns whom a definition's programs run as, or `None` for the agent's own user and privileges.
    pub fn of(definition: &Definition) -> Option<Self> {
        let Definition { user, group, no_new_privileges, .. } = definition;
        let is_named = user.is_some() || group.is_some() || *no_new_privileges == Some(true);
        // The user of a container of its own is one of its image.
        (is_named && definition.container().is_none()).then(|| Self {
            user: user.clone(),
            group: group.clone(),
            no_new_privileges: no_new_privileges.unwrap_or(user.is_some()),
        })
    }

    /// Finds the account, and makes it first if it is a component's own user. Fails if the account does not exist, or
    /// the agent may not start programs as it.
    pub async fn look_up(&self) -> Result<Account, ServiceError> {
        let wanted = self.clone();
        let found = tokio::task::spawn_blocking(move || wanted.look_up_blocking());
        let what = match tokio::time::timeout(LOOKUP_TIMEOUT, found).await {
            Ok(Ok(Ok(account))) => return Ok(account),
            Ok(Ok(Err(error))) => error.to_string(),
            Ok(Err(panic)) => format!("BUG: {panic}"),
            Err(_) => format!("the user {} was not found within {LOOKUP_TIMEOUT:?}", self.user_name_or_id()),
        };
        Err(ServiceError::Account { what })
    }

    fn user_name_or_id(&self) -> String {
        self.user.clone().unwrap_or_else(|| geteuid().as_raw().to_string())
    }

    /// Like [`Self::look_up`], but blocks and has no timeout.
    pub fn look_up_blocking(&self) -> Result<Account, AccountError> {
        let mut wanted = self.user_name_or_id();
        if wanted.starts_with(OWN_USER_PREFIX) {
            if geteuid().is_root() {
                own_user::make_if_missing(&wanted)?;
            } else if self.group.is_none() {
                // Such an agent has no other user to give.
                return Ok(Account::of_agent(self.no_new_privileges));
            } else {
                wanted = geteuid().as_raw().to_string();
            }
        }

        let is_root = matches!(wanted.as_str(), "0" | "root") && geteuid().is_root();
        if is_root && self.group.is_none() && !Path::new("/etc/passwd").exists() {
            // The agent's own image begins without any users.
            let rights =
                Rights { user: 0, group: 0, groups: vec![0], no_new_privileges: self.no_new_privileges };
            return Ok(Account {
                name: "root".to_owned(),
                home: "/".into(),
                shell: "/bin/sh".into(),
                rights,
            });
        }

        let failed = |source| AccountError::Lookup { kind: "user", name: wanted.clone(), source };
        let mut user = User::from_name(&wanted).map_err(failed)?;
        if user.is_none()
            && let Ok(uid) = wanted.parse()
        {
            user = User::from_uid(nix::unistd::Uid::from_raw(uid)).map_err(failed)?;
        }
        let user = user.ok_or_else(|| AccountError::Unknown { kind: "user", name: wanted.clone() })?;
        let group = self.group.as_deref().map(find_group).transpose()?.unwrap_or(user.gid);

        let own_user = geteuid().as_raw();
        let own_group = getegid().as_raw();
        let is_own = user.uid.as_raw() == own_user && group.as_raw() == own_group;
        if !is_own && own_user != 0 {
            return Err(AccountError::NotRoot { user: user.name });
        }

        let name = CString::new(user.name.as_str())?;
        let groups = getgrouplist(&name, group).map_err(failed)?;
        let rights = Rights {
            user: user.uid.as_raw(),
            group: group.as_raw(),
            groups: groups.into_iter().map(nix::unistd::Gid::as_raw).collect(),
            no_new_privileges: self.no_new_privileges,
        };
        Ok(Account { name: user.name, home: user.dir, shell: user.shell, rights })
    }
}

fn find_group(name: &str) -> Result<nix::unistd::Gid, AccountError> {
    let failed = |source| AccountError::Lookup { kind: "group", name: name.to_owned(), source };
    let mut group = Group::from_name(name).map_err(failed)?;
    if group.is_none()
        && let Ok(gid) = name.parse()
    {
        group = Group::from_gid(nix::unistd::Gid::from_raw(gid)).map_err(failed)?;
    }
    group.map(|group| group.gid).ok_or_else(|| AccountError::Unknown { kind: "group", name: name.to_owned() })
}

impl Account {
    /// Returns the ids that the agent runs with. In a container, the user database may not know them.
    fn of_agent(no_new_privileges: bool) -> Self {
        let user = nix::unistd::geteuid();
        let group = nix::unistd::getegid();
        let mut account = Self {
            name: user.to_string(),
            home: "/".into(),
            shell: "/bin/sh".into(),
            rights: Rights {
                user: user.as_raw(),
                group: group.as_raw(),
                groups: vec![group.as_raw()],
                no_new_privileges,
            },
        };
        let Ok(Some(found)) = User::from_uid(user) else { return account };
        if let Ok(name) = CString::new(found.name.as_str())
            && let Ok(groups) = getgrouplist(&name, group)
        {
            account.rights.groups = groups.into_iter().map(nix::unistd::Gid::as_raw).collect();
        }
        Self { name: found.name, home: found.dir, shell: found.shell, ..account }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn uid(&self) -> u32 {
        self.rights.user
    }

    pub fn gid(&self) -> u32 {
        self.rights.group
    }

    /// Returns whether the account can read a file as its owner or by its group. A file that is gone counts as
    /// readable.
    pub fn can_read(&self, file: &Path) -> bool {
        let Ok(found) = file.metadata() else { return true };
        let is_in_group = found.gid() == self.gid() || self.groups().contains(&found.gid());
        self.uid() == 0 || found.uid() == self.uid() || is_in_group && found.mode() & GROUP_READ != 0
    }

    pub(super) fn groups(&self) -> &[u32] {
        &self.rights.groups
    }

    pub(super) fn no_new_privileges(&self) -> bool {
        self.rights.no_new_privileges
    }

    /// The environment variables that a login would set.
    pub fn variables(&self) -> [(&'static str, OsString); 4] {
        [
            ("USER", self.name.clone().into()),
            ("LOGNAME", self.name.clone().into()),
            ("HOME", self.home.clone().into()),
            ("SHELL", self.shell.clone().into()),
        ]
    }

    /// Makes a keeper's command run its program as `account`, or as the agent's user if `None`.
    pub(crate) fn apply(account: Option<&Self>, command: &mut Command) {
        match account {
            Some(account) => command.env(ACCOUNT_VARIABLE, account.rights.to_string()),
            None => command.env_remove(ACCOUNT_VARIABLE),
        };
    }

    /// The first folder above `path` that the account may not enter.
    pub(super) fn inaccessible_ancestor(&self, path: &Path) -> Option<PathBuf> {
        let above: Vec<&Path> = path.ancestors().skip(1).collect();
        above.into_iter().rev().find(|folder| !self.rights.may_enter(folder)).map(Path::to_owned)
    }
}

impl Rights {
    fn may_enter(&self, folder: &Path) -> bool {
        let Ok(found) = fs::metadata(folder) else { return true };
        if self.user == 0 {
            return true;
        }
        let bit = if found.uid() == self.user {
            OWNER_ENTER
        } else if found.gid() == self.group || self.groups.contains(&found.gid()) {
            GROUP_ENTER
        } else {
            OTHERS_ENTER
        };
        // An ACL may grant more than the mode shows.
        found.mode() & bit != 0 || getxattr(folder, "system.posix_acl_access", &mut [0_u8; 0][..]).is_ok()
    }

    /// Reads the credentials from the variable that [`Account::apply`] has set.
    pub(super) fn inherited() -> io::Result<Option<Self>> {
        let invalid =
            || io::Error::new(io::ErrorKind::InvalidData, format!("{ACCOUNT_VARIABLE} names no account"));
        std::env::var_os(ACCOUNT_VARIABLE).map(|text| Self::parse(&text).ok_or_else(invalid)).transpose()
    }

    pub(super) fn user(&self) -> u32 {
        self.user
    }

    /// Parses `UID GID NO_NEW_PRIVILEGES GROUP…`, as `Display` writes it.
    fn parse(text: &OsStr) -> Option<Self> {
        let mut parts = text.to_str()?.split(' ');
        let mut number = || parts.next()?.parse::<u32>().ok();
        let user = number()?;
        let group = number()?;
        let no_new_privileges = number()? == 1;
        let groups = parts.map(str::parse).collect::<Result<_, _>>().ok()?;
        Some(Self { user, group, groups, no_new_privileges })
    }

    /// Switches to these credentials irreversibly.
    pub(super) fn drop_privileges(&self) -> io::Result<()> {
        // Programs may reopen /dev/stdout, which only the owner of the file or pipe can do.
        chown_output(io::stdout().as_fd(), self);
        chown_output(io::stderr().as_fd(), self);
        let user = Uid::from_raw(self.user);
        let group = Gid::from_raw(self.group);
        if (user, group) != (geteuid(), getegid()) {
            let groups: Vec<Gid> = self.groups.iter().copied().map(Gid::from_raw).collect();
            set_thread_groups(&groups)?;
            set_thread_res_gid(group, group, group)?;
            set_thread_res_uid(user, user, user)?;
        }
        if self.no_new_privileges {
            set_no_new_privs(true)?;
        }
        Ok(())
    }
}

fn chown_output(output: impl AsFd, rights: &Rights) {
    let is_file_or_pipe = fstat(&output).is_ok_and(|found| {
        matches!(FileType::from_raw_mode(found.st_mode), FileType::RegularFile | FileType::Fifo)
    });
    if is_file_or_pipe {
        // If this fails, the inherited descriptor still works.
        let _ = fchown(output, Some(Uid::from_raw(rights.user)), Some(Gid::from_raw(rights.group)));
    }
}

impl fmt::Display for Rights {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.user, self.group, u32::from(self.no_new_privileges))?;
        self.groups.iter().try_for_each(|group| write!(out, " {group}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_as(user: &str) -> RunAs {
        RunAs { user: Some(user.to_owned()), group: None, no_new_privileges: true }
    }

    #[test]
    fn rights_round_trip_through_text() {
        let rights = Rights { user: 33, group: 7, groups: vec![7, 100], no_new_privileges: true };
        assert_eq!(Rights::parse(OsStr::new(&rights.to_string())), Some(rights));
        for wrong in ["", "1", "1 2", "1 2 x", "1 2 0 x", "-1 2 0"] {
            assert_eq!(Rights::parse(OsStr::new(wrong)), None, "{wrong:?}");
        }
    }

    #[test]
    fn users_are_found_by_name_and_by_number() {
        let own = geteuid().as_raw().to_string();
        let found = run_as(&own).look_up_blocking().expect("the agent's own user");
        assert_eq!(found, run_as(found.name()).look_up_blocking().expect("by its name"));
        assert_eq!(
            found,
            RunAs { user: None, ..run_as("") }.look_up_blocking().expect("as configured by nobody")
        );
        for (wanted, expected) in [
            (run_as("nobody-of-that-name"), "has no user nobody-of-that-name"),
            (RunAs { group: Some("no-such-group".to_owned()), ..run_as(&own) }, "has no group no-such-group"),
        ] {
            let why = wanted.look_up_blocking().expect_err(expected).to_string();
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn finds_the_ancestor_that_an_account_cannot_enter() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().expect("a directory");
        let closed = dir.path().join("closed");
        fs::create_dir_all(closed.join("open")).expect("made");
        let stranger = Account {
            name: "stranger".to_owned(),
            home: PathBuf::new(),
            shell: PathBuf::new(),
            rights: Rights { user: 4_000_000, group: 4_000_000, groups: Vec::new(), no_new_privileges: true },
        };
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o711)).expect("opened");
        fs::set_permissions(&closed, fs::Permissions::from_mode(0o700)).expect("closed");
        assert_eq!(stranger.inaccessible_ancestor(&closed.join("open/slot")), Some(closed.clone()));
        fs::set_permissions(&closed, fs::Permissions::from_mode(0o701)).expect("opened");
        assert_eq!(stranger.inaccessible_ancestor(&closed.join("open/slot")), None);
    }
}
