//! Writes an image as an archive that every engine loads.
//!
//! It is in Docker's format and in OCI's at once: Docker's classic store reads only the first, and podman takes the second
//! without the layers that it has.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use serde_json::{Value, json};

use super::{Compression, Image, Layer, copy_and_hash, sha256};

const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar";

fn descriptor(media_type: &str, sha256: &str, bytes: u64) -> Value {
    json!({ "mediaType": media_type, "digest": format!("sha256:{sha256}"), "size": bytes })
}

fn blob_path(sha256: &str) -> String {
    format!("blobs/sha256/{sha256}")
}

fn append(tar: &mut tar::Builder<impl Write>, name: &str, bytes: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes);
    header.set_mode(0o644);
    tar.append_data(&mut header, name, content)
}

/// How a manifest refers to a layer as it is stored, compressed or not.
struct StoredLayer {
    sha256: String,
    media_type: String,
    bytes: u64,
}

impl StoredLayer {
    /// Hashes the layer if it is compressed. `plain_sha256` is its digest once it is decompressed.
    fn read(layer: &Layer, plain_sha256: &str) -> io::Result<Self> {
        let bytes = layer.bytes;
        let mut reader = layer.read()?;
        let ending = match Compression::of(&mut reader)? {
            Compression::None => {
                return Ok(Self {
                    sha256: plain_sha256.to_owned(),
                    media_type: LAYER_TYPE.to_owned(),
                    bytes,
                });
            }
            Compression::Gzip => "gzip",
            Compression::Zstd => "zstd",
        };
        let sha256 = copy_and_hash(&mut reader, &mut io::sink())?;
        Ok(Self { sha256, media_type: format!("{LAYER_TYPE}+{ending}"), bytes })
    }
}

impl Image {
    /// Writes the image to `out`. The archive has no tag but `tag`, and lacks the first `known` layers, which the
    /// engine must have.
    pub fn write_archive(&self, tag: &str, known: usize, out: impl Write) -> io::Result<()> {
        let config = &self.config;
        let mut descriptors = Vec::new();
        let mut paths = Vec::new();
        for (layer, plain_sha256) in self.layers.iter().zip(&config.layers) {
            let stored = StoredLayer::read(layer, plain_sha256)?;
            descriptors.push(descriptor(&stored.media_type, &stored.sha256, stored.bytes));
            paths.push(blob_path(&stored.sha256));
        }

        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": descriptor(CONFIG_TYPE, &config.id, config.bytes.len() as u64),
            "layers": descriptors,
        })
        .to_string();
        let manifest_sha256 = sha256(manifest.as_bytes());
        let mut listed = descriptor(MANIFEST_TYPE, &manifest_sha256, manifest.len() as u64);
        listed["annotations"] =
            json!({ "io.containerd.image.name": tag, "org.opencontainers.image.ref.name": tag });
        let documents = [
            ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string()),
            ("index.json", json!({ "schemaVersion": 2, "manifests": [listed] }).to_string()),
            (
                "manifest.json",
                json!([{ "Config": blob_path(&config.id), "RepoTags": [tag], "Layers": paths }]).to_string(),
            ),
            (&blob_path(&manifest_sha256), manifest),
        ];

        let mut tar = tar::Builder::new(out);
        for (name, text) in documents {
            append(&mut tar, name, text.len() as u64, text.as_bytes())?;
        }
        append(&mut tar, &blob_path(&config.id), config.bytes.len() as u64, config.bytes.as_slice())?;

        let mut written = BTreeSet::new();
        for (path, layer) in paths.iter().zip(&self.layers).skip(known) {
            // An image may have the same layer twice.
            if written.insert(path) {
                append(&mut tar, path, layer.bytes, layer.read()?)?;
            }
        }
        tar.into_inner()?.flush()
    }
}
