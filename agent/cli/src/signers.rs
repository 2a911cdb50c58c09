//! Loads a command's signers: key files, which may need a passphrase, and external signing programs.

use std::cell::OnceCell;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::keys::{self, AnySigner, PassphrasePrompt, Passphrases, ProgramSigner};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::text;

use crate::prompt;

const PASSPHRASE_VARIABLE: &str = "SWELL_PASSPHRASE_FILE";
/// Most bytes read from a passphrase file.
const PASSPHRASE_MAX: u64 = 64 * 1024;

/// Options for external signers and locked keys.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct SignerArgs {
    /// A program that signs for a key elsewhere, such as a hardware token: its path and arguments. It is run with
    /// `public-key` or `sign`
    #[arg(long, value_name = "COMMAND")]
    signer: Vec<String>,
    #[command(flatten)]
    passphrases: PassphraseArgs,
}

/// The passphrases of locked key files.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct PassphraseArgs {
    /// A file with the passphrase of locked keys [default: $SWELL_PASSPHRASE_FILE, else prompt]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Vec<PathBuf>,
    /// Cached, because a pipe can be read only once.
    #[arg(skip)]
    read: OnceCell<Vec<String>>,
}

impl PassphraseArgs {
    /// Passphrases from `--passphrase-file`, else from `$SWELL_PASSPHRASE_FILE`.
    pub(crate) fn given(&self) -> Result<Vec<String>, Problem> {
        if let Some(read) = self.read.get() {
            return Ok(read.clone());
        }
        let variable = || std::env::var_os(PASSPHRASE_VARIABLE).filter(|path| !path.is_empty());
        let mut files = self.passphrase_file.clone();
        if files.is_empty() {
            files.extend(variable().map(PathBuf::from));
        }
        let read = files.iter().map(|file| read_passphrase(file)).collect::<Result<Vec<_>, _>>()?;
        Ok(self.read.get_or_init(|| read).clone())
    }

    /// The given passphrases, with a terminal prompt as fallback.
    pub(crate) fn all(&self) -> Result<Rc<Passphrases>, Problem> {
        let ask: PassphrasePrompt = Box::new(|path, tried| {
            let again = if tried > 0 { "Wrong passphrase. " } else { "" };
            prompt::secret(&format!("{again}Passphrase of {}: ", path.display()))
        });
        Ok(Rc::new(Passphrases::new(self.given()?, prompt::is_interactive().then_some(ask))))
    }
}

impl SignerArgs {
    pub(crate) fn passphrases(&self) -> &PassphraseArgs {
        &self.passphrases
    }

    pub(crate) fn has_program(&self) -> bool {
        !self.signer.is_empty()
    }

    /// The programs, then the keys in `files`, then all in `folders`.
    pub(crate) fn read(&self, files: &[PathBuf], folders: &[PathBuf]) -> Result<Vec<AnySigner>, Problem> {
        let passphrases = self.passphrases.all()?;
        let mut signers = self.programs(true)?;
        for file in files {
            signers.push(keys::open(file, &passphrases)?);
        }
        for folder in folders {
            match keys::read_all(folder) {
                // With a signing program the key folder is optional.
                Err(problem) if problem.kind == ProblemKind::NotFound && self.has_program() => {}
                all => signers.extend(all?.into_iter().map(|(path, key)| key.signer(&path, &passphrases))),
            }
        }
        Ok(signers)
    }

    /// The keys in `files`, or without any those in the fleet directory; programs first.
    pub(crate) fn read_or_all(
        &self,
        files: &[PathBuf],
        directory: &FleetDirectory,
    ) -> Result<Vec<AnySigner>, Problem> {
        let folders = if files.is_empty() { vec![directory.keys_path()] } else { Vec::new() };
        self.read(files, &folders)
    }

    /// Only the signing programs.
    pub(crate) fn programs(&self, interactive: bool) -> Result<Vec<AnySigner>, Problem> {
        let find = |command: &String| -> Result<AnySigner, Problem> {
            Ok(Box::new(ProgramSigner::new(command, interactive)?))
        };
        self.signer.iter().map(find).collect()
    }
}

/// The passphrase in a file, which may be a pipe.
pub(crate) fn read_passphrase(path: &Path) -> Result<String, Problem> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(PASSPHRASE_MAX).read_to_end(&mut bytes));
    read.map_err(|error| Problem::reading(path, &error))?;
    parse_passphrase(bytes).map_err(|why| {
        let what = format!("cannot use the passphrase in {}", path.display());
        Problem::bad_input(what, why, "write the passphrase into it, on one line")
    })
}

/// Strips the trailing newline that editors add.
fn parse_passphrase(bytes: Vec<u8>) -> Result<String, String> {
    let text = text::decode(bytes).map_err(|why| why.to_string())?;
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    match line {
        "" => Err("it is empty".to_owned()),
        line if line.contains('\n') => Err("it has several lines".to_owned()),
        line => Ok(line.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passphrase_is_read_as_editors_save_it() {
        for text in ["two words ", "two words \n", "two words \r\n", "\u{feff}two words \n"] {
            assert_eq!(parse_passphrase(text.into()).as_deref(), Ok("two words "), "{text:?}");
        }
        for text in ["", "\n", "\r\n", "one\ntwo\n"] {
            assert!(parse_passphrase(text.into()).is_err(), "{text:?}");
        }
    }
}
