//! Prompts of `swell fleet init` and `rotate --new`. They appear only on a terminal, for options that were not given.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::fleet::{FleetDirectory, KeyStorage};
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt;

use crate::context::Context;

/// Where new keys go, and how they are locked.
#[derive(Args, Debug, Default)]
pub(super) struct NewKeyArgs {
    /// A separate folder for root keys, such as removable media [default: with the other keys]
    #[arg(long, value_name = "DIR")]
    pub(super) root_keys: Option<PathBuf>,
}

pub(super) struct InitChoices {
    pub(super) thresholds: Vec<(KeyRole, u8)>,
    pub(super) storage: KeyStorage,
}

pub(super) fn prompt_for_missing(
    thresholds: &[(KeyRole, u8)],
    locations: &NewKeyArgs,
    may_ask: bool,
    context: &Context,
) -> Result<InitChoices, CliError> {
    let mut thresholds = thresholds.to_vec();
    let mut storage = KeyStorage {
        root_keys: locations.root_keys.clone(),
        passphrase: context.given_passphrases()?.into_iter().next(),
    };
    if !may_ask || !prompt::is_interactive() {
        return Ok(InitChoices { thresholds, storage });
    }
    let given: Vec<KeyRole> = thresholds.iter().map(|(role, _)| *role).collect();
    let open: Vec<RoleName> =
        PROMPT_ORDER.into_iter().filter(|role| !given.contains(&(*role).into())).collect();
    if !open.is_empty() {
        prompt::print_note(
            "How many keys must sign? With 1 of 1 a single stolen release key releases to every machine; with 2 a thief needs\n\
             both. Each key is a separate file, for a different person. Enter accepts the default in brackets.",
        );
    }
    for role in open {
        thresholds.push((role.into(), ask_threshold(role)?));
    }
    if storage.root_keys.is_none() {
        prompt::print_note(
            "\nRoot keys decide who holds all others, and are rarely needed: they are safest on a medium that you lock away.",
        );
        storage.root_keys = ask_root_key_folder(&context.directory)?;
    }
    if storage.passphrase.is_none() {
        prompt::print_note("\nWith a passphrase a stolen key file is of no use.");
        storage.passphrase = prompt::new_passphrase("  Passphrase for the new keys [none]: ")?;
    }
    Ok(InitChoices { thresholds, storage })
}

/// Chooses the folder and passphrase for new keys, prompting if needed.
pub(super) fn new_key_storage(
    locations: &NewKeyArgs,
    context: &Context,
    makes_keys: bool,
) -> Result<KeyStorage, Problem> {
    let mut passphrase = context.given_passphrases()?.into_iter().next();
    if makes_keys && passphrase.is_none() && prompt::is_interactive() {
        passphrase = prompt::new_passphrase("Passphrase for the new keys [none]: ")?;
    }
    Ok(KeyStorage { root_keys: locations.root_keys.clone(), passphrase })
}

/// Most frequently used role first.
const PROMPT_ORDER: [RoleName; 4] = [RoleName::Release, RoleName::Operator, RoleName::Enrol, RoleName::Root];

fn ask_threshold(role: RoleName) -> Result<u8, CliError> {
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
            _ => prompt::print_note("  That is not a number from 1 to 16."),
        }
    }
}

fn ask_root_key_folder(directory: &FleetDirectory) -> Result<Option<PathBuf>, CliError> {
    loop {
        let answer = answer(&format!("  Folder for them [{}]: ", directory.keys_path().display()))?;
        if answer.is_empty() {
            return Ok(None);
        }
        let path = PathBuf::from(answer);
        if path.is_dir() {
            return Ok(Some(path));
        }
        prompt::print_note("  There is no such folder. Is the medium mounted?");
    }
}

fn answer(question: &str) -> Result<String, CliError> {
    prompt::line(question)?.ok_or_else(|| {
        CliError::new(
            Code::Usage,
            "nothing was made",
            "the questions were not answered",
            "run the command again",
        )
    })
}
