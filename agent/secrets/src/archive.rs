//! Keeps masked secrets across restarts, since a log outlasts both the agent and the settings that held them.
//!
//! Each is a file `keys/NAME.masked`, encrypted with the machine's identity. A hash would not do: pieces and encodings
//! of a secret are masked too.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use groundswell_protocol::identity::KeyPair;
use groundswell_release::encryption::DataKey;

const PURPOSE: &str = "groundswell masked secrets 1";
const SUFFIX: &str = ".masked";

pub(crate) struct Archive {
    folder: PathBuf,
    key: DataKey,
}

impl Archive {
    pub(crate) fn new(data: &Path, identity: &KeyPair) -> Self {
        Self { folder: data.join("keys"), key: DataKey::derive(identity, PURPOSE) }
    }

    /// Returns the secrets that can be decrypted, the one that was added longest ago first.
    pub(crate) fn read(&self) -> Vec<Vec<u8>> {
        let Ok(entries) = fs::read_dir(&self.folder) else { return Vec::new() };
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort_by_cached_key(|path| path.metadata().and_then(|found| found.modified()).ok());
        paths.iter().filter_map(|path| self.decrypt(path)).collect()
    }

    fn decrypt(&self, path: &Path) -> Option<Vec<u8>> {
        let name = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
        self.key.decrypt(name.as_bytes(), fs::read(path).ok()?)
    }

    /// Adds a secret, or makes it the newest. Like the logs that may hold it, it does not wait for the disk.
    pub(crate) fn add(&self, secret: &[u8]) -> io::Result<()> {
        let name = self.key.name_of(secret);
        let path = self.path_of(&name);
        if self.decrypt(&path).is_some() {
            return File::open(path)?.set_modified(SystemTime::now());
        }
        if !self.folder.exists() {
            fs::DirBuilder::new().mode(0o700).create(&self.folder)?;
        }
        let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(&self.key.encrypt(name.as_bytes(), secret.to_vec()))
    }

    pub(crate) fn remove(&self, secret: &[u8]) {
        // One that stays is only masked for longer.
        let _ = fs::remove_file(self.path_of(&self.key.name_of(secret)));
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.folder.join(format!("{name}{SUFFIX}"))
    }
}
