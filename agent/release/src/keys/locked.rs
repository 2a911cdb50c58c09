//! Key files encrypted with a passphrase.
//!
//! | line | what |
//! |---|---|
//! | 1 | `groundswell secret key 2` |
//! | 2 | `argon2id`, its memory in KiB, passes and lanes, and the salt in hexadecimal digits |
//! | 3 | the ed25519 seed under ChaCha20-Poly1305 with that key, a zero nonce and the public key as associated data |
//! | 4 | `# public key ` and the public key, 64 hexadecimal digits |
//!
//! Every write uses a fresh salt, so no derived key is used twice and the fixed nonce is safe.

use std::cell::{OnceCell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use groundswell_protocol::identity::{KeyPair, PublicKey, Signature};

use super::{PUBLIC_PREFIX, Signer};
use crate::problem::Problem;

pub(super) const FIRST_LINE: &str = "groundswell secret key 2";
const KDF_NAME: &str = "argon2id";
const SALT_BYTES: usize = 16;
/// Each passphrase attempt takes 64 MiB and a fraction of a second.
const COST: KdfCost = KdfCost { memory_kib: 64 * 1024, passes: 3, lanes: 4 };
/// The highest cost accepted from a file: 256 MiB and a few seconds.
const COST_MAX: KdfCost = KdfCost { memory_kib: 256 * 1024, passes: 16, lanes: 16 };
/// Passphrase prompts per key.
const TRIES_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct KdfCost {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

/// An encrypted secret key with its public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedKey {
    public: PublicKey,
    cost: KdfCost,
    salt: [u8; SALT_BYTES],
    sealed: Vec<u8>,
}

impl LockedKey {
    /// Encrypts `key`. Fails if randomness or memory is unavailable.
    pub fn lock(key: &KeyPair, passphrase: &str) -> Result<Self, Problem> {
        let mut salt = [0; SALT_BYTES];
        super::fill_with_randomness(&mut salt)?;
        let mut locked = Self { public: key.public(), cost: COST, salt, sealed: key.seed().to_vec() };
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let aad = Aad::from(locked.public.0);
        let cipher = locked.cipher(passphrase)?;
        cipher
            .seal_in_place_append_tag(nonce, aad, &mut locked.sealed)
            .expect("BUG: 32 bytes can be encrypted");
        Ok(locked)
    }

    /// Decrypts the key. Returns `None` if the passphrase is wrong, and fails if memory is short.
    pub fn unlock(&self, passphrase: &str) -> Result<Option<KeyPair>, Problem> {
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let aad = Aad::from(self.public.0);
        let mut sealed = self.sealed.clone();
        let opened = self.cipher(passphrase)?.open_in_place(nonce, aad, &mut sealed).ok();
        let seed = opened.and_then(|seed| <[u8; 32]>::try_from(&*seed).ok());
        Ok(seed.map(|seed| KeyPair::from_seed(&seed)).filter(|key| key.public() == self.public))
    }

    /// Derives the cipher from the passphrase and the salt.
    fn cipher(&self, passphrase: &str) -> Result<LessSafeKey, Problem> {
        let KdfCost { memory_kib, passes, lanes } = self.cost;
        let mut key = [0; 32];
        let params = Params::new(memory_kib, passes, lanes, Some(key.len()));
        let argon2 = params.map(|params| Argon2::new(Algorithm::Argon2id, Version::V0x13, params));
        let result =
            argon2.and_then(|argon2| argon2.hash_password_into(passphrase.as_bytes(), &self.salt, &mut key));
        result.map_err(|error| Problem::local("cannot use a passphrase", error, "free some memory"))?;
        let key = UnboundKey::new(&CHACHA20_POLY1305, &key).expect("BUG: a key of 32 bytes");
        Ok(LessSafeKey::new(key))
    }

    pub fn public(&self) -> PublicKey {
        self.public
    }

    /// The contents of the key file.
    pub(super) fn text(&self) -> String {
        let KdfCost { memory_kib, passes, lanes } = self.cost;
        format!(
            "{FIRST_LINE}\n{KDF_NAME} {memory_kib} {passes} {lanes} {}\n{}\n{PUBLIC_PREFIX}{}\n",
            hex::encode(self.salt),
            hex::encode(&self.sealed),
            self.public
        )
    }

    /// Parses the lines after the first.
    pub(super) fn parse<'a>(mut lines: impl Iterator<Item = &'a str>) -> Result<Self, &'static str> {
        let cut_short = "it ends before the key";
        let words: Vec<&str> = lines.next().ok_or(cut_short)?.split_whitespace().collect();
        let [KDF_NAME, memory_kib, passes, lanes, salt] = words[..] else {
            return Err("its second line does not say how it is locked");
        };
        let parse_cost = |word: &str, most: u32| match word.parse::<u32>() {
            Ok(number) if (1..=most).contains(&number) => Ok(number),
            _ => Err("a passphrase would take more memory or time than allowed"),
        };
        let cost = KdfCost {
            memory_kib: parse_cost(memory_kib, COST_MAX.memory_kib)?,
            passes: parse_cost(passes, COST_MAX.passes)?,
            lanes: parse_cost(lanes, COST_MAX.lanes)?,
        };

        let mut key = Self { public: PublicKey([0; 32]), cost, salt: [0; SALT_BYTES], sealed: Vec::new() };
        hex::decode_to_slice(salt, &mut key.salt).map_err(|_| "its second line has no valid salt")?;
        key.sealed = hex::decode(lines.next().ok_or(cut_short)?.trim())
            .map_err(|_| "its third line is not in hexadecimal digits")?;
        let public =
            lines.find_map(|line| line.strip_prefix(PUBLIC_PREFIX)).ok_or("it names no public key")?;
        key.public = public.trim().parse().map_err(|_| "its public key is not 64 hexadecimal digits")?;
        Ok(key)
    }
}

