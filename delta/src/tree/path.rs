//! Paths inside a tree: relative, UTF-8 and canonical.

use std::fmt;
use std::io;
use std::str::FromStr;

use crate::limits::{NAME_BYTES_MAX, PATH_BYTES_MAX};

/// Components joined by `/`, none empty, `.` or `..`, so the path cannot escape its root. It has no NUL, at most
/// [`PATH_BYTES_MAX`] bytes, and at most [`NAME_BYTES_MAX`] per component.
///
/// Ordered by its bytes, so that a directory comes before what is in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreePath(String);

/// Why a string is not a valid [`TreePath`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("it is empty")]
    Empty,
    #[error("it is longer than {PATH_BYTES_MAX} bytes")]
    Long,
    #[error("a part of it is longer than {NAME_BYTES_MAX} bytes")]
    LongPart,
    /// A `/` at the beginning, at the end, or two in a row.
    #[error("it has an empty part (a \"/\" too many)")]
    EmptyPart,
    #[error("it has a part \".\" or \"..\"")]
    Dots,
    #[error("it contains a NUL byte")]
    Nul,
    #[error("it is not UTF-8")]
    NotUtf8,
}

impl From<PathError> for io::Error {
    fn from(error: PathError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl TreePath {
    pub fn new(text: impl Into<String>) -> Result<Self, PathError> {
        let text = text.into();
        if text.is_empty() {
            return Err(PathError::Empty);
        }
        if text.len() > PATH_BYTES_MAX {
            return Err(PathError::Long);
        }
        if text.contains('\0') {
            return Err(PathError::Nul);
        }
        for part in text.split('/') {
            match part {
                "" => return Err(PathError::EmptyPart),
                "." | ".." => return Err(PathError::Dots),
                part if part.len() > NAME_BYTES_MAX => return Err(PathError::LongPart),
                _ => {}
            }
        }
        Ok(Self(text))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The parts, outermost first.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.split('/')
    }

    /// The last part.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or(&self.0)
    }

    /// `None` for a top-level entry.
    #[must_use]
    pub fn parent(&self) -> Option<&str> {
        self.0.rsplit_once('/').map(|(parent, _)| parent)
    }
}

impl FromStr for TreePath {
    type Err = PathError;

    fn from_str(text: &str) -> Result<Self, PathError> {
        Self::new(text)
    }
}

impl AsRef<std::path::Path> for TreePath {
    fn as_ref(&self) -> &std::path::Path {
        self.0.as_ref()
    }
}

impl fmt::Display for TreePath {
    /// Escapes control characters, so that an untrusted path cannot control the terminal.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            if character.is_control() {
                write!(out, "{}", character.escape_default())?;
            } else {
                write!(out, "{character}")?;
            }
        }
        Ok(())
    }
}
