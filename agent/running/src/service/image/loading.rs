//! Brings an image into the engine, at the cost of the layers that are new there.
//!
//! A component holds an image by a tag of its own, and no other tag ever reaches the engine. That removes an image with
//! its last tag, so one that the machine or another component also uses stays.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::image::Image;
use groundswell_release::platforms;

use super::engine::Engine;
use super::network;
use crate::service::tool::{self, SLOW};

/// Of the engine's images, this many are searched for layers in common.
const SEARCHED_MAX: usize = 200;
/// The time for loading grows with the image, as on a disk of this speed.
const BYTES_PER_SECOND_MIN: u64 = 2_000_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    #[error("{0}")]
    Image(String),
    /// The engine is down, or its disk is full.
    #[error("{0}")]
    Machine(String),
}

/// An image, once for each of its tags.
struct Listed {
    id: String,
    tag: Option<String>,
}

async fn list(engine: &Engine) -> Result<Vec<Listed>, String> {
    let format = "{{.ID}} {{.Repository}}:{{.Tag}}";
    let lines = engine.ask(&["images", "--all", "--no-trunc", "--format", format]).await?;
    let listed = lines.lines().filter_map(|line| line.split_once(' ')).map(|(id, tag)| Listed {
        id: id.trim_start_matches("sha256:").to_owned(),
        tag: (!tag.contains("<none>")).then(|| tag.to_owned()),
    });
    Ok(listed.collect())
}

fn own_tag(engine: &Engine, id: &str) -> String {
    format!("localhost/{}:{id:.32}", engine.scope)
}

pub(super) async fn open(path: &Path) -> Result<Image, LoadError> {
    let owned = path.to_owned();
    let opened = tokio::task::spawn_blocking(move || Image::open(&owned, &platforms::own())).await;
    opened.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| {
        let name = path.file_name().unwrap_or_default().display();
        LoadError::Image(match path.is_dir() {
            true => format!("its image cannot be read: {error}"),
            false => format!(
                "{name} is no usable image archive: {error}; write one image with `docker save` or `podman save`, and do \
                 not compress the file"
            ),
        })
    })
}

/// Returns the engine's id for it. With containerd's store that is the digest of a manifest.
pub(super) async fn load(engine: &Engine, path: &Path) -> Result<String, LoadError> {
    let image = open(path).await?;
    let tag = own_tag(engine, &image.config.id);
    let listed = async || match list(engine).await {
        Ok(listed) => Ok(listed),
        Err(why) => Err(LoadError::Machine(engine.check().await.err().unwrap_or(why))),
    };
    let held = |listed: &[Listed]| Some(listed.iter().find(|one| one.tag.as_ref() == Some(&tag))?.id.clone());
    let before = listed().await?;
    if let Some(id) = held(&before) {
        return Ok(id);
    }
    engine.check().await.map_err(LoadError::Machine)?;
    if let Some(same) = before.iter().find(|one| one.id == image.config.id) {
        // If ours were its only tag, pruning would remove an image of somebody else.
        if same.tag.is_some() {
            engine.ask(&["tag", &same.id, &tag]).await.map_err(LoadError::Machine)?;
        }
        return Ok(same.id.clone());
    }
    let known = layers_known(engine, &before, &image).await;
    tracing::info!(image = tag, layers = image.layers.len() - known, "loading a container image");
    let mut outcome = send(engine, &image, &tag, known).await;
    if outcome.is_err() && known > 0 {
        // An engine need not take an archive with gaps, and the layers may have gone meanwhile.
        outcome = send(engine, &image, &tag, 0).await;
    }
    if let Err(why) = outcome {
        // containerd names an image before it unpacks it.
        let _ = engine.ask(&["rmi", &tag]).await;
        engine.check().await.map_err(LoadError::Machine)?;
        let is_full =
            ["no space left", "quota exceeded"].iter().any(|words| why.to_lowercase().contains(words));
        return Err(match is_full {
            true => LoadError::Machine(
                "the container engine has no space left for its image: free some on that disk".to_owned(),
            ),
            false => LoadError::Image(format!("the image could not be loaded: {why}")),
        });
    }
    held(&listed().await?)
        .ok_or_else(|| LoadError::Machine("the engine has lost the image that it loaded".to_owned()))
}

/// How many of its lowest layers some image of the engine begins with.
async fn layers_known(engine: &Engine, listed: &[Listed], image: &Image) -> usize {
    let mut tagged: Vec<&Listed> = listed.iter().filter(|one| one.tag.is_some()).collect();
    tagged.sort_by_key(|one| !one.tag.as_ref().is_some_and(|tag| tag.starts_with("localhost/swell-")));
    let ids: Vec<&str> = tagged.iter().take(SEARCHED_MAX).map(|one| one.id.as_str()).collect();
    if ids.is_empty() {
        return 0;
    }
    let lines =
        engine.ask(&[&["image", "inspect", "--format={{json .RootFS.Layers}}"], &ids[..]].concat()).await;
    let in_common = |line: &str| {
        let layers: Vec<String> = serde_json::from_str(line).unwrap_or_default();
        layers.iter().zip(&image.config.layers).take_while(|(theirs, own)| theirs.ends_with(*own)).count()
    };
    lines.unwrap_or_default().lines().map(in_common).max().unwrap_or(0)
}

async fn send(engine: &Engine, image: &Image, tag: &str, known: usize) -> Result<(), String> {
    let (reader, writer) = io::pipe().map_err(|error| error.to_string())?;
    let bytes: u64 = image.layers.iter().skip(known).map(|layer| layer.bytes).sum();
    let image = image.clone();
    let tag = tag.to_owned();
    let writing = tokio::task::spawn_blocking(move || {
        image.write_archive(&tag, known, io::BufWriter::with_capacity(1 << 20, writer))
    });
    let mut command = engine.command();
    let limit = SLOW + std::time::Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
    let loaded = tool::output_for(command.args(["load", "--quiet"]), reader.into(), limit).await;
    // It holds the pipe open, so the writer would wait for ever.
    drop(command);
    let written = writing.await.map_err(io::Error::from).flatten();
    // Docker may report a failure to unpack with success.
    match loaded? {
        said if said.lines().any(|line| line.starts_with("Error")) => Err(said.trim().replace('\n', "; ")),
        _ => written.or_else(|error| {
            (error.kind() == io::ErrorKind::BrokenPipe).then_some(()).ok_or(error.to_string())
        }),
    }
}

pub(super) async fn prune(engine: &Engine, data: &Path, keep: Vec<PathBuf>) -> Result<(), String> {
    let mut kept = Vec::new();
    for path in &keep {
        // One that cannot be read was never loaded.
        kept.extend(open(path).await.ok().map(|image| own_tag(engine, &image.config.id)));
    }
    let mut outcome = engine.remove_abandoned().await;
    let tags = list(engine).await?.into_iter().filter_map(|one| one.tag);
    for tag in tags.filter(|tag| tag.starts_with(&own_tag(engine, "")) && !kept.contains(tag)) {
        outcome = outcome.and(engine.ask(&["rmi", &tag]).await.map(drop));
    }
    network::remove_unused(engine, data).await;
    outcome
}