/// Prompts for a key file's passphrase. The second argument is the number of failed attempts so far.
pub type PassphrasePrompt = Box<dyn Fn(&Path, u32) -> Result<String, Problem>>;

/// Supplies passphrases from a cache or a prompt.
#[derive(Default)]
pub struct Passphrases {
    /// Passphrases given up front, and those that have unlocked a key.
    known: RefCell<Vec<String>>,
    /// `None` when not interactive.
    ask: Option<PassphrasePrompt>,
}

impl Passphrases {
    /// `known` passphrases are tried before prompting with `ask`.
    pub fn new(known: Vec<String>, ask: Option<PassphrasePrompt>) -> Self {
        Self { known: RefCell::new(known), ask }
    }

    /// Decrypts `key`. `path` is used in prompts and errors.
    pub fn unlock(&self, path: &Path, key: &LockedKey) -> Result<KeyPair, Problem> {
        let known = self.known.borrow().clone();
        for passphrase in &known {
            if let Some(key) = key.unlock(passphrase)? {
                return Ok(key);
            }
        }

        let what = format!("cannot use the key {}", path.display());
        let Some(ask) = &self.ask else {
            if known.is_empty() {
                let why = "it is locked with a passphrase, and there is no terminal to ask for it";
                let todo = "name a file that holds it with --passphrase-file FILE or SWELL_PASSPHRASE_FILE";
                return Err(Problem::bad_input(what, why, todo));
            }
            let why = "the passphrase is wrong, or the file is damaged";
            let todo = "check what the passphrase file holds";
            return Err(Problem::bad_input(what, why, todo));
        };

        for tried in 0..TRIES_MAX {
            let passphrase = ask(path, tried)?;
            if let Some(key) = key.unlock(&passphrase)? {
                self.known.borrow_mut().push(passphrase);
                return Ok(key);
            }
        }
        let why = format!("{TRIES_MAX} passphrases were wrong, or the file is damaged");
        Err(Problem::bad_input(what, why, "try again, or take the key from your backup"))
    }
}

/// Signs with a locked key, decrypting it on first use.
pub struct LockedSigner {
    path: PathBuf,
    locked: LockedKey,
    passphrases: Rc<Passphrases>,
    opened: OnceCell<KeyPair>,
}

