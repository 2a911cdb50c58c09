//! Creates, reads and locks the fleet directory: the public `fleet.bundle` and the secret `keys/`.

mod safeguard;

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use rustix::fs::{FlockOperation, flock};

pub use self::safeguard::Spares;
use crate::bundle::FleetBundle;
use crate::disk::{NewDirectory, read_json, write_json};
use crate::keys;
use crate::policy::{RolePlan, create_fleet};
use crate::problem::Problem;
use crate::roles::KeyRole;

const BUNDLE_FILE: &str = "fleet.bundle";
const EXPORTED_FILE: &str = "exported.json";
/// Says when a backup of each key was last seen.
const BACKED_UP_FILE: &str = "keys-backup.json";
const KEYS_DIRECTORY: &str = "keys";
const SECRETS_KEY_FILE: &str = "secrets.key";
/// The directory's `.gitignore`, which is written even before there is a repository.
const GITIGNORE: &str = "# Private keys. fleet.bundle is public, and may be committed.\n/keys/\n*.key";

/// A directory that `swell fleet init` made, or will make.
#[derive(Clone, Debug)]
pub struct FleetDirectory {
    path: PathBuf,
}

/// The keys and threshold for one role of a new fleet.
#[derive(Clone, Debug)]
pub struct NewRole<R = RoleName> {
    pub role: R,
    /// How many keys to generate.
    pub keys: u8,
    /// Additional keys whose secrets are held elsewhere.
    pub trusted: Vec<PublicKey>,
    /// How many must sign.
    pub threshold: u8,
}

/// Where new keys go, and how they are locked.
#[derive(Clone, Debug, Default)]
pub struct KeyStorage {
    /// A separate directory for root keys; `None` stores them with the others.
    pub root_keys: Option<PathBuf>,
    /// `None` leaves the keys unencrypted.
    pub passphrase: Option<String>,
}

/// New key files, deleted on drop unless [`Self::keep`] was called.
#[derive(Default)]
pub struct NewKeys {
    paths: Vec<PathBuf>,
    kept: bool,
}

impl NewKeys {
    /// Call once the policy that names these keys has been written.
    pub fn keep(&mut self) -> Vec<PathBuf> {
        self.kept = true;
        self.paths.clone()
    }
}

impl Drop for NewKeys {
    fn drop(&mut self) {
        if !self.kept {
            for path in &self.paths {
                let _ = fs::remove_file(path);
            }
        }
    }
}

/// An exclusive lock on the fleet directory, released on drop.
pub struct FleetLock {
    _file: File,
}

