//! Where operators keep the key that protects data keys: in a file, or behind a program such as a key service's client.
//!
//! | a program is run with | standard input | standard output |
//! |---|---|---|
//! | `wrap` | a data key: 64 hexadecimal digits | any one line that `unwrap` takes |
//! | `unwrap` | that line | the data key |

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use data_encoding::BASE64;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use serde::{Deserialize, Serialize};

use super::DataKey;
use super::sealing::{seal_for, unseal_for};
use crate::keys::{self, KeyProgram, Passphrases};
use crate::problem::Problem;

const PURPOSE: &[u8] = b"operators";
/// The id of every [`ProgramSource`], which has no public key to go by.
const BY_PROGRAM: &str = "command";

/// A data key that only its [`KeySource`] can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The [`KeySource::id`] of the source that wrapped it.
    pub by: String,
    pub text: String,
}

/// Encrypts (wraps) and decrypts (unwraps) data keys with the operators' key.
pub trait KeySource {
    /// A file's public key, or `command`.
    fn id(&self) -> String;
    fn wrap(&self, key: &DataKey) -> Result<WrappedKey, Problem>;
    fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, Problem>;

    /// Whether it is more than the public half of a key.
    fn can_unwrap(&self) -> bool {
        true
    }
}

/// A key file like those of the roles. Wrapping needs only its public half.
pub struct FileSource {
    public: PublicKey,
    file: Option<(PathBuf, Rc<Passphrases>)>,
    unlocked: OnceCell<KeyPair>,
}

impl FileSource {
    pub fn open(path: &Path, passphrases: &Rc<Passphrases>) -> Result<Self, Problem> {
        let file = Some((path.to_owned(), Rc::clone(passphrases)));
        Ok(Self { file, ..Self::of_public(keys::read_file(path)?.public()) })
    }

    /// Makes a source that can only wrap.
    pub fn of_public(public: PublicKey) -> Self {
        Self { public, file: None, unlocked: OnceCell::new() }
    }

    /// Makes a source of a key that has not been written to its file.
    pub fn of_key(key: KeyPair) -> Self {
        Self { public: key.public(), file: None, unlocked: OnceCell::from(key) }
    }

    fn unlock(&self) -> Result<&KeyPair, Problem> {
        if let Some(key) = self.unlocked.get() {
            return Ok(key);
        }
        let Some((path, passphrases)) = &self.file else {
            let why = format!("only the public half of the key {} is here", self.public.short());
            return Err(Problem::not_found("cannot decrypt", why, "name its file with --secrets-key"));
        };
        let key = keys::unlock(path, passphrases)?;
        Ok(self.unlocked.get_or_init(|| key))
    }
}

fn wrong_key_problem(wrapped: &WrappedKey, own: &str) -> Problem {
    let name = |id: &str| match id.parse::<PublicKey>() {
        Ok(key) => format!("the key {}", key.short()),
        Err(_) => "a command".to_owned(),
    };
    Problem::refused(
        "cannot decrypt",
        format!("it is encrypted for {}, and --secrets-key is {}", name(&wrapped.by), name(own)),
        "name that key; if it was rotated away, run `swell secret rekey` with it, or set the secret again",
    )
}

impl KeySource for FileSource {
    fn id(&self) -> String {
        self.public.to_string()
    }

    fn can_unwrap(&self) -> bool {
        self.file.is_some() || self.unlocked.get().is_some()
    }

    fn wrap(&self, key: &DataKey) -> Result<WrappedKey, Problem> {
        let sealed = seal_for(&key.0, &self.public, PURPOSE).ok_or_else(|| {
            Problem::bad_input("cannot encrypt", format!("{} is no usable key", self.public), "name another")
        })?;
        Ok(WrappedKey { by: self.id(), text: BASE64.encode(&sealed) })
    }

    fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, Problem> {
        if wrapped.by != self.id() {
            return Err(wrong_key_problem(wrapped, &self.id()));
        }
        let key = self.unlock()?;
        let sealed = BASE64.decode(wrapped.text.as_bytes()).unwrap_or_default();
        let damaged = || Problem::bad_input("cannot decrypt", "its key is damaged", "set the secret again");
        unseal_for(&sealed, key, PURPOSE).map(DataKey).ok_or_else(damaged)
    }
}

/// An external program that wraps and unwraps keys.
pub struct ProgramSource(KeyProgram);

impl ProgramSource {
    pub fn new(command: &str) -> Self {
        Self(KeyProgram::new(command))
    }

    /// Runs the program with one line of input, and returns its output without white space.
    fn ask(&self, verb: &str, line: &str) -> Result<String, Problem> {
        let answer = self.0.ask(verb, format!("{line}\n").as_bytes());
        let answer = answer.map_err(|why| self.problem(verb, why))?;
        let output = String::from_utf8_lossy(&answer.stdout).split_whitespace().collect::<String>();
        if output.is_empty() { Err(self.problem(verb, "it printed nothing")) } else { Ok(output) }
    }

    fn problem(&self, verb: &str, why: impl std::fmt::Display) -> Problem {
        let what = format!("`{} {verb}` gave no key", self.0.command);
        Problem::bad_input(what, why, "check its access to the key, and that the key was not rotated away")
    }
}

impl KeySource for ProgramSource {
    fn id(&self) -> String {
        BY_PROGRAM.to_owned()
    }

    fn wrap(&self, key: &DataKey) -> Result<WrappedKey, Problem> {
        let plain = hex::encode(key.0);
        let text = self.ask("wrap", &plain)?;
        if text.contains(&plain) {
            return Err(self.problem("wrap", "it printed the key without encrypting it".to_owned()));
        }
        Ok(WrappedKey { by: self.id(), text })
    }

    fn unwrap(&self, wrapped: &WrappedKey) -> Result<DataKey, Problem> {
        if wrapped.by != BY_PROGRAM {
            return Err(wrong_key_problem(wrapped, BY_PROGRAM));
        }
        let mut key = [0; 32];
        hex::decode_to_slice(self.ask("unwrap", &wrapped.text)?, &mut key)
            .map_err(|_| self.problem("unwrap", "it did not print 64 hexadecimal digits".to_owned()))?;
        Ok(DataKey(key))
    }
}
