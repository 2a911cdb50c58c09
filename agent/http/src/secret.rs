//! A setting that must not be shown: written in place, or as `file:PATH`.

use std::fmt;
use std::path::{Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_release::problem::Problem;
use groundswell_units::text::{self, EncodingError};

const FILE_BYTES_MAX: usize = 64 << 10;

/// Why a secret's file gave no value. It never quotes the file.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("{}: {}", .0.what, .0.why)]
    Unreadable(#[from] Problem),
    #[error("{}: {source}", path.display())]
    NotText { path: PathBuf, source: EncodingError },
    #[error("{} is empty", .0.display())]
    Empty(PathBuf),
    #[error("{} has more than one line", .0.display())]
    SeveralLines(PathBuf),
}

#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    Text(String),
    File(PathBuf),
}

impl Secret {
    /// Parses the setting. A file's path is relative to `base`.
    pub fn new(written: &str, base: &Path) -> Self {
        match written.trim().strip_prefix("file:") {
            Some(path) => Self::File(base.join(path.trim())),
            None => Self::Text(written.trim().to_owned()),
        }
    }

    /// Returns the value. A file is read each time, so that it can be replaced while the agent runs.
    pub fn read(&self) -> Result<String, SecretError> {
        let path = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::File(path) => path,
        };
        let bytes = read_bounded(path, FILE_BYTES_MAX)?;
        let text =
            text::decode(&bytes).map_err(|source| SecretError::NotText { path: path.clone(), source })?;
        match text.trim() {
            "" => Err(SecretError::Empty(path.clone())),
            text if text.contains('\n') => Err(SecretError::SeveralLines(path.clone())),
            text => Ok(text.to_owned()),
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("***"),
            Self::File(path) => write!(f, "file:{}", path.display()),
        }
    }
}
