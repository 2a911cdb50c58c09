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

/// Where each file lies.
struct Archive(BTreeMap<PathBuf, Layer>);

pub(super) fn images(path: &Path) -> io::Result<Vec<Image>> {
    let archive = Archive::open(path)?;
    let mut found = Vec::new();
    for DockerManifest { config, layers } in archive.document::<Vec<_>>("manifest.json")?.unwrap_or_default()
    {
        found.extend(archive.image(&config, &layers.unwrap_or_default())?);
    }
    let index = archive.document::<OciDocument>("index.json")?;
    let mut open = index.and_then(|index| index.manifests).unwrap_or_default();
    for _ in 0..MANIFESTS_MAX {
        let Some(next) = open.pop() else { break };
        // An index may name platforms that were not saved.
        let Some(document) = archive.document::<OciDocument>(&next.path()?)? else { continue };
        open.extend(document.manifests.into_iter().flatten().take(MANIFESTS_MAX));
        if let Some(config) = document.config {
            let layers =
                document.layers.iter().flatten().map(Descriptor::path).collect::<io::Result<Vec<_>>>()?;
            found.extend(archive.image(&config.path()?, &layers)?);
        }
    }
    // Attestations look like images for the system `unknown`.
    found.retain(|image| image.config.os != "unknown");
    found.sort_by(|one, other| one.config.id.cmp(&other.config.id));
    found.dedup_by(|one, other| one.config.id == other.config.id);
    if found.is_empty() { Err(io::Error::other("it holds no whole image")) } else { Ok(found) }
}

impl Descriptor {
    fn path(&self) -> io::Result<String> {
        Ok(format!("blobs/sha256/{}", digits_of(&self.digest)?))
    }
}

/// Without `.` and `..`.
fn plain(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut plain, part| {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => drop(plain.pop()),
            _ => {}
        }
        plain
    })
}

impl Archive {
    fn open(path: &Path) -> io::Result<Self> {
        let mut tar = tar::Archive::new(File::open(path)?);
        let mut files = BTreeMap::new();
        let mut links = Vec::new();
        // Raw, because long names would be read without a limit, and no part of an image has one.
        for entry in tar.entries_with_seek()?.raw(true).take(ENTRIES_MAX) {
            let entry = entry.map_err(|_| io::Error::other("it is no tar file, or damaged"))?;
            let name = plain(&entry.path()?);
            match entry.link_name()? {
                // Docker links a layer that an image has twice.
                Some(to) if entry.header().entry_type().is_symlink() => {
                    links.push((plain(&name.with_file_name(&*to)), name));
                }
                Some(to) => links.push((plain(&to), name)),
                None => {
                    let offset = entry.raw_file_position();
                    let bytes = entry.size();
                    files.insert(name, Layer { file: path.to_owned(), offset, bytes });
                }
            }
        }
        for (to, name) in links {
            files.get(&to).cloned().and_then(|found| files.insert(name, found));
        }
        Ok(Self(files))
    }

    fn file(&self, name: &str) -> Option<&Layer> {
        self.0.get(&plain(Path::new(name)))
    }

    fn bytes(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = self.file(name) else { return Ok(None) };
        let mut bytes = Vec::new();
        file.read()?.take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    fn document<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let parse = |bytes: Vec<u8>| serde_json::from_slice(&bytes);
        self.bytes(name)?
            .map(parse)
            .transpose()
            .map_err(|_| io::Error::other(format!("its {name} is damaged")))
    }

    /// `None` if a part is missing.
    fn image(&self, config: &str, layers: &[String]) -> io::Result<Option<Image>> {
        let layers: Option<Vec<Layer>> = layers.iter().map(|name| self.file(name).cloned()).collect();
        let (Some(config), Some(layers)) = (self.bytes(config)?, layers) else { return Ok(None) };
        let config = ImageConfig::parse(config)?;
        Ok((config.layers.len() == layers.len()).then_some(Image { config, layers }))
    }
}