impl LockedSigner {
    pub fn new(path: &Path, locked: LockedKey, passphrases: &Rc<Passphrases>) -> Self {
        Self { path: path.to_owned(), locked, passphrases: Rc::clone(passphrases), opened: OnceCell::new() }
    }
}

impl Signer for LockedSigner {
    fn public(&self) -> PublicKey {
        self.locked.public
    }

    fn sign(&self, message: &[u8]) -> Result<Signature, Problem> {
        if self.opened.get().is_none() {
            let key = self.passphrases.unlock(&self.path, &self.locked)?;
            let _ = self.opened.set(key);
        }
        Ok(self.opened.get().expect("BUG: it was just opened").sign(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locked() -> (KeyPair, LockedKey) {
        let key = KeyPair::from_seed(&[7; 32]);
        let locked = LockedKey::lock(&key, "correct horse").expect("locked");
        (key, locked)
    }

    fn parse(text: &str) -> Result<LockedKey, &'static str> {
        LockedKey::parse(text.lines().skip(1))
    }

    #[test]
    fn only_its_passphrase_opens_a_key() {
        let (key, locked) = locked();
        let read = parse(&locked.text()).expect("read");
        assert_eq!(read, locked);
        assert!(!locked.text().contains(&hex::encode(key.seed())));
        assert_eq!(read.unlock("correct horse").expect("memory").expect("opens").seed(), key.seed());
        for wrong in ["", "Correct horse", "correct horse "] {
            assert!(read.unlock(wrong).expect("memory").is_none(), "{wrong:?}");
        }
    }

    #[test]
    fn a_key_that_a_released_program_locked_still_opens() {
        let text = "groundswell secret key 2
argon2id 65536 3 4 512eff46ef7447df50f68053f8ab9b01
c15c42f4b675668f90b506817b9ae792252386f7b53a8b6c03498ecb55dd9cf8df3959371217b05fc655c192471080f6
# public key 6308cbeba55556770b1c486b1da4cec03f68e84937888f8b3723290f2d82b318
";
        let locked = parse(text).expect("read");
        assert!(locked.unlock("correct horse").expect("memory").is_some());
    }

    #[test]
    fn excessive_kdf_costs_and_malformed_files_are_rejected() {
        let (_, locked) = locked();
        let text = locked.text();
        let cost = "argon2id 65536 3 4";
        for (other, why) in [
            ("argon2id 4294967295 3 4", "more memory"),
            ("argon2id 65536 4294967295 4", "more memory"),
            ("argon2id 65536 0 4", "more memory"),
            ("scrypt 1 2 3", "how it is locked"),
            ("", "how it is locked"),
        ] {
            let error = parse(&text.replace(cost, other)).expect_err("refused");
            assert!(error.contains(why), "{error}");
        }
        for end in 0..text.len() - 1 {
            assert!(parse(&text[..end]).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn correct_passphrase_is_cached_for_other_keys() {
        let (key, locked) = locked();
        let asked = Rc::new(RefCell::new(Vec::new()));
        let seen = Rc::clone(&asked);
        let ask: PassphrasePrompt = Box::new(move |_, tried| {
            seen.borrow_mut().push(tried);
            Ok(if tried == 0 { "a typing error" } else { "correct horse" }.to_owned())
        });
        let passphrases = Rc::new(Passphrases::new(vec!["of another key".to_owned()], Some(ask)));
        for name in ["a.key", "b.key"] {
            let signer = LockedSigner::new(Path::new(name), locked.clone(), &passphrases);
            for _ in 0..2 {
                assert_eq!(signer.sign(b"x").expect("signed"), key.sign(b"x"));
            }
        }
        assert_eq!(*asked.borrow(), [0, 1]);
    }

    #[test]
    fn error_without_a_prompt_suggests_a_passphrase_file() {
        let (_, locked) = locked();
        let problem = Passphrases::default().unlock(Path::new("a.key"), &locked).expect_err("locked");
        assert!(problem.todo.contains("--passphrase-file"), "{problem}");
        let wrong = Passphrases::new(vec!["wrong".to_owned()], None);
        let problem = wrong.unlock(Path::new("a.key"), &locked).expect_err("locked");
        assert!(problem.why.contains("passphrase is wrong"), "{problem}");
    }
}
