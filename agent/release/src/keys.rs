//! Reads and writes the secret key files of roles and nodes.
//!
//! | line | what |
//! |---|---|
//! | 1 | `groundswell secret key 1` |
//! | 2 | the ed25519 seed, 64 hexadecimal digits |
//! | 3 | `# public key ` and the public key, 64 hexadecimal digits |
//!
//! Key files have mode 0600, and are refused if group or others have access. A key may be encrypted with a passphrase
//! (`locked`) or held by an external program (`program`).

mod locked;
mod program;
mod signer;
mod untracked;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use groundswell_protocol::identity::{KeyPair, PublicKey};

pub use locked::{LockedKey, LockedSigner, PassphrasePrompt, Passphrases};
pub(crate) use program::KeyProgram;
pub use program::ProgramSigner;
pub use signer::{AnySigner, Signer, sign_statement, signatures};
pub(crate) use untracked::{GUARD_NOTE, ignore_in, work_tree_of};

use crate::disk::{open_regular, read_open, write_atomic, write_new};
use crate::problem::{Problem, ProblemKind};

/// Begins a key file of any format.
pub(crate) const HEADING: &str = "groundswell secret key ";
const FIRST_LINE: &str = "groundswell secret key 1";
const PUBLIC_PREFIX: &str = "# public key ";
const KEY_FILE_BYTES_MAX: usize = 1024;
const MODE: u32 = 0o600;
/// The most key files that one directory may hold.
const KEY_FILES_MAX: usize = 256;

/// A new key from the operating system's randomness.
pub fn generate() -> Result<KeyPair, Problem> {
    let mut seed = [0; 32];
    fill_with_randomness(&mut seed)?;
    Ok(KeyPair::from_seed(&seed))
}

pub(crate) fn fill_with_randomness(bytes: &mut [u8]) -> Result<(), Problem> {
    getrandom::fill(bytes).map_err(|error| {
        Problem::local("cannot make a key", error, "no randomness is available: check /dev/urandom")
    })
}

/// The text of a key file.
pub(super) fn text(key: &KeyPair) -> String {
    format!("{FIRST_LINE}\n{}\n{PUBLIC_PREFIX}{}\n", hex::encode(key.seed()), key.public())
}

/// Writes `key` to a new file, which git will ignore. Fails if the file exists.
pub fn write(path: &Path, key: &KeyPair) -> Result<(), Problem> {
    write_locked(path, key, None)
}

/// Like [`write()`], but encrypts the key if there is a passphrase.
pub fn write_locked(path: &Path, key: &KeyPair, passphrase: Option<&str>) -> Result<(), Problem> {
    write_new(path, locked_text(key, passphrase)?.as_bytes(), MODE)?;
    // A `.gitignore` that cannot be written must not cost a machine its identity.
    let _ = untracked::keep_untracked(path);
    Ok(())
}

/// Atomically replaces a key file, encrypting the key if there is a passphrase.
pub fn replace(path: &Path, key: &KeyPair, passphrase: Option<&str>) -> Result<(), Problem> {
    // Resolve symlinks, or the old key file would survive at the link's target.
    let path = path.canonicalize().map_err(|error| Problem::reading(path, &error))?;
    let before = path.metadata().map_err(|error| Problem::reading(&path, &error))?;
    write_atomic(&path, locked_text(key, passphrase)?.as_bytes(), MODE)?;
    // Preserve the owner when run as root. Failure is fine: any other user already owns the file, and some file
    // systems have no owners.
    let _ = std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid()));
    Ok(())
}

fn locked_text(key: &KeyPair, passphrase: Option<&str>) -> Result<String, Problem> {
    match passphrase {
        Some(passphrase) => Ok(LockedKey::lock(key, passphrase)?.text()),
        None => Ok(text(key)),
    }
}

/// The parsed content of a key file.
pub enum KeyFile {
    Plain(KeyPair),
    /// Encrypted with a passphrase.
    Locked(LockedKey),
}

