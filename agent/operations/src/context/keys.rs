//! Finds the keys that a command signs with: key files, which may need a passphrase, and signing programs.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use groundswell_api::Client;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::keys::{self, AnySigner, PassphrasePrompt, Passphrases, ProgramSigner};
use groundswell_release::observer::SharedObserver;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::text;

use super::{Context, variable};

const PASSPHRASE_VARIABLE: &str = "SWELL_PASSPHRASE_FILE";
/// How many bytes of a passphrase file are read at most.
const PASSPHRASE_MAX: u64 = 64 * 1024;

impl Context {
    /// Returns the key files for a role: those of `--key`, else the role's in the fleet directory.
    pub fn key_files(&self, role: RoleName) -> Result<Vec<PathBuf>, Problem> {
        // A census gets all its signatures at once, and one of them may be a hardware token's.
        let adds_to_programs = role == RoleName::Enrol && self.args.key_files.is_empty();
        if self.has_named_keys() && !adds_to_programs {
            return Ok(self.args.key_files.clone());
        }

        let bundle = self.directory.read_bundle();
        let is_listed = |key| bundle.as_ref().is_ok_and(|bundle| bundle.newest_policy().lists(role, &key));
        // Another role's file may be unreadable for this user, and the bundle may be older than a key.
        let is_of_role = |path: &PathBuf| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(role.as_str()))
                || keys::read_file(path).is_ok_and(|key| is_listed(key.public()))
        };
        let mut files = self.files_in(&self.directory.keys_path())?;
        files.retain(is_of_role);
        Ok(files)
    }

    /// Opens the signers for a role: the signing programs, then the keys in [`Self::key_files`].
    pub fn keys(&self, role: RoleName) -> Result<Vec<AnySigner>, Problem> {
        self.open(&self.key_files(role)?)
    }

    /// Opens the signers for a release. A release takes every key that it is given and refuses those that `policy` has
    /// removed, so such keys of the directory are left out.
    pub(crate) fn release_keys(&self, policy: &Policy) -> Result<Vec<AnySigner>, Problem> {
        let mut keys = match self.keys(RoleName::Release) {
            Err(problem) if problem.kind == ProblemKind::NotFound && !self.has_named_keys() => Vec::new(),
            keys => keys?,
        };
        if !self.has_named_keys() {
            keys.retain(|key| policy.lists(RoleName::Release, &key.public()));
        }
        if keys.is_empty() {
            let why = format!("{} has no key of the release role", self.directory.keys_path().display());
            return Err(Problem::usage("nothing was signed", why, "name one with --key or --signer"));
        }
        Ok(keys)
    }

    /// Opens the named keys, the directory's, and those in `folder`. A new policy may need several roles.
    pub(crate) fn all_keys(&self, folder: Option<&Path>) -> Result<Vec<AnySigner>, Problem> {
        let mut files = self.args.key_files.clone();
        files.extend(self.files_in(&self.directory.keys_path())?);
        if let Some(folder) = folder {
            files.extend(self.files_in(folder)?);
        }
        self.open(&files)
    }

    /// Returns a context for the console or the page, where neither it nor a signing program may ask anything.
    pub fn unattended(&self, client: Client, observer: SharedObserver, passphrases: Vec<String>) -> Self {
        Self {
            observer,
            client: client.into(),
            passphrases: passphrases.into(),
            passphrase_source: None,
            is_unattended: true,
            ..self.clone()
        }
    }

    /// Returns the files of `--key`.
    pub(crate) fn named_key_files(&self) -> &[PathBuf] {
        &self.args.key_files
    }

    /// Whether `--key` or `--signer` is given.
    pub fn has_named_keys(&self) -> bool {
        !self.args.key_files.is_empty() || !self.args.signers.is_empty()
    }

    /// Returns the programs of `--signer`. If `interactive`, they may use the terminal.
    pub fn signing_programs(&self, interactive: bool) -> Result<Vec<AnySigner>, Problem> {
        let mut signers: Vec<AnySigner> = Vec::new();
        for command in &self.args.signers {
            signers.push(Box::new(ProgramSigner::new(command, interactive)?));
        }
        Ok(signers)
    }

    /// Lists the key files in a folder. With a signing program, the folder may be missing.
    fn files_in(&self, folder: &Path) -> Result<Vec<PathBuf>, Problem> {
        match keys::files_in(folder) {
            Err(problem) if problem.kind == ProblemKind::NotFound && !self.args.signers.is_empty() => {
                Ok(Vec::new())
            }
            Err(problem) if problem.kind == ProblemKind::NotFound => Err(Problem {
                todo: "name the fleet directory with --dir, or a key with --key".to_owned(),
                ..problem
            }),
            files => files,
        }
    }

    fn open(&self, files: &[PathBuf]) -> Result<Vec<AnySigner>, Problem> {
        let passphrases = self.passphrases()?;
        let mut signers = self.signing_programs(!self.is_unattended)?;
        for file in files {
            signers.push(keys::open(file, &passphrases)?);
        }
        Ok(signers)
    }

    /// Returns the passphrases from `--passphrase-file`, else from `$SWELL_PASSPHRASE_FILE`.
    pub fn given_passphrases(&self) -> Result<Vec<String>, Problem> {
        if let Some(read) = self.passphrases.get() {
            return Ok(read.clone());
        }
        let mut files = self.args.passphrase_files.clone();
        if files.is_empty() {
            files.extend(variable(PASSPHRASE_VARIABLE).map(PathBuf::from));
        }
        let read = files.iter().map(|file| read_passphrase(file)).collect::<Result<Vec<_>, _>>()?;
        Ok(self.passphrases.get_or_init(|| read).clone())
    }

    /// Returns the given passphrases, and the way to ask for others.
    pub fn passphrases(&self) -> Result<Rc<Passphrases>, Problem> {
        let ask = self.passphrase_source.map(|source| Box::new(source) as PassphrasePrompt);
        Ok(Rc::new(Passphrases::new(self.given_passphrases()?, ask)))
    }
}

/// Reads the passphrase in a file, which may be a pipe.
pub fn read_passphrase(path: &Path) -> Result<String, Problem> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(PASSPHRASE_MAX).read_to_end(&mut bytes));
    read.map_err(|error| Problem::reading(path, &error))?;
    parse_passphrase(&bytes, path)
}

/// Strips the trailing newline that editors add.
fn parse_passphrase(bytes: &[u8], path: &Path) -> Result<String, Problem> {
    let bad = |why: &str| {
        let what = format!("cannot use the passphrase in {}", path.display());
        Problem::bad_input(what, why, "write the passphrase into it, on one line")
    };
    let text = text::decode(bytes).map_err(|why| bad(&why.to_string()))?;
    let line = text.trim_suffix('\n');
    let line = line.trim_suffix('\r');
    match line {
        "" => Err(bad("it is empty")),
        line if line.contains('\n') => Err(bad("it has several lines")),
        line => Ok(line.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passphrase_is_read_as_editors_save_it() {
        for text in ["two words ", "two words \n", "two words \r\n", "\u{feff}two words \n"] {
            assert_eq!(
                parse_passphrase(text.as_bytes(), Path::new("file")).as_deref(),
                Ok("two words "),
                "{text:?}"
            );
        }
        for text in ["", "\n", "\r\n", "one\ntwo\n"] {
            assert!(parse_passphrase(text.as_bytes(), Path::new("file")).is_err(), "{text:?}");
        }
    }
}
