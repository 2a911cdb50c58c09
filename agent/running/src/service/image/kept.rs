//! Keeps a service's container when it stops, and starts that again, so that its files last as they do under Compose.
//!
//! Each such container has a *place*: a folder that its label names. A place is for one version with one set of values,
//! and has at most one owner, the wrapper that runs it. The container mounts its secrets through links there, since
//! each run has them elsewhere. A container that no place names is removed like any other that was abandoned.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::disk::write_atomic;
use groundswell_storage::access::{create_private, replace_link};
use serde::{Deserialize, Serialize};

use super::engine::Engine;
use super::setup::Setup;
use crate::directory::readable_entries;
use crate::service::identity::is_alive;
use crate::service::runner::Program;

/// Its value is the path of the container's place.
pub(super) const PLACE_LABEL: &str = "swell.place";
/// This folder of the service has its places.
const PLACES: &str = "containers";
/// A link, which takes no space on a full disk, to the owner's identity.
const OWNER: &str = "owner";
const CONTAINER: &str = "container.json";

/// The container of a place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Kept {
    /// The name under which it was created.
    pub(super) name: String,
    /// What the engine knows it by for all its life.
    pub(super) id: String,
    /// A hash of all that it was created with.
    pub(super) fingerprint: String,
    /// The folder of its version.
    pub(super) slot: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place(PathBuf);

impl Place {
    /// Reads the value of a container's label, which is empty unless that is kept.
    pub(super) fn of_label(path: &str) -> Option<Self> {
        if path.starts_with('/') { Some(Self(path.into())) } else { None }
    }

    /// Takes the first of the program's places that is free. Returns `None` if the program keeps no container.
    pub(super) async fn take(engine: &Engine, program: &Program, owner: &str) -> io::Result<Option<Self>> {
        let Some(setup) = keeping_setup(program) else { return Ok(None) };
        let prefix = prefix_of(program);
        for other in all_in(&setup.service_folder()) {
            // These have values that were replaced.
            if !other.has_prefix(&prefix) && other.kept().is_some_and(|kept| kept.slot == program.slot) {
                other.give_up();
            }
        }

        let mut number = 0;
        loop {
            number += 1;
            let place = Self(setup.service_folder().join(PLACES).join(format!("{prefix}{number}")));
            create_private(&place.0)?;
            let _lock = place.lock().await?;
            if !place.is_in_use() {
                place.vacate(engine).await?;
                place.link(OWNER, Path::new(owner))?;
                return Ok(Some(place));
            }
        }
    }

    pub(super) fn label_option(&self) -> String {
        format!("--label={PLACE_LABEL}={}", self.0.display())
    }

    /// Points the link `name` at `target`, and returns the link's path, which is the same in every run.
    pub(super) fn link(&self, name: &str, target: &Path) -> io::Result<PathBuf> {
        let link = self.0.join(name);
        replace_link(&link, target)?;
        Ok(link)
    }

    pub(super) fn kept(&self) -> Option<Kept> {
        serde_json::from_slice(&fs::read(self.0.join(CONTAINER)).ok()?).ok()
    }

    pub(super) fn keep(&self, container: &Kept) -> io::Result<()> {
        write_atomic(&self.0.join(CONTAINER), &serde_json::to_vec(container)?, 0o600)
            .map_err(io::Error::other)
    }

    /// Returns the identity of the wrapper that has taken it, and has not left it in order.
    pub(super) fn owner(&self) -> Option<String> {
        Some(fs::read_link(self.0.join(OWNER)).ok()?.to_string_lossy().into_owned())
    }

    fn is_in_use(&self) -> bool {
        self.owner().is_some_and(|owner| is_alive(&owner))
    }

    fn has_prefix(&self, prefix: &str) -> bool {
        self.0.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix))
    }

    /// Keeps others from stopping the container or taking the place, until the returned file is dropped.
    async fn lock(&self) -> io::Result<File> {
        let folder = File::open(&self.0)?;
        tokio::task::spawn_blocking(move || folder.lock().map(|()| folder)).await?
    }

    /// Is called by the owner at its end.
    pub(super) async fn leave(&self, engine: &Engine) -> io::Result<()> {
        let _lock = self.lock().await?;
        self.vacate(engine).await
    }

    /// Stops the container of an owner that was killed.
    pub(super) async fn vacate_if_abandoned(&self, engine: &Engine) -> io::Result<()> {
        let _lock = self.lock().await?;
        if self.is_in_use() { Ok(()) } else { self.vacate(engine).await }
    }

    /// Stops the container, frees the name that it has asked for, and forgets the owner. The caller holds the lock.
    async fn vacate(&self, engine: &Engine) -> io::Result<()> {
        if self.owner().is_none() {
            return Ok(());
        }
        if let Some(kept) = self.kept()
            && engine.has(&kept.id).await.map_err(io::Error::other)?
        {
            let info = engine.inspect(&kept.id).await.map_err(io::Error::other)?;
            if !info.is_stopped() {
                engine.run(&["stop", "-t", "0", &kept.id]).await.map_err(io::Error::other)?;
            }
            if kept.id != kept.name && info.name() != kept.name {
                engine.run(&["rename", &kept.id, &kept.name]).await.map_err(io::Error::other)?;
            }
        }
        fs::remove_file(self.0.join(OWNER))
    }

    /// Removes the place unless it is in use. What fails is tried again next time.
    fn give_up(&self) {
        if let Ok(folder) = File::open(&self.0)
            && folder.try_lock().is_ok()
            && !self.is_in_use()
        {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

fn keeping_setup(program: &Program) -> Option<&Setup> {
    let setup = program.container.as_deref()?;
    if setup.container.keeps_files && setup.serving().is_some() { Some(setup) } else { None }
}

/// Returns how the names of a program's places begin: with a hash of its version and its values.
fn prefix_of(program: &Program) -> String {
    let secrets: Vec<_> = program.secrets.iter().map(|(name, file)| (name, fs::read(file).ok())).collect();
    let values = (&program.slot, &program.command, &program.environment, &program.secret_variables, secrets);
    format!("{:.16}-", blake3::hash(&serde_json::to_vec(&values).unwrap_or_default()).to_hex())
}

fn all_in(service_folder: &Path) -> impl Iterator<Item = Place> + use<> {
    readable_entries(service_folder.join(PLACES)).map(|entry| Place(entry.path()))
}

/// Whether a container that the program would start again still runs.
pub(super) fn is_occupied(program: &Program) -> bool {
    let Some(setup) = keeping_setup(program) else { return false };
    let prefix = prefix_of(program);
    all_in(&setup.service_folder()).any(|place| place.has_prefix(&prefix) && place.is_in_use())
}

/// Gives up the places of all versions but those whose images are at `images`.
pub(super) fn give_up_others(service_folder: &Path, images: &[PathBuf]) {
    let images: Vec<PathBuf> = images.iter().filter_map(|path| std::path::absolute(path).ok()).collect();
    for place in all_in(service_folder) {
        let is_needed =
            place.kept().is_some_and(|kept| images.iter().any(|image| image.starts_with(&kept.slot)));
        if !is_needed {
            place.give_up();
        }
    }
}
