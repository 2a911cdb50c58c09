//! The copies of a takeover. They wait in `.takeover/COMPONENT/VOLUME` beside the component's state: on its disk, and
//! outside its snapshots. A folder that a service may have written to is set aside there, and never deleted.

use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_api::takeover::Original;
use groundswell_release::disk::{parent, sync_file_system};
use groundswell_running::service::Folders;
use groundswell_running::service::image::{open_volumes, volume_folder};
use groundswell_state::snapshots::mirror::{Pass, mirror};
use groundswell_storage::access::create_private;
use groundswell_units::clock::unix_ms;

const COPY: &str = "copy";

struct Places {
    original: PathBuf,
    data: PathBuf,
    owner: String,
    volume: String,
    work: PathBuf,
}

pub(super) fn work_folder(data: &Path, original: &Original) -> PathBuf {
    let state = Folders::of(data, original.owner.as_str()).state;
    let state = state.canonicalize().unwrap_or(state);
    parent(&state).join(".takeover").join(original.owner.as_str()).join(&original.volume)
}

async fn for_each(
    data: &Path,
    originals: &[Original],
    step: impl Fn(&Places) -> io::Result<()> + Copy + Send + 'static,
) -> io::Result<()> {
    for original in originals {
        let places = Places {
            original: PathBuf::from(&original.path),
            data: data.to_owned(),
            owner: original.owner.to_string(),
            volume: original.volume.clone(),
            work: work_folder(data, original),
        };
        let outcome = tokio::task::spawn_blocking(move || step(&places)).await?;
        outcome
            .map_err(|error| io::Error::other(format!("the copy of {} failed: {error}", original.name)))?;
    }
    Ok(())
}

pub(super) async fn copy(data: &Path, originals: &[Original], pass: Pass) -> io::Result<()> {
    for_each(data, originals, move |places| {
        create_private(&places.work)?;
        mirror(&places.original, &places.work.join(COPY), pass)
    })
    .await
}

/// Makes the copies the components' volumes.
pub(super) async fn place(data: &Path, originals: &[Original]) -> io::Result<()> {
    set_aside(data, originals).await?;
    for_each(data, originals, |places| {
        let volumes = open_volumes(&places.data, &places.owner)?;
        fs::rename(places.work.join(COPY), volumes.at(&places.volume))?;
        sync_file_system(fs::File::open(&places.work)?)
    })
    .await
}

/// Takes the volumes out of the components' state, so that nothing starts on stale data.
pub(super) async fn set_aside(data: &Path, originals: &[Original]) -> io::Result<()> {
    for_each(data, originals, |places| {
        if !volume_folder(&places.data, &places.owner, &places.volume).try_exists()? {
            return Ok(());
        }
        let volumes = open_volumes(&places.data, &places.owner)?;
        let aside = places.work.join(format!("set-aside-{}", unix_ms()));
        create_private(&places.work)?;
        fs::rename(volumes.at(&places.volume), &aside)?;
        tracing::warn!(
            "The volume {} of {} was set aside as {}.",
            places.volume,
            places.owner,
            aside.display()
        );
        sync_file_system(fs::File::open(&places.work)?)
    })
    .await
}

/// Deletes the copies that no service has had, unless their original is gone.
pub(super) async fn discard(data: &Path, originals: &[Original]) {
    let discarded = for_each(data, originals, |places| {
        let copy = places.work.join(COPY);
        if copy.exists() && places.original.is_dir() { fs::remove_dir_all(copy) } else { Ok(()) }
    });
    if let Err(error) = discarded.await {
        tracing::warn!(%error, "An unused copy was not deleted.");
    }
}
