//! Finds the id of the image in a Docker or OCI archive, without reading its layers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde::de::DeserializeOwned;

const ENTRIES_MAX: usize = 10_000;
const DOCUMENT_MAX: usize = 4 * 1024 * 1024;
const IDS_MAX: usize = 256;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifest {
    config: String,
}

/// An OCI index or manifest.
#[derive(Deserialize)]
struct OciDocument {
    #[serde(default)]
    manifests: Vec<Descriptor>,
    config: Option<Descriptor>,
}

#[derive(Deserialize, PartialEq)]
struct Descriptor {
    digest: String,
}

struct Archive {
    file: File,
    /// Offset and length of the files that are small enough to be documents.
    entries: BTreeMap<PathBuf, (u64, usize)>,
}

/// The id is the digest of the image's configuration or, for Docker with containerd's store, of its manifest or index.
pub(super) async fn possible_ids(path: &Path) -> Result<Vec<String>, String> {
    let owned = path.to_owned();
    let ids = tokio::task::spawn_blocking(move || Archive::open(&owned)?.ids()).await;
    ids.unwrap_or_else(|panic| Err(panic.into())).map_err(|error| {
        format!(
            "{} is no usable image archive: {error}; write one image with `docker save` or `podman save`, and do \
             not compress the file",
            path.file_name().unwrap_or_default().display()
        )
    })
}

impl Archive {
    fn open(path: &Path) -> io::Result<Self> {
        let mut tar = tar::Archive::new(File::open(path)?);
        let mut entries = BTreeMap::new();
        // Raw, because long names would be read without a limit, and no document has one.
        for entry in tar.entries_with_seek()?.raw(true).take(ENTRIES_MAX) {
            let entry = entry.map_err(|_| io::Error::other("it is no tar file, or damaged"))?;
            if let Ok(length @ ..=DOCUMENT_MAX) = usize::try_from(entry.size()) {
                let name = entry.path()?;
                let name = name.strip_prefix(".").unwrap_or(&name).to_owned();
                entries.insert(name, (entry.raw_file_position(), length));
            }
        }
        Ok(Self { file: tar.into_inner(), entries })
    }

    fn document<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let Some(&(offset, length)) = self.entries.get(Path::new(name)) else { return Ok(None) };
        let mut bytes = vec![0; length];
        let read = self.file.read_exact_at(&mut bytes, offset).ok();
        let parsed = read.and_then(|()| serde_json::from_slice(&bytes).ok());
        parsed.map(Some).ok_or_else(|| io::Error::other(format!("its {name} is damaged")))
    }

    fn ids(&self) -> io::Result<Vec<String>> {
        let docker: Vec<DockerManifest> = self.document("manifest.json")?.unwrap_or_default();
        let mut open =
            self.document::<OciDocument>("index.json")?.map_or(Vec::new(), |index| index.manifests);
        // An image is listed once for each tag.
        open.dedup();
        let count = if docker.is_empty() { open.len() } else { docker.len() };
        if count != 1 {
            return Err(io::Error::other(format!("it holds {count} images")));
        }
        let mut ids = docker.iter().map(|image| digest_in(&image.config)).collect::<io::Result<Vec<_>>>()?;
        while let Some(next) = open.pop().filter(|_| ids.len() < IDS_MAX) {
            let id = digest_in(&next.digest)?;
            // An index may name platforms that were not saved.
            if let Some(found) = self.document::<OciDocument>(&format!("blobs/sha256/{id}"))? {
                open.extend(found.manifests.into_iter().take(IDS_MAX));
                ids.extend(found.config.map(|config| digest_in(&config.digest)).transpose()?);
            }
            ids.push(id);
        }
        Ok(ids)
    }
}

/// From `HEX.json`, `blobs/sha256/HEX` or `sha256:HEX`.
fn digest_in(name: &str) -> io::Result<String> {
    name.split(['/', ':', '.'])
        .find(|part| part.len() == 64 && part.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .map(str::to_owned)
        .ok_or_else(|| io::Error::other("its image is not named by a SHA-256 digest"))
}
