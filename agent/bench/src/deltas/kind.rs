//! Classifies files by content, because size goals depend on the kind of file.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};

const SNIFF_BYTES: u64 = 4 << 20;
const ELF: &[u8] = b"\x7fELF";
const WASM: &[u8] = b"\0asm";
/// Magic numbers of gzip, zip, ar (Debian packages), xz, zstd, squashfs and bzip2.
const CONTAINERS: [&[u8]; 7] =
    [b"\x1f\x8b", b"PK\x03\x04", b"!<arch>\n", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd", b"hsqs", b"BZh"];
/// Offset and magic number of a Linux kernel image.
const KERNEL: (usize, &[u8]) = (0x202, b"HdrS");
/// Offset and magic number of a tar archive.
const TAR: (usize, &[u8]) = (257, b"ustar");
const TAR_BLOCK_BYTES: usize = 512;
/// Model weights are recognised by file extension.
const WEIGHTS: [&str; 3] = ["safetensors", "onnx", "gguf"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FileKind {
    /// Programs and libraries, or an archive of them.
    Elf,
    /// WebAssembly.
    Wasm,
    /// Text, or an archive of it.
    Text,
    /// A compressed file or package.
    Container,
    /// A self-extracting kernel image.
    Kernel,
    /// A model's weights.
    Weights,
    /// Anything else; there are no goals for its size.
    Other,
}

impl FileKind {
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Elf => "elf",
            Self::Wasm => "wasm",
            Self::Text => "text",
            Self::Container => "container",
            Self::Kernel => "kernel",
            Self::Weights => "weights",
            Self::Other => "other",
        }
    }

    /// Guesses from the first bytes, or from the extension for weights. Only used to select goals.
    pub(crate) fn of(path: &Path) -> io::Result<Self> {
        let mut bytes = Vec::new();
        File::open(path)?.take(SNIFF_BYTES).read_to_end(&mut bytes)?;
        let extension = path.extension().and_then(|extension| extension.to_str());
        if extension.is_some_and(|extension| WEIGHTS.contains(&extension)) {
            return Ok(Self::Weights);
        }
        Ok(Self::of_bytes(&bytes))
    }

    fn of_bytes(bytes: &[u8]) -> Self {
        let has_magic =
            |(at, magic): (usize, &[u8])| bytes.get(at..).is_some_and(|bytes| bytes.starts_with(magic));
        if bytes.starts_with(ELF) {
            Self::Elf
        } else if bytes.starts_with(WASM) {
            Self::Wasm
        } else if CONTAINERS.iter().any(|magic| bytes.starts_with(magic)) {
            Self::Container
        } else if has_magic(KERNEL) {
            Self::Kernel
        } else if has_magic(TAR) {
            let holds_programs = bytes.chunks(TAR_BLOCK_BYTES).any(|block| block.starts_with(ELF));
            if holds_programs { Self::Elf } else { Self::Text }
        } else if bytes.contains(&0) {
            Self::Other
        } else {
            Self::Text
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_kind_is_detected_from_content() {
        let mut tar = vec![0; 2048];
        tar[257..262].copy_from_slice(b"ustar");
        assert_eq!(FileKind::of_bytes(&tar), FileKind::Text);
        tar[1024..1028].copy_from_slice(ELF);
        let mut kernel = vec![0; 2048];
        kernel[0x202..0x206].copy_from_slice(b"HdrS");
        for (bytes, kind) in [
            (&b"\x7fELF..."[..], FileKind::Elf),
            (b"\0asm\x01", FileKind::Wasm),
            (b"PK\x03\x04", FileKind::Container),
            (&tar, FileKind::Elf),
            (&kernel, FileKind::Kernel),
            (b"{}", FileKind::Text),
            (b"a\0b", FileKind::Other),
        ] {
            assert_eq!(FileKind::of_bytes(bytes), kind, "{bytes:?}");
        }
    }
}
