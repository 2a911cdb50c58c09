//! Reads what `swell snapshot import` is given, as a plain tar stream. The machine checks the stream.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;
use tar::{Builder, EntryType, Header};

/// The most that `zstd --long` can ask for. Only the operator's computer spends that memory.
const WINDOW_LOG_MAX: u32 = if usize::BITS == 32 { 30 } else { 31 };

pub enum Source {
    Folder(PathBuf),
    Tar(Box<dyn Read>),
}

impl Source {
    pub fn open(path: &Path) -> Result<Self, Problem> {
        if path.is_dir() {
            return Ok(Self::Folder(path.to_owned()));
        }
        let file = File::open(path).map_err(|error| Problem::reading(path, &error))?;
        Ok(Self::Tar(Box::new(file)))
    }

    pub(crate) fn write_to(&mut self, stream: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Folder(folder) => pack(folder, stream),
            Self::Tar(file) => match io::copy(&mut decompress(&mut **file)?, stream) {
                Ok(_) => Ok(()),
                Err(error) => Err(io::Error::other(format!("the source is cut short or damaged: {error}"))),
            },
        }
    }
}

fn decompress<'a>(file: &'a mut dyn Read) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = Vec::new();
    Read::take(&mut *file, 6).read_to_end(&mut magic)?;
    let whole = io::Cursor::new(magic.clone()).chain(file);
    Ok(match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        // The second is a skippable frame, with which pzstd begins.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            let mut decoder = zstd::Decoder::new(whole)?;
            decoder.window_log_max(WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0] => Box::new(liblzma::read::XzDecoder::new_multi_decoder(whole)),
        [b'B', b'Z', b'h', _, b'1', b'A'] => Box::new(bzip2::read::MultiBzDecoder::new(whole)),
        _ => Box::new(whole),
    })
}

/// Packs a folder. The library's own walk would fail at a socket, split hard links, and miss a file that changes.
fn pack(folder: &Path, stream: &mut dyn Write) -> io::Result<()> {
    let mut packer =
        Packer { builder: Builder::new(stream), first_names: HashMap::new(), pending: vec![".".into()] };
    while let Some(name) = packer.pending.pop() {
        let path = folder.join(&name);
        packer.add(&path, &name).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    }
    packer.builder.finish()
}

struct Packer<W: Write> {
    builder: Builder<W>,
    /// The first name of each file that has several, by its device and inode.
    first_names: HashMap<(u64, u64), PathBuf>,
    pending: Vec<PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Adds an entry. Like a snapshot, it leaves out sockets, devices and `lost+found`.
    fn add(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        if name == Path::new("./lost+found") {
            return Ok(());
        }
        let found = path.symlink_metadata()?;
        let mut header = Header::new_gnu();
        header.set_metadata(&found);
        if found.is_file() {
            return self.add_file(path, name, &found, &mut header);
        }
        if found.is_symlink() {
            return self.builder.append_link(&mut header, name, fs::read_link(path)?);
        }
        if found.is_dir() {
            for entry in fs::read_dir(path)? {
                self.pending.push(name.join(entry?.file_name()));
            }
        } else if !found.file_type().is_fifo() {
            return Ok(());
        }
        self.builder.append_data(&mut header, name, io::empty())
    }

    fn add_file(
        &mut self,
        path: &Path,
        name: &Path,
        found: &Metadata,
        header: &mut Header,
    ) -> io::Result<()> {
        let identity = (found.dev(), found.ino());
        if let Some(first) = self.first_names.get(&identity) {
            header.set_entry_type(EntryType::Link);
            header.set_size(0);
            return self.builder.append_link(header, name, first);
        }
        if found.nlink() > 1 {
            self.first_names.insert(identity, name.to_owned());
        }

        let file = File::open(path)?;
        self.builder.append_data(header, name, (&file).take(found.len()))?;
        let after = file.metadata()?;
        if after.len() != found.len() || after.modified()? != found.modified()? {
            return Err(io::Error::other("it changed while it was read; stop what writes to it"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zstd_may_have_a_long_window_and_begin_with_a_skippable_frame() {
        // This frame has a window of 256 MiB, and one raw block.
        let long: &[u8] = b"\x28\xb5\x2f\xfd\x00\x90\x21\x00\x00rows";
        let skippable: &[u8] = b"\x50\x2a\x4d\x18\x04\x00\x00\x00size";
        for file in [long.to_vec(), [skippable, long].concat()] {
            let mut plain = Vec::new();
            Source::Tar(Box::new(io::Cursor::new(file))).write_to(&mut plain).unwrap();
            assert_eq!(plain, b"rows");
        }
    }
}
