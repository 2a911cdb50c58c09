//! A setting that must not be shown: written in place, or as `file:PATH`.

use std::fmt;
use std::path::{Path, PathBuf};

use groundswell_release::disk::read_bounded;
use groundswell_units::text;

const FILE_BYTES_MAX: usize = 64 << 10;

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
    pub fn read(&self) -> Result<String, String> {
        let path = match self {
            Self::Text(text) => return Ok(text.clone()),
            Self::File(path) => path,
        };
        let bytes = read_bounded(path, FILE_BYTES_MAX)
            .map_err(|problem| format!("{}: {}", problem.what, problem.why))?;
        let text = text::decode(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
        match text.trim() {
            "" => Err(format!("{} is empty", path.display())),
            text if text.contains('\n') => Err(format!("{} has more than one line", path.display())),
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
