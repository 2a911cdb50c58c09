//! A container image as files: its configuration and its layers.
//!
//! `swell deploy` puts one into a release as the folder [`FOLDER`]. Its layers are plain tar files there, so deltas and
//! shared chunks do not depend on how a registry compressed them. A definition may also name an archive in its tree.

mod archive;
mod config;
mod loading;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

pub use self::config::{Defaults, HealthCheck, ImageConfig};
use crate::platforms;

/// The folder of a release's tree that holds the image.
pub const FOLDER: &str = ".image";
pub const CONFIG_FILE: &str = "config.json";
/// The size limit of a configuration, a manifest or an index.
pub const DOCUMENT_BYTES_MAX: usize = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Debug)]
pub struct Image {
    pub config: ImageConfig,
    /// The layers that the configuration names, the lowest first.
    pub layers: Vec<Layer>,
}

/// A tar file, perhaps compressed, somewhere in a file.
#[derive(Clone, Debug)]
pub struct Layer {
    file: PathBuf,
    offset: u64,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compression {
    None,
    Gzip,
    Zstd,
}

/// Returns a layer's file name in [`FOLDER`]. It goes by position, so that a changed layer has the path of the one
/// before.
pub fn layer_file(index: usize) -> String {
    format!("layer-{:03}.tar", index + 1)
}

impl Image {
    /// Opens an image. `path` is a folder like [`FOLDER`], or an archive. Of several images, this takes the one for the
    /// platform.
    pub fn open(path: &Path, platform: &str) -> io::Result<Self> {
        if path.is_dir() {
            return Self::of_folder(path);
        }
        let mut images = Self::all_in_archive(path)?;
        if images.len() > 1 {
            let count = images.len();
            let is_offered = |wanted: &&str| images.iter().any(|image| image.config.platform() == *wanted);
            let best = platforms::runnable_on(platform).into_iter().find(is_offered);
            images.retain(|image| Some(image.config.platform().as_str()) == best);
            if images.len() != 1 {
                return Err(io::Error::other(format!(
                    "it holds {count} images, {} of them for {platform}",
                    images.len()
                )));
            }
        }
        Ok(images.remove(0))
    }

    /// Returns the images in an archive of Docker's format or OCI's. There is at least one.
    pub fn all_in_archive(path: &Path) -> io::Result<Vec<Self>> {
        archive::images(path)
    }

    fn of_folder(folder: &Path) -> io::Result<Self> {
        let mut bytes = Vec::new();
        File::open(folder.join(CONFIG_FILE))?.take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut bytes)?;
        let config = ImageConfig::parse(bytes)?;
        let layer = |index| {
            let file = folder.join(layer_file(index));
            Ok(Layer { offset: 0, bytes: file.metadata()?.len(), file })
        };
        Ok(Self { layers: (0..config.layers.len()).map(layer).collect::<io::Result<_>>()?, config })
    }
}

impl Layer {
    pub fn read(&self) -> io::Result<impl BufRead + use<>> {
        let mut file = File::open(&self.file)?;
        file.seek(SeekFrom::Start(self.offset))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, file.take(self.bytes)))
    }

    /// Reads it as a plain tar file.
    pub fn unpacked(&self) -> io::Result<Box<dyn Read>> {
        plain(self.read()?)
    }
}

impl Compression {
    /// Detects the compression by the first bytes, since media types are often wrong.
    fn of(reader: &mut impl BufRead) -> io::Result<Self> {
        Ok(match reader.fill_buf()? {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            _ => Self::None,
        })
    }
}

/// Writes a layer as a plain tar file. Returns the SHA-256 of that, by which a configuration names it.
pub fn decompress(layer: impl BufRead, out: &mut dyn Write) -> io::Result<String> {
    copy_and_hash(&mut plain(layer)?, out)
}

fn plain<'a>(mut layer: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match Compression::of(&mut layer)? {
        Compression::None => Box::new(layer),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(layer)),
        Compression::Zstd => Box::new(zstd::Decoder::with_buffer(layer)?),
    })
}

/// Copies all bytes, and returns their SHA-256 in hexadecimal digits.
pub fn copy_and_hash(from: &mut dyn Read, out: &mut dyn Write) -> io::Result<String> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer)?;
        if count == 0 {
            return Ok(hex::encode(hasher.finalize()));
        }
        hasher.update(&buffer[..count]);
        out.write_all(&buffer[..count])?;
    }
}

pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Returns the digits of `sha256:…`. They are checked, since they become names of files.
pub fn digits_of(digest: &str) -> io::Result<&str> {
    let is_valid = |digits: &&str| digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let digits = digest.strip_prefix("sha256:").filter(is_valid);
    digits.ok_or_else(|| io::Error::other("a part of it is not named by a SHA-256 digest"))
}
