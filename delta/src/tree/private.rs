//! Permissions of files and directories that are not world-readable.

use std::fmt;

/// An entry is private if this bit is clear.
const OTHERS_MAY_READ: u16 = 0o004;
const ALL: u16 = 0o777;
/// Always granted, so that the owner can build, read and remove a version.
const OWNER_NEEDS_FOR_A_FILE: u16 = 0o400;
const OWNER_NEEDS_FOR_A_DIRECTORY: u16 = 0o700;

/// The mode of an entry that is not world-readable. Other entries record only the executable bit, so that the usual
/// umasks give the same tree digest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Private(u16);

impl Private {
    /// `None` if the mode is world-readable.
    #[must_use]
    pub fn of_file(mode: u32) -> Option<Self> {
        Self::of(mode, OWNER_NEEDS_FOR_A_FILE)
    }

    /// `None` if the mode is world-readable.
    #[must_use]
    pub fn of_directory(mode: u32) -> Option<Self> {
        Self::of(mode, OWNER_NEEDS_FOR_A_DIRECTORY)
    }

    fn of(mode: u32, needed: u16) -> Option<Self> {
        let bits = u16::try_from(mode & u32::from(ALL)).unwrap_or(ALL);
        (bits & OTHERS_MAY_READ == 0).then_some(Self(bits | needed))
    }

    /// The permission bits.
    #[must_use]
    pub fn mode(self) -> u32 {
        self.0.into()
    }

    /// Whether the owner may execute it.
    #[must_use]
    pub fn is_executable(self) -> bool {
        self.0 & 0o100 != 0
    }

    pub(super) fn to_bytes(self) -> [u8; 2] {
        self.0.to_le_bytes()
    }

    /// Accepts only what [`to_bytes`](Self::to_bytes) can produce.
    pub(super) fn from_bytes(bytes: [u8; 2], is_directory: bool) -> Option<Self> {
        let bits = u16::from_le_bytes(bytes);
        let read = if is_directory { Self::of_directory(bits.into()) } else { Self::of_file(bits.into()) };
        read.filter(|read| read.0 == bits)
    }
}

impl fmt::Debug for Private {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Private({:#o})", self.0)
    }
}