impl KeyFile {
    pub fn public(&self) -> PublicKey {
        match self {
            Self::Plain(key) => key.public(),
            Self::Locked(locked) => locked.public(),
        }
    }

    /// Turns the key into a signer. `path` is used in prompts and errors. The passphrase is not requested until
    /// something is signed.
    pub fn signer(self, path: &Path, passphrases: &Rc<Passphrases>) -> AnySigner {
        match self {
            Self::Plain(key) => Box::new(key),
            Self::Locked(locked) => Box::new(LockedSigner::new(path, locked, passphrases)),
        }
    }
}

/// Reads an unencrypted key file, such as an agent's. A locked key is an error.
pub fn read(path: &Path) -> Result<KeyPair, Problem> {
    match read_file(path)? {
        KeyFile::Plain(key) => Ok(key),
        KeyFile::Locked(_) => Err(Problem::bad_input(
            format!("cannot use the key {}", path.display()),
            "it is locked with a passphrase, which cannot be prompted for here",
            format!("remove the passphrase with `swell fleet passphrase --remove {}`", path.display()),
        )),
    }
}

/// Opens a key file as a signer. The passphrase is not requested until something is signed.
pub fn open(path: &Path, passphrases: &Rc<Passphrases>) -> Result<AnySigner, Problem> {
    Ok(read_file(path)?.signer(path, passphrases))
}

/// Reads a key file, decrypting it if needed.
pub fn unlock(path: &Path, passphrases: &Passphrases) -> Result<KeyPair, Problem> {
    match read_file(path)? {
        KeyFile::Plain(key) => Ok(key),
        KeyFile::Locked(locked) => passphrases.unlock(path, &locked),
    }
}

/// Reads a key file without decrypting it. Fails if the file is missing, malformed or accessible to other users.
pub fn read_file(path: &Path) -> Result<KeyFile, Problem> {
    let what = || format!("cannot use the key {}", path.display());
    let file = open_regular(path)?;
    let mode = file.metadata().map_err(|error| Problem::reading(path, &error))?.mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(Problem::bad_input(
            what(),
            format!("its mode is {mode:03o}, so others on this machine may have read it"),
            format!(
                "if nobody did, run `chmod 600 {}`; else make a new key and rotate this one out",
                path.display()
            ),
        ));
    }
    let bytes = read_open(path, &file, KEY_FILE_BYTES_MAX)?;
    parse(&bytes).map_err(|why| {
        Problem::bad_input(what(), why, "name a file that `swell fleet` or `swell identity` made")
    })
}

/// The public key of an intact copy. Its mode does not matter, since a USB stick has none.
pub fn public_of_copy(path: &Path) -> Option<PublicKey> {
    let bytes = read_open(path, &open_regular(path).ok()?, KEY_FILE_BYTES_MAX).ok()?;
    Some(parse(&bytes).ok()?.public())
}

fn parse(bytes: &[u8]) -> Result<KeyFile, &'static str> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not a text file")?;
    let mut lines = text.lines();
    match lines.next() {
        Some(FIRST_LINE) => {}
        Some(locked::FIRST_LINE) => return LockedKey::parse(lines).map(KeyFile::Locked),
        Some(other) if other.starts_with(HEADING) => {
            return Err("its format is newer than this program");
        }
        _ => return Err("it does not begin like a key file"),
    }
    let seed = lines.next().ok_or("it ends before the key")?;
    let mut bytes = [0; 32];
    hex::decode_to_slice(seed.trim_end(), &mut bytes)
        .map_err(|_| "its second line is not 64 hexadecimal digits")?;
    let key = KeyPair::from_seed(&bytes);
    // A corrupted seed is still a valid key, so check it against the public key in the comment.
    if let Some(public) = lines.find_map(|line| line.strip_prefix(PUBLIC_PREFIX))
        && public.trim() != key.public().to_string()
    {
        return Err("it is damaged: its secret and public keys do not match");
    }
    Ok(KeyFile::Plain(key))
}

