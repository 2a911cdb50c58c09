//! Puts what a component has left here out of reach, once the machine has moved to another environment without it.
//!
//! What can be made again is deleted. A directory with anything else becomes `.former/ENVIRONMENT/NAME` beside itself,
//! where only the agent's user gets in. A dataset stays in place, and `state_gate` guards it.
//!
//! The record changes last, and each step can be repeated, so a crash skips nothing.

use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_protocol::node::event::ServiceStep;
use groundswell_proxy::kept::Store;
use groundswell_release::disk::{parent, sync_directory};
use groundswell_running::service::{Folders, image};
use groundswell_storage::access::{close_version, create_private};
use groundswell_storage::listing::{paths_in, sorted_names};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::decryption::{self, plain_files};
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::one_offs::OneOffs;
use crate::record::VersionRecord;

const FORMER: &str = ".former";
/// An environment's name may have slashes and dots.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

/// Brings the component into the machine's environment. No new version may run unless this has succeeded.
pub(crate) async fn follow(installed: &mut Installation, one_offs: &mut OneOffs) -> Result<(), WorkError> {
    let Some(present) = installed.keyring().labels().map(|labels| labels.ring) else { return Ok(()) };
    let Some(former) = installed.record().environment().map(str::to_owned) else { return Ok(()) };
    if former == present {
        installed.set_environment(present);
        return Ok(());
    }
    if installed.config().agent || !installed.is_vacant() {
        // What has not been stopped by then is the same in both environments.
        if installed.has_settled_in(&present) {
            installed.set_environment(present);
        }
        return Ok(());
    }

    std::mem::take(one_offs).close().await;
    let places = put_away(installed, &former).await?;
    installed.record_move(present.clone());
    for place in places {
        let what = format!("files of the environment {former} were set aside in {}", place.display());
        installed.note(ServiceStep::Placement, what).await;
    }
    // Without the record, what comes back now could be taken for the former environment's.
    installed.save().await?;

    let state = Folders::of(installed.data(), installed.name()).state;
    if let Err(error) = blocking(move || bring_back(&state, &present)).await? {
        installed
            .warn(format!("its earlier files of this environment stay in state/{FORMER}: {error}"))
            .await;
    }
    Ok(())
}

/// Returns where files were set aside.
async fn put_away(installed: &Installation, former: &str) -> Result<Vec<PathBuf>, WorkError> {
    installed.forget_keys().await?;
    // The slots stay, since they may be the fleet's last copies of their versions.
    let slots = installed.slots().slots();
    let close_slots = move || -> io::Result<()> {
        for slot in &slots {
            close_version(&slot.path);
            if let Some(store) = plain_files(slot).and_then(|files| Store::beside(&files).ok()) {
                store.clear()?;
            }
        }
        Ok(())
    };
    blocking(close_slots).await??;
    decryption::prune(&installed.folder(), Vec::new()).await?;
    image::prune(installed.name(), installed.data(), Vec::new()).await;

    let Folders { state, cache, logs } = Folders::of(installed.data(), installed.name());
    let mut folders = vec![cache.clone(), logs, installed.service_folder().join("output")];
    if !must_state_stay(installed, former).await? {
        folders.push(state);
    }
    let former = former.to_owned();
    blocking(move || {
        empty(&cache);
        let mut places = Vec::new();
        for folder in folders {
            places.extend(set_aside(&folder, &former).map_err(|error| {
                WorkError::Blocked(format!(
                    "{} has files of the environment {former} that cannot be set aside ({error}): move them elsewhere",
                    folder.display()
                ))
            })?);
        }
        Ok(places)
    })
    .await?
}

/// Whether the state directory is a dataset, or belongs to the new environment as one would.
async fn must_state_stay(installed: &Installation, former: &str) -> io::Result<bool> {
    let custody = installed.custody(Vec::new()).await?;
    if custody.read().await?.is_in_force() {
        return Ok(true);
    }
    // Data that 0.4.0 has left has no record until its next start.
    let record = installed.record();
    let has_state =
        |version: &VersionRecord| record.released(version.tree).is_some_and(|found| found.state.is_some());
    if record.environment.is_none() && record.versions.iter().any(has_state) {
        return Ok(true);
    }
    custody.fleet.carries_over(&custody.component, former).await
}

fn empty(folder: &Path) {
    for path in paths_in(folder) {
        // What cannot be deleted is set aside.
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
}

/// Returns the real directory, which a link may have put on another disk, and its place while it is set aside.
fn locate(folder: &Path, environment: &str) -> io::Result<Option<(PathBuf, PathBuf)>> {
    let real = match folder.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => folder.to_owned(),
        real => real?,
    };
    let Some(name) = real.file_name() else { return Ok(None) };
    let environment = utf8_percent_encode(environment, ESCAPED).to_string();
    let place = real.with_file_name(FORMER).join(environment).join(name);
    Ok(Some((real, place)))
}

/// Leaves the directory empty, and returns where its files are, if it had any.
fn set_aside(folder: &Path, environment: &str) -> io::Result<Option<PathBuf>> {
    let Some((real, place)) = locate(folder, environment)? else { return Ok(None) };
    if !real.try_exists()? || sorted_names(&real)?.iter().all(|name| name == "lost+found") {
        return Ok(None);
    }
    create_private(&real.with_file_name(FORMER))?;
    create_private(parent(&place))?;
    if place.exists() {
        fs::rename(&place, unused_name(&place))?;
    }
    fs::rename(&real, &place)?;
    create_private(&real)?;
    sync_directory(parent(&place))?;
    sync_directory(parent(&real))?;
    Ok(Some(place))
}

/// No component's name has a tilde.
fn unused_name(place: &Path) -> PathBuf {
    let mut name = place.as_os_str().to_owned();
    while Path::new(&name).exists() {
        name.push("~");
    }
    name.into()
}

/// Undoes [`set_aside`]. Fails if the directory has files by now.
fn bring_back(folder: &Path, environment: &str) -> io::Result<()> {
    let Some((real, place)) = locate(folder, environment)? else { return Ok(()) };
    if !place.exists() {
        return Ok(());
    }
    fs::rename(&place, &real)?;
    sync_directory(parent(&real))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn files_are_set_aside_on_their_own_disk_and_never_overwritten() {
        let machine = tempfile::tempdir().unwrap();
        let disk = machine.path().canonicalize().unwrap().join("disk");
        let folder = machine.path().join("web");
        fs::create_dir_all(disk.join("web")).unwrap();
        symlink(disk.join("web"), &folder).unwrap();
        let mark = folder.join("mark");
        let place = disk.join(".former/%2E%2E%2Feu/web");

        for text in ["first", "second"] {
            fs::write(&mark, text).unwrap();
            assert_eq!(set_aside(&folder, "../eu").unwrap().as_ref(), Some(&place));
            assert_eq!(set_aside(&folder, "../eu").unwrap(), None);
        }
        assert_eq!(disk.join(FORMER).metadata().unwrap().mode() & 0o077, 0);
        assert_eq!(fs::read_to_string(place.with_file_name("web~").join("mark")).unwrap(), "first");

        fs::write(&mark, "newer").unwrap();
        assert!(bring_back(&folder, "../eu").is_err());
        empty(&folder);
        bring_back(&folder, "../eu").unwrap();
        assert_eq!(fs::read_to_string(&mark).unwrap(), "second");
    }
}
