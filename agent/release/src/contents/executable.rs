//! Tells from a file's first bytes what kind of program it is, and which processor and interpreter it needs.

/// How much of a file is read at first. Linkers put the loader's name right after the headers. `patchelf` may move it,
/// so that is read where it is.
pub(super) const HEAD_BYTES: u64 = 4_096;

/// Each processor's number in ELF, its name in Rust, and its name in a platform.
const PROCESSORS: [(u64, &str, &str); 9] = [
    (3, "x86", "386"),
    (8, "mips", "mips"),
    (21, "powerpc64", "ppc64le"),
    (22, "s390x", "s390x"),
    (40, "arm", "arm"),
    (62, "x86_64", "amd64"),
    (183, "aarch64", "arm64"),
    (243, "riscv64", "riscv64"),
    (258, "loongarch64", "loong64"),
];

/// Reads a part of a file, given an offset and the most bytes to read.
type ReadPart<'a> = &'a dyn Fn(u64, u64) -> Option<Vec<u8>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Program {
    Elf {
        processor: u64,
        loader: Option<String>,
    },
    /// A script, with its first line after the `#!`.
    Script(String),
    /// A byte order mark hides the `#!`.
    MarkedScript,
    /// A program for the named operating system.
    Foreign(&'static str),
    Unknown,
}

impl Program {
    pub(super) fn read(part: ReadPart<'_>) -> Option<Self> {
        let head = part(0, HEAD_BYTES)?;
        Some(match head.as_slice() {
            [0x7f, b'E', b'L', b'F', ..] => read_elf(&head, part).unwrap_or(Self::Unknown),
            [b'#', b'!', rest @ ..] => {
                Self::Script(String::from_utf8_lossy(rest.split(|byte| *byte == b'\n').next()?).into_owned())
            }
            [0xef, 0xbb, 0xbf, b'#', b'!', ..] | [0xff, 0xfe, b'#', 0, b'!', ..] => Self::MarkedScript,
            [0xcf | 0xce, 0xfa, 0xed, 0xfe, ..] | [0xca, 0xfe, 0xba, 0xbe, 0, 0, 0, ..=9, ..] => {
                Self::Foreign("macOS")
            }
            // Portable executables that are shell scripts too begin with `MZqFpD`.
            [b'M', b'Z', 0x90 | b'x' | b'P', ..] => Self::Foreign("Windows"),
            _ => Self::Unknown,
        })
    }

    pub(super) fn processor(&self) -> Option<String> {
        let Self::Elf { processor, .. } = self else { return None };
        let known = PROCESSORS.iter().find(|(number, ..)| number == processor);
        Some(known.map_or_else(|| format!("number {processor}"), |(_, name, _)| (*name).to_owned()))
    }

    /// What the kernel starts in its place.
    pub(super) fn interpreter(&self) -> Option<&str> {
        match self {
            Self::Elf { loader, .. } => loader.as_deref(),
            Self::Script(line) => line.split_whitespace().next(),
            _ => None,
        }
    }
}

/// Returns Rust's name for the processor of a platform like `arm/v7`.
pub(super) fn processor_of_platform(platform: &str) -> Option<&'static str> {
    let family = platform.split('/').next()?;
    let (_, name, _) = PROCESSORS.iter().find(|(.., known)| *known == family)?;
    Some(name)
}

// Offsets and values in an ELF file, named as in elf(5).
const EI_CLASS: usize = 4;
const ELFCLASS64: u8 = 2;
const EI_DATA: usize = 5;
const ELFDATA2MSB: u8 = 2;
const E_MACHINE: u64 = 18;
const PT_INTERP: u64 = 3;

/// The offsets of the fields that lie elsewhere in 32-bit and 64-bit files.
struct ElfLayout {
    word_bytes: usize,
    e_phoff: u64,
    e_phentsize: u64,
    e_phnum: u64,
    p_offset: u64,
    p_filesz: u64,
}

const ELF32: ElfLayout =
    ElfLayout { word_bytes: 4, e_phoff: 28, e_phentsize: 42, e_phnum: 44, p_offset: 4, p_filesz: 16 };
const ELF64: ElfLayout =
    ElfLayout { word_bytes: 8, e_phoff: 32, e_phentsize: 54, e_phnum: 56, p_offset: 8, p_filesz: 32 };

/// The first bytes of an ELF file.
struct ElfHead<'a> {
    bytes: &'a [u8],
    layout: ElfLayout,
    is_big_endian: bool,
}

fn read_elf(bytes: &[u8], part: ReadPart<'_>) -> Option<Program> {
    let layout = if *bytes.get(EI_CLASS)? == ELFCLASS64 { ELF64 } else { ELF32 };
    let is_big_endian = *bytes.get(EI_DATA)? == ELFDATA2MSB;
    let head = ElfHead { bytes, layout, is_big_endian };
    Some(Program::Elf { processor: head.number(E_MACHINE, size_of::<u16>())?, loader: head.loader(part) })
}

impl ElfHead<'_> {
    /// Reads an unsigned number of `length` bytes.
    fn number(&self, offset: u64, length: usize) -> Option<u64> {
        let offset = usize::try_from(offset).ok()?;
        let field = self.bytes.get(offset..)?.get(..length)?.iter();
        let append = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
        Some(if self.is_big_endian { field.fold(0, append) } else { field.rev().fold(0, append) })
    }

    /// Returns the path of the dynamic loader, if a program header names one.
    fn loader(&self, part: ReadPart<'_>) -> Option<String> {
        let layout = &self.layout;
        let first_header = self.number(layout.e_phoff, layout.word_bytes)?;
        let header_bytes = self.number(layout.e_phentsize, size_of::<u16>())?;
        let header_count = self.number(layout.e_phnum, size_of::<u16>())?;
        let mut headers = (0..header_count).map(|index| first_header.saturating_add(index * header_bytes));
        let header = headers.find(|header| self.number(*header, size_of::<u32>()) == Some(PT_INTERP))?;

        let offset = self.number(header + layout.p_offset, layout.word_bytes)?;
        let length = self.number(header + layout.p_filesz, layout.word_bytes)?;
        let segment = part(offset, length.min(HEAD_BYTES))?;
        let path = segment.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(path).into_owned())
    }
}
