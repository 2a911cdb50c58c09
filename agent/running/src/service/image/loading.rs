//! Loads a release's image into the engine, and removes old ones. Only the layers that the engine lacks are sent.
//!
//! A component holds an image by a tag of its own, and no other tag ever reaches the engine. The engine removes an
//! image with its last tag, so one that the machine or another component also uses stays.

use std::io;
use std::path::{Path, PathBuf};

use groundswell_release::image::Image;
use groundswell_release::platforms;

use super::engine::Engine;
use super::error::{EngineError, LoadError};
use super::network;
use crate::service::tool::{self, SLOW, ToolError};

/// Of the engine's images, this many are searched for layers in common.
const SEARCHED_MAX: usize = 200;
/// The time for loading grows with the image, as on a disk of this speed.
const BYTES_PER_SECOND_MIN: u64 = 2_000_000;

/// A line in the engine's list of images. An image has one for each of its tags.
struct ListedImage {
    id: String,
    tag: Option<String>,
}

async fn list(engine: &Engine) -> Result<Vec<ListedImage>, ToolError> {
    let format = "{{.ID}} {{.Repository}}:{{.Tag}}";
    let lines = engine.run(&["images", "--all", "--no-trunc", "--format", format]).await?;
    let listed = lines.lines().filter_map(|line| line.split_once(' ')).map(|(id, tag)| ListedImage {
        id: id.trim_start_matches("sha256:").to_owned(),
        tag: (!tag.contains("<none>")).then(|| tag.to_owned()),
    });
    Ok(listed.collect())
}

/// Lists the images. If that fails because the engine is missing, down or too old, the error says so.
async fn list_or_diagnose(engine: &Engine) -> Result<Vec<ListedImage>, LoadError> {
    let listed = list(engine).await;
    if listed.is_err() {
        engine.diagnose().await.map_err(LoadError::NoEngine)?;
    }
    Ok(listed?)
}

/// Returns the tag by which the component holds the image `id`.
fn own_tag(engine: &Engine, id: &str) -> String {
    format!("{}{id:.32}", own_tag_prefix(engine))
}

fn own_tag_prefix(engine: &Engine) -> String {
    format!("localhost/{}:", engine.scope)
}

fn id_with_tag(listed: &[ListedImage], tag: &str) -> Option<String> {
    let entry = listed.iter().find(|entry| entry.tag.as_deref() == Some(tag))?;
    Some(entry.id.clone())
}

/// Opens the image at `path`, a folder or an archive, for this machine's platform.
pub(super) async fn open(path: &Path) -> Result<Image, LoadError> {
    let owned = path.to_owned();
    let opened = tokio::task::spawn_blocking(move || Image::open(&owned, &platforms::own())).await;
    opened.unwrap_or_else(|panic| Err(panic.into())).map_err(|source| {
        if path.is_dir() {
            return LoadError::BadFolder(source);
        }
        LoadError::BadArchive { path: path.to_owned(), source }
    })
}

/// Loads the image at `path`, unless the engine has it. Returns the engine's id for it. With containerd's store that is
/// the digest of a manifest.
pub(super) async fn load(engine: &Engine, path: &Path) -> Result<String, LoadError> {
    let image = open(path).await?;
    let tag = own_tag(engine, &image.config.id);
    let before = list_or_diagnose(engine).await?;
    if let Some(id) = id_with_tag(&before, &tag) {
        return Ok(id);
    }

    engine.diagnose().await.map_err(LoadError::NoEngine)?;
    if let Some(same) = before.iter().find(|entry| entry.id == image.config.id) {
        // If ours were its only tag, pruning would remove an image of somebody else.
        if same.tag.is_some() {
            engine.run(&["tag", &same.id, &tag]).await?;
        }
        return Ok(same.id.clone());
    }

    let known = count_known_layers(engine, &before, &image).await;
    tracing::info!(image = tag, layers = image.layers.len() - known, "loading a container image");
    let mut outcome = send(engine, &image, &tag, known).await;
    // An engine need not take an archive with gaps, and the layers may have gone meanwhile. containerd takes it, but
    // lists no image if it has those layers only compressed, as after a pull.
    if known > 0 && (outcome.is_err() || id_with_tag(&list_or_diagnose(engine).await?, &tag).is_none()) {
        outcome = send(engine, &image, &tag, 0).await;
    }
    if let Err(error) = outcome {
        // containerd names an image before it unpacks it.
        let _ = engine.run(&["rmi", &tag]).await;
        engine.diagnose().await.map_err(LoadError::NoEngine)?;
        return Err(classify_failure(error));
    }

    let after = list_or_diagnose(engine).await?;
    id_with_tag(&after, &tag).ok_or(LoadError::Lost)
}

/// Tells a full disk from a bad image, by the engine's error message.
fn classify_failure(error: EngineError) -> LoadError {
    let message = error.to_string().to_lowercase();
    let is_full = ["no space left", "quota exceeded"].iter().any(|words| message.contains(words));
    if is_full { LoadError::Full } else { LoadError::Refused(error) }
}

/// Returns how many of the image's lowest layers some image of the engine begins with.
async fn count_known_layers(engine: &Engine, listed: &[ListedImage], image: &Image) -> usize {
    let mut tagged: Vec<&ListedImage> = listed.iter().filter(|entry| entry.tag.is_some()).collect();

    // The images of components are searched first.
    tagged.sort_by_key(|entry| !entry.tag.as_ref().is_some_and(|tag| tag.starts_with("localhost/swell-")));
    let ids: Vec<&str> = tagged.iter().take(SEARCHED_MAX).map(|entry| entry.id.as_str()).collect();
    if ids.is_empty() {
        return 0;
    }
    let lines =
        engine.run(&[&["image", "inspect", "--format={{json .RootFS.Layers}}"], &ids[..]].concat()).await;
    let in_common = |line: &str| {
        let layers: Vec<String> = serde_json::from_str(line).unwrap_or_default();
        layers.iter().zip(&image.config.layers).take_while(|(theirs, own)| theirs.ends_with(*own)).count()
    };
    lines.unwrap_or_default().lines().map(in_common).max().unwrap_or(0)
}

/// Pipes the image into the engine's `load`, without its lowest `known` layers.
async fn send(engine: &Engine, image: &Image, tag: &str, known: usize) -> Result<(), EngineError> {
    let (reader, writer) = io::pipe()?;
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

    // Docker may exit with 0 although it has failed to unpack the image.
    let output = loaded?;
    if output.lines().any(|line| line.starts_with("Error")) {
        return Err(EngineError::Complained { printed: output.trim().replace('\n', "; ") });
    }
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

/// Removes the component's abandoned containers, its tags on all images but those at `keep`, and unused networks.
pub(super) async fn prune(engine: &Engine, data: &Path, keep: Vec<PathBuf>) -> Result<(), EngineError> {
    let mut kept = Vec::new();
    for path in &keep {
        // One that cannot be read was never loaded.
        if let Ok(image) = open(path).await {
            kept.push(own_tag(engine, &image.config.id));
        }
    }

    let mut outcome = engine.remove_abandoned().await;
    let tags = list(engine).await?.into_iter().filter_map(|entry| entry.tag);
    for tag in tags.filter(|tag| tag.starts_with(&own_tag_prefix(engine)) && !kept.contains(tag)) {
        outcome = outcome.and(engine.run(&["rmi", &tag]).await.map(drop).map_err(EngineError::Command));
    }
    network::remove_unused(engine, data).await;
    outcome
}