/// Reads the key at `path`, generating it if missing. The flag is true for a new key.
pub fn read_or_make(path: &Path) -> Result<(KeyPair, bool), Problem> {
    match read(path) {
        Err(problem) if problem.kind == ProblemKind::NotFound => {
            let key = generate()?;
            match write(path, &key) {
                Ok(()) => Ok((key, true)),
                // Another process created it in the meantime.
                Err(_) if path.exists() => Ok((read(path)?, false)),
                Err(problem) => Err(problem),
            }
        }
        other => other.map(|key| (key, false)),
    }
}

/// Reads all `*.key` files in a directory, sorted by name. Fails if any is unusable.
pub fn read_all(directory: &Path) -> Result<Vec<(PathBuf, KeyFile)>, Problem> {
    files_in(directory)?.into_iter().map(|path| read_file(&path).map(|key| (path, key))).collect()
}

/// The paths of a directory's key files, sorted.
pub fn files_in(directory: &Path) -> Result<Vec<PathBuf>, Problem> {
    let entries = std::fs::read_dir(directory).map_err(|error| Problem::reading(directory, &error))?;
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(|error| Problem::reading(directory, &error))?.path();
        if path.extension().is_some_and(|extension| extension == "key") {
            paths.push(path);
        }
        if paths.len() > KEY_FILES_MAX {
            return Err(Problem::bad_input(
                format!("cannot look for keys in {}", directory.display()),
                format!("there are more than {KEY_FILES_MAX} key files"),
                "name the keys with --key",
            ));
        }
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    fn temp_key_path() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("a.key");
        (dir, path)
    }

    fn put(path: &Path, bytes: &[u8]) {
        fs::write(path, bytes).expect("write");
        fs::set_permissions(path, Permissions::from_mode(0o600)).expect("chmod");
    }

    #[test]
    fn key_file_round_trips_and_is_never_overwritten() {
        let (_dir, path) = temp_key_path();
        let key = generate().expect("random");
        write(&path, &key).expect("write");
        assert_eq!(fs::metadata(&path).expect("metadata").mode() & 0o777, 0o600);
        assert_eq!(read(&path).expect("read").public(), key.public());
        let again = write(&path, &generate().expect("random")).expect_err("it exists");
        assert!(again.why.contains("never overwritten"), "{again}");
        assert_eq!(read(&path).expect("read").public(), key.public());
    }

    #[test]
    fn a_key_that_others_may_read_is_refused() {
        let (_dir, path) = temp_key_path();
        write(&path, &generate().expect("random")).expect("write");
        fs::set_permissions(&path, Permissions::from_mode(0o640)).expect("chmod");
        let problem = read(&path).expect_err("readable by the group");
        assert!(problem.why.contains("640") && problem.todo.contains("chmod 600"), "{problem}");
    }

    #[test]
    fn damaged_keys_are_refused_with_the_reason() {
        let (_dir, path) = temp_key_path();
        let good = text(&KeyPair::from_seed(&[7; 32]));
        for (bytes, word) in [
            (b"".to_vec(), "begin"),
            (b"\xff\xfe".to_vec(), "text"),
            (b"groundswell secret key 3\nx".to_vec(), "newer"),
            (b"groundswell secret key 2\nx".to_vec(), "locked"),
            (b"groundswell secret key 1".to_vec(), "ends"),
            (good.as_bytes()[..60].to_vec(), "64"),
            (good.replacen("07", "08", 1).into_bytes(), "damaged"),
            (vec![b'x'; KEY_FILE_BYTES_MAX + 1], "larger"),
        ] {
            put(&path, &bytes);
            let problem = read(&path).expect_err("damaged");
            assert_eq!(problem.kind, ProblemKind::BadInput);
            assert!(problem.why.contains(word), "{problem} should say {word}");
        }
    }

    #[test]
    fn a_missing_key_is_made_once() {
        let (_dir, path) = temp_key_path();
        let (first, is_new) = read_or_make(&path).expect("made");
        assert!(is_new);
        let (second, is_new) = read_or_make(&path).expect("read");
        assert!(!is_new);
        assert_eq!(first.public(), second.public());
    }
}
