//! Finds the images in an archive of Docker's or OCI's format, without reading their layers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{DOCUMENT_BYTES_MAX, Image, ImageConfig, Layer, digits_of};

const ENTRIES_MAX: usize = 10_000;
const MANIFESTS_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
    layers: Option<Vec<String>>,
}

/// An OCI index or manifest.
#[derive(Deserialize)]
struct OciDocument {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
}

/// Where each file lies in a tar archive. A [`Layer`] serves as the byte range of any file, not only of layers.
struct Archive(BTreeMap<PathBuf, Layer>);

/// Returns the distinct images that the archive holds whole. Fails if there is none.
pub(super) fn images(path: &Path) -> io::Result<Vec<Image>> {
    let archive = Archive::open(path)?;
    let mut found = docker_images(&archive)?;
    found.extend(oci_images(&archive)?);

    // Attestations look like images for the system `unknown`.
    found.retain(|image| image.config.os != "unknown");
    found.sort_by(|left, right| left.config.id.cmp(&right.config.id));
    found.dedup_by(|left, right| left.config.id == right.config.id);
    if found.is_empty() { Err(io::Error::other("it holds no complete image")) } else { Ok(found) }
}

fn docker_images(archive: &Archive) -> io::Result<Vec<Image>> {
    let manifests: Vec<DockerManifest> = archive.document("manifest.json")?.unwrap_or_default();
    let mut found = Vec::new();
    for DockerManifest { config, layers } in manifests {
        found.extend(archive.image(&config, &layers.unwrap_or_default())?);
    }
    Ok(found)
}

/// Follows `index.json` through any nested indexes to the manifests.
fn oci_images(archive: &Archive) -> io::Result<Vec<Image>> {
    let index = archive.document::<OciDocument>("index.json")?;
    let mut pending = index.and_then(|index| index.manifests).unwrap_or_default();
    let mut found = Vec::new();
    for _ in 0..MANIFESTS_MAX {
        let Some(next) = pending.pop() else { break };
        // An index may name platforms that were not saved.
        let Some(document) = archive.document::<OciDocument>(&next.path()?)? else { continue };
        pending.extend(document.manifests.into_iter().flatten().take(MANIFESTS_MAX));
        if let Some(config) = document.config {
            let layers =
                document.layers.iter().flatten().map(Descriptor::path).collect::<io::Result<Vec<_>>>()?;
            found.extend(archive.image(&config.path()?, &layers)?);
        }
    }
    Ok(found)
}

impl Descriptor {
    fn path(&self) -> io::Result<String> {
        Ok(format!("blobs/sha256/{}", digits_of(&self.digest)?))
    }
}

/// Returns the path without `.` and `..`.
fn normalize(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => normalized.push(name),
            Component::ParentDir => {
                normalized.pop();
            }
            _ => {}
        }
    }
    normalized
}

impl Archive {
    fn open(path: &Path) -> io::Result<Self> {
        let mut tar = tar::Archive::new(File::open(path)?);
        let mut files = BTreeMap::new();
        let mut links = Vec::new();
        // Raw, because long names would be read without a limit, and no part of an image has one.
        for entry in tar.entries_with_seek()?.raw(true).take(ENTRIES_MAX) {
            let entry = entry.map_err(|_| io::Error::other("it is no tar file, or damaged"))?;
            let name = normalize(&entry.path()?);
            match entry.link_name()? {
                // Docker links a layer that an image has twice.
                Some(to) if entry.header().entry_type().is_symlink() => {
                    links.push((normalize(&name.with_file_name(&*to)), name));
                }
                Some(to) => links.push((normalize(&to), name)),
                None => {
                    let offset = entry.raw_file_position();
                    let bytes = entry.size();
                    files.insert(name, Layer { file: path.to_owned(), offset, bytes });
                }
            }
        }
        for (to, name) in links {
            if let Some(target) = files.get(&to).cloned() {
                files.insert(name, target);
            }
        }
        Ok(Self(files))
    }

    fn file(&self, name: &str) -> Option<&Layer> {
        self.0.get(&normalize(Path::new(name)))
    }

    fn bytes(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = self.file(name) else { return Ok(None) };
        let mut bytes = Vec::new();
        file.read()?.take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    fn document<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(bytes) = self.bytes(name)? else { return Ok(None) };
        let document =
            serde_json::from_slice(&bytes).map_err(|_| io::Error::other(format!("its {name} is damaged")))?;
        Ok(Some(document))
    }

    /// Assembles an image from the paths of its parts. Returns `None` if one is missing.
    fn image(&self, config: &str, layers: &[String]) -> io::Result<Option<Image>> {
        let layers: Option<Vec<Layer>> = layers.iter().map(|name| self.file(name).cloned()).collect();
        let (Some(config), Some(layers)) = (self.bytes(config)?, layers) else { return Ok(None) };
        let config = ImageConfig::parse(config)?;
        Ok((config.layers.len() == layers.len()).then_some(Image { config, layers }))
    }
}