impl FleetDirectory {
    /// Names a fleet directory, without accessing the disk.
    pub fn at(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn bundle_path(&self) -> PathBuf {
        self.path.join(BUNDLE_FILE)
    }

    /// Returns the path of the key that protects secrets. It is no role's key.
    ///
    /// Up to 0.5.0 it was beside the other keys. A key in that place still counts, and is usually a link to the present one.
    pub fn secrets_key_path(&self) -> PathBuf {
        let beside = self.path.join(SECRETS_KEY_FILE);
        let among = self.keys_path().join(SECRETS_KEY_FILE);
        match beside.canonicalize() {
            Ok(target) if among.canonicalize().ok().as_ref() != Some(&target) => beside,
            _ => among,
        }
    }

    /// Returns the keys of which a backup was seen, each with the time of that.
    pub fn backed_up_keys(&self) -> BTreeMap<PublicKey, UnixSeconds> {
        read_json(&self.path.join(BACKED_UP_FILE)).ok().flatten().unwrap_or_default()
    }

    pub fn record_backed_up_keys(&self, seen: &BTreeMap<PublicKey, UnixSeconds>) -> Result<(), Problem> {
        write_json(&self.path.join(BACKED_UP_FILE), seen, 0o644)
    }

    /// The newest release that went into a file with an operator's approval. The fleet may never have seen it, and must
    /// not use its sequence again.
    pub fn exported(&self, component: &ComponentName) -> Result<Option<ReleaseOrder>, Problem> {
        Ok(self.all_exported()?.get(component.as_str()).copied())
    }

    pub fn record_exported(&self, manifest: &Manifest) -> Result<(), Problem> {
        self.merge_exported(&BTreeMap::from([(manifest.component.to_string(), manifest.order)]))
    }

    /// Records exported releases, keeping the highest of each component.
    pub fn merge_exported(&self, more: &BTreeMap<String, ReleaseOrder>) -> Result<(), Problem> {
        if more.is_empty() {
            return Ok(());
        }
        let mut exported = self.all_exported()?;
        for (component, order) in more {
            let highest = exported.entry(component.clone()).or_insert(*order);
            *highest = (*highest).max(*order);
        }
        write_json(&self.path.join(EXPORTED_FILE), &exported, 0o644)
    }

    pub fn all_exported(&self) -> Result<BTreeMap<String, ReleaseOrder>, Problem> {
        Ok(read_json(&self.path.join(EXPORTED_FILE))?.unwrap_or_default())
    }

    pub fn keys_path(&self) -> PathBuf {
        self.path.join(KEYS_DIRECTORY)
    }

    /// The key that decrypts copies of state. It has no role in the policy.
    pub fn recovery_key_path(&self) -> PathBuf {
        self.keys_path().join("recovery.key")
    }

    /// The path of a role's key; `number` starts at 1.
    pub fn key_path(&self, role: impl Into<KeyRole>, number: usize) -> PathBuf {
        self.keys_path().join(key_file_name(role.into(), number))
    }

    /// Creates the directory with keys for all roles and the first policy. Returns the bundle and the key paths.
    ///
    /// Fails, leaving nothing behind, if the directory is not empty or a role is invalid.
    pub fn create<R: Into<KeyRole> + Copy>(
        &self,
        name: &str,
        new_roles: &[NewRole<R>],
        expires: UnixSeconds,
        storage: &KeyStorage,
    ) -> Result<(FleetBundle, Vec<PathBuf>), Problem> {
        let pending = NewDirectory::begin(&self.path)?;
        let staged = Self::at(pending.path());
        fs::create_dir(staged.keys_path())
            .and_then(|()| fs::set_permissions(staged.keys_path(), Permissions::from_mode(0o700)))
            .and_then(|()| keys::ignore_in(staged.path(), GITIGNORE))
            .map_err(|error| Problem::writing(&self.keys_path(), &error))?;

        let mut plans = Vec::new();
        let mut root_keys = Vec::new();
        // Root keys outside the directory would not vanish with it on failure.
        let mut elsewhere = NewKeys::default();
        let mut paths = Vec::new();
        for new in new_roles {
            let role: KeyRole = new.role.into();
            let mut public = new.trusted.clone();
            for number in 1..=usize::from(new.keys) {
                let key = keys::generate()?;
                if let Some(folder) = &storage.root_keys
                    && role == RoleName::Root
                {
                    let path = folder.join(key_file_name(role, number));
                    keys::write_locked(&path, &key, storage.passphrase.as_deref())?;
                    elsewhere.paths.push(path.clone());
                    paths.push(path);
                } else {
                    keys::write_locked(&staged.key_path(role, number), &key, storage.passphrase.as_deref())?;
                    paths.push(self.key_path(role, number));
                }
                public.push(key.public());
                if role == RoleName::Root {
                    root_keys.push(key);
                }
            }
            plans.push(RolePlan { role, keys: public, threshold: new.threshold });
        }
        // They are made now, so that the first backup of the keys is complete.
        for path in [staged.recovery_key_path(), staged.secrets_key_path()] {
            keys::write_locked(&path, &keys::generate()?, storage.passphrase.as_deref())?;
        }

        let signers: Vec<&KeyPair> = root_keys.iter().collect();
        let bundle = create_fleet(name, &plans, expires, &signers)?;
        bundle.write(&staged.bundle_path())?;
        pending.finish()?;
        elsewhere.keep();
        Ok((bundle, paths))
    }

    /// Reads and verifies the bundle.
    pub fn read_bundle(&self) -> Result<FleetBundle, Problem> {
        let path = self.bundle_path();
        if !path.exists() {
            return Err(Problem::not_found(
                format!("cannot read {}", path.display()),
                "there is no such file, so this is not a fleet directory",
                format!(
                    "name the fleet directory with --dir, put a copy of your {BUNDLE_FILE} there, or fetch an agent's \
                     with `swell fleet sync --trust-agent --dir {}`",
                    self.path.display()
                ),
            ));
        }
        FleetBundle::read(&path)
    }

    /// Reads all keys. Fails if any is locked with a passphrase.
    pub fn read_keys(&self) -> Result<Vec<KeyPair>, Problem> {
        let files = keys::read_all(&self.keys_path())?;
        files.into_iter().map(|(path, _)| keys::read(&path)).collect()
    }

    /// Generates a key for `role` and saves it under the first free number.
    pub fn add_key(
        &self,
        role: KeyRole,
        storage: &KeyStorage,
        new: &mut NewKeys,
    ) -> Result<KeyPair, Problem> {
        let key = keys::generate()?;
        let folder = match &storage.root_keys {
            Some(folder) if role == RoleName::Root => folder.clone(),
            _ => self.keys_path(),
        };
        let path = (1..=usize::MAX)
            .map(|number| folder.join(key_file_name(role, number)))
            .find(|path| !path.exists())
            .expect("BUG: more key files than numbers");
        keys::write_locked(&path, &key, storage.passphrase.as_deref())?;
        new.paths.push(path);
        Ok(key)
    }

    /// Prevents concurrent changes: two censuses with one version would raise an alarm on every node. Fails at once if
    /// the lock is taken.
    pub fn lock(&self) -> Result<FleetLock, Problem> {
        let file = File::open(&self.path).map_err(|error| Problem::reading(&self.path, &error))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(FleetLock { _file: file }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(Problem::local(
                format!("cannot change {}", self.path.display()),
                "another swell is changing it",
                "wait until that one is done, then run the command again",
            )),
            Err(error) => Err(Problem::local(
                format!("cannot lock {}", self.path.display()),
                error,
                "put the fleet directory on a local disk",
            )),
        }
    }
}

fn key_file_name(role: KeyRole, number: usize) -> String {
    match number {
        1 => format!("{}.key", role.as_str()),
        number => format!("{}-{number}.key", role.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::ProblemKind;

    fn roles(release_keys: u8, release_threshold: u8) -> Vec<NewRole> {
        RoleName::ALL
            .into_iter()
            .map(|role| {
                let release = role == RoleName::Release;
                NewRole {
                    role,
                    keys: if release { release_keys } else { 1 },
                    trusted: Vec::new(),
                    threshold: if release { release_threshold } else { 1 },
                }
            })
            .collect()
    }

    #[test]
    fn new_fleet_directory_contains_keys_and_bundle() {
        let dir = tempfile::tempdir().expect("temp dir");
        let fleet = FleetDirectory::at(&dir.path().join("fleet"));
        let created = fleet.create("shop", &roles(2, 2), 9, &KeyStorage::default()).expect("founded").0;
        let read = fleet.read_bundle().expect("read");
        assert_eq!(created.fleet(), read.fleet());
        assert_eq!(fleet.read_keys().expect("keys").len(), 7, "with those for recovery and secrets");
        assert!(fleet.key_path(RoleName::Release, 2).ends_with("keys/release-2.key"));
        let again = fleet.create("shop", &roles(1, 1), 9, &KeyStorage::default()).expect_err("it exists");
        assert_eq!(again.kind, ProblemKind::Usage);
    }

    #[test]
    fn invalid_threshold_leaves_no_files() {
        let dir = tempfile::tempdir().expect("temp dir");
        let fleet = FleetDirectory::at(&dir.path().join("fleet"));
        let medium = tempfile::tempdir().expect("temp dir");
        let storage = KeyStorage { root_keys: Some(medium.path().to_owned()), passphrase: None };
        fleet.create("shop", &roles(1, 2), 9, &storage).expect_err("2 of 1");
        assert_eq!(fs::read_dir(dir.path()).expect("list").count(), 0);
        assert_eq!(fs::read_dir(medium.path()).expect("list").count(), 0);
    }

    #[test]
    fn root_keys_can_be_stored_separately() {
        let dir = tempfile::tempdir().expect("temp dir");
        let fleet = FleetDirectory::at(&dir.path().join("fleet"));
        let medium = dir.path().join("medium");
        fs::create_dir(&medium).expect("made");
        let storage = KeyStorage { root_keys: Some(medium.clone()), passphrase: None };
        let (bundle, paths) = fleet.create("shop", &roles(1, 1), 9, &storage).expect("founded");
        assert!(paths.iter().all(|path| path.exists()) && paths.contains(&medium.join("root.key")));
        assert!(!fleet.key_path(RoleName::Root, 1).exists());
        let root = keys::read(&medium.join("root.key")).expect("a key").public();
        assert_eq!(bundle.newest_policy().role(RoleName::Root).keys, [root]);
    }

    #[test]
    fn fleet_lock_is_exclusive() {
        let dir = tempfile::tempdir().expect("temp dir");
        let fleet = FleetDirectory::at(dir.path());
        let lock = fleet.lock().expect("free");
        assert!(fleet.lock().is_err());
        drop(lock);
        fleet.lock().expect("free again");
    }
}
