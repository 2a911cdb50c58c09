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

fn descriptor(media_type: &str, digits: &str, bytes: u64) -> Value {
    json!({ "mediaType": media_type, "digest": format!("sha256:{digits}"), "size": bytes })
}

fn blob(digits: &str) -> String {
    format!("blobs/sha256/{digits}")
}

fn append(tar: &mut tar::Builder<impl Write>, name: &str, bytes: u64, content: impl Read) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes);
    header.set_mode(0o644);
    tar.append_data(&mut header, name, content)
}

/// The digest and the media type of the layer as it is stored. `plain` is its digest once it is decompressed.
fn describe(layer: &Layer, plain: &str) -> io::Result<(String, String)> {
    let mut reader = layer.read()?;
    let ending = match Compression::of(&mut reader)? {
        Compression::None => return Ok((plain.to_owned(), LAYER_TYPE.to_owned())),
        Compression::Gzip => "gzip",
        Compression::Zstd => "zstd",
    };
    Ok((copy_and_hash(&mut reader, &mut io::sink())?, format!("{LAYER_TYPE}+{ending}")))
}

impl Image {
    /// The archive has no tag but `tag`, and lacks the first `known` layers, which the engine must have.
    pub fn write_archive(&self, tag: &str, known: usize, out: impl Write) -> io::Result<()> {
        let config = &self.config;
        let described = self.layers.iter().zip(&config.layers).map(|(layer, plain)| describe(layer, plain));
        let described = described.collect::<io::Result<Vec<_>>>()?;
        let layers = || described.iter().zip(&self.layers);
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST_TYPE,
            "config": descriptor(CONFIG_TYPE, &config.id, config.bytes.len() as u64),
            "layers": Value::from_iter(layers().map(|((digits, kind), layer)| descriptor(kind, digits, layer.bytes))),
        })
        .to_string();
        let manifest_digits = sha256(manifest.as_bytes());
        let mut listed = descriptor(MANIFEST_TYPE, &manifest_digits, manifest.len() as u64);
        listed["annotations"] =
            json!({ "io.containerd.image.name": tag, "org.opencontainers.image.ref.name": tag });
        let paths: Vec<String> = described.iter().map(|(digits, _)| blob(digits)).collect();
        let documents = [
            ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" }).to_string()),
            ("index.json", json!({ "schemaVersion": 2, "manifests": [listed] }).to_string()),
            (
                "manifest.json",
                json!([{ "Config": blob(&config.id), "RepoTags": [tag], "Layers": paths }]).to_string(),
            ),
            (&blob(&manifest_digits), manifest),
        ];
        let mut tar = tar::Builder::new(out);
        let mut written = BTreeSet::new();
        for (name, text) in documents {
            append(&mut tar, name, text.len() as u64, text.as_bytes())?;
        }
        append(&mut tar, &blob(&config.id), config.bytes.len() as u64, config.bytes.as_slice())?;
        for (path, layer) in
            paths.iter().zip(&self.layers).skip(known).filter(|(path, _)| written.insert(*path))
        {
            append(&mut tar, path, layer.bytes, layer.read()?)?;
        }
        tar.into_inner()?.flush()
    }
}
