//! Prompts of `swell fleet init` and `rotate --new`. They appear only on a terminal, for options that were not given.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::trust::policy::RoleName;

use crate::cli::ask;
use crate::cli::failure::{Code, Failure};
use crate::cli::signers::PassphraseArgs;
use groundswell_release::fleet::{FleetDirectory, KeyStorage};
use groundswell_release::problem::Problem;

/// Where new keys go, and how they are locked.
#[derive(Args, Debug, Default)]
pub(super) struct NewKeyArgs {
    /// A separate folder for root keys, such as removable media [default: with the other keys]
    #[arg(long, value_name = "DIR")]
    pub(super) root_keys: Option<PathBuf>,
}

pub(super) struct Settled {
    pub(super) thresholds: Vec<(RoleName, u8)>,
    pub(super) storage: KeyStorage,
}

pub(super) fn settle(
    thresholds: &[(RoleName, u8)],
    places: &NewKeyArgs,
    passphrases: &PassphraseArgs,
    directory: &FleetDirectory,
    may_ask: bool,
) -> Result<Settled, Failure> {
    let mut thresholds = thresholds.to_vec();
    let mut storage = KeyStorage {
        root_keys: places.root_keys.clone(),
        passphrase: passphrases.given()?.into_iter().next(),
    };
    if !may_ask || !ask::is_possible() {
        return Ok(Settled { thresholds, storage });
    }
    let given: Vec<RoleName> = thresholds.iter().map(|(role, _)| *role).collect();
    let open: Vec<RoleName> = ASKED.into_iter().filter(|role| !given.contains(role)).collect();
    if !open.is_empty() {
        ask::tell(
            "How many keys must sign? With 1 of 1 a single stolen release key releases to every machine; with 2 a thief needs\n\
             both. Each key is a separate file, for a different person. Enter accepts the default in brackets.",
        );
    }
    for role in open {
        thresholds.push((role, threshold(role)?));
    }
    if storage.root_keys.is_none() {
        ask::tell(
            "\nRoot keys decide who holds all others, and are rarely needed: they are safest on a medium that you lock away.",
        );
        storage.root_keys = root_keys(directory)?;
    }
    if storage.passphrase.is_none() {
        ask::tell("\nWith a passphrase a stolen key file is of no use.");
        storage.passphrase = ask::new_passphrase("  Passphrase for the new keys [none]: ")?;
    }
    Ok(Settled { thresholds, storage })
}

/// Chooses the folder and passphrase for new keys, prompting if needed.
pub(super) fn storage_of_new(
    places: &NewKeyArgs,
    passphrases: &PassphraseArgs,
    makes_keys: bool,
) -> Result<KeyStorage, Problem> {
    let mut passphrase = passphrases.given()?.into_iter().next();
    if makes_keys && passphrase.is_none() && ask::is_possible() {
        passphrase = ask::new_passphrase("Passphrase for the new keys [none]: ")?;
    }
    Ok(KeyStorage { root_keys: places.root_keys.clone(), passphrase })
}

/// Most frequently used role first.
const ASKED: [RoleName; 4] = [RoleName::Release, RoleName::Operator, RoleName::Enrol, RoleName::Root];

fn threshold(role: RoleName) -> Result<u8, Failure> {
    let signs = match role {
        RoleName::Release => "release, for what machines run",
        RoleName::Operator => "operator, for pause, promote and abort",
        RoleName::Enrol => "enrol, for who belongs to the fleet",
        RoleName::Root => "root, for who holds all these keys",
    };
    loop {
        let answer = answer(&format!("  {signs} [1]: "))?;
        match answer.parse() {
            _ if answer.is_empty() => return Ok(1),
            Ok(number) if (1..=16).contains(&number) => return Ok(number),
            _ => ask::tell("  That is not a number from 1 to 16."),
        }
    }
}

fn root_keys(directory: &FleetDirectory) -> Result<Option<PathBuf>, Failure> {
    loop {
        let answer = answer(&format!("  Folder for them [{}]: ", directory.keys_path().display()))?;
        if answer.is_empty() {
            return Ok(None);
        }
        let path = PathBuf::from(answer);
        if path.is_dir() {
            return Ok(Some(path));
        }
        ask::tell("  There is no such folder. Is the medium mounted?");
    }
}

fn answer(question: &str) -> Result<String, Failure> {
    ask::line(question)?.ok_or_else(|| {
        Failure::new(
            Code::Usage,
            "nothing was made",
            "the questions were not answered",
            "run the command again",
        )
    })
}
