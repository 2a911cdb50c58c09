//! Agents create system users for the services that they run. This finds those of the agent that leaves, and removes
//! them.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use groundswell_release::problem::Problem;
use groundswell_running::service::Folders;
use groundswell_running::service::own_user::{self, OwnUser};

use super::components::{self, Traces};
use super::{mounts, unfinished};

#[derive(Default)]
pub(super) struct Users {
    /// The users to remove.
    pub(super) going: BTreeSet<OwnUser>,
    /// Those that stay, each with the reason.
    pub(super) remains: BTreeSet<String>,
}

fn is_owner(user: &OwnUser, path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.uid() == user.uid)
}

/// Whether a mount lies in one of the user's folders, or holds one.
fn overlaps_users_folders(user: &OwnUser, mount: &Path, data: &Path, components: &[String]) -> bool {
    let folders = components
        .iter()
        .map(|name| Folders::of(data, name))
        .flat_map(|Folders { state, cache, logs }| [state, cache, logs]);
    folders
        .filter(|folder| is_owner(user, folder))
        .any(|folder| mount.starts_with(&folder) || folder.starts_with(mount))
}

impl Users {
    /// Finds the users of this agent's components, and decides which can go. `unit_uids` are the ids that its units run
    /// as.
    pub(super) fn find(
        data: &Path,
        components: &[String],
        traces: &Traces,
        unit_uids: &BTreeSet<u32>,
    ) -> Self {
        let mut users = Self::default();
        if !rustix::process::geteuid().is_root() {
            return users;
        }
        let mounts = mounts::inside(data);
        for user in own_user::all() {
            let has_state = components.iter().any(|name| is_owner(&user, &Folders::of(data, name).state));
            let is_ours = has_state || traces.users.contains(&user.name) || unit_uids.contains(&user.uid);
            if !is_ours {
                continue;
            }

            // A user with files that stay must stay too: the next user that is made would get its id, and so its files.
            let outside = traces.outside.iter().find(|folder| is_owner(&user, folder));
            let mounted = mounts.iter().find(|mount| overlaps_users_folders(&user, mount, data, components));
            if let Some(folder) = outside.or(mounted) {
                let name = &user.name;
                let folder = folder.display();
                users
                    .remains
                    .insert(format!("the user {name}, who owns {folder}: `userdel {name}` removes it"));
                continue;
            }
            users.going.insert(user);
        }
        users
    }

    /// Removes the users in `going`, but keeps any that still has a process. The services must have ended, so that such
    /// a process is somebody else's.
    pub(super) fn remove(&mut self, data: &Path) -> Result<(), Problem> {
        let components = components::names(data)?;
        for user in std::mem::take(&mut self.going) {
            let name = &user.name;
            if let Some(pid) = user.process() {
                self.remains.insert(format!(
                    "the user {name}, since the process {pid} still runs as it: stop that, and leave again"
                ));
                continue;
            }
            for component in &components {
                take_back(&user, data, component)
                    .map_err(|why| unfinished(&format!("give the files of {name} to root"), why))?;
            }
            user.remove().map_err(|why| unfinished(&format!("remove the user {name}"), why))?;
            self.going.insert(user);
        }
        Ok(())
    }
}

/// Gives the component's folders to root, so that nothing of it is left to the next user with this id.
fn take_back(user: &OwnUser, data: &Path, component: &str) -> std::io::Result<()> {
    let Folders { state, cache, logs } = Folders::of(data, component);
    let versions = data.join("components").join(component);
    if is_owner(user, &state) && versions.exists() {
        // Their access lists name the id.
        fs::set_permissions(versions, Permissions::from_mode(0o700))?;
    }
    for folder in [logs, cache, state] {
        if is_owner(user, &folder) {
            own_user::give_to_root(&folder)?;
        }
    }
    Ok(())
}
