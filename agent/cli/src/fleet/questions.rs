//! Prompts of `swell fleet init` and `rotate --new`. They appear only on a terminal, for options that were not given.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::fleet::{FleetDirectory, KeyStorage};
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::Screen;

/// Where new keys go, and how they are locked.
#[derive(Args, Debug, Default)]
pub(super) struct NewKeyArgs {
    /// A separate directory for root keys, such as removable media [default: with the other keys]
    #[arg(long, value_name = "DIR")]
    root_keys: Option<PathBuf>,
}

impl NewKeyArgs {
    /// Returns the folder and the passphrase for new keys, as far as options give them.
    pub(super) fn storage(&self, context: &Context) -> Result<KeyStorage, Problem> {
        let passphrase = context.given_passphrases()?.into_iter().next();
        Ok(KeyStorage { root_keys: self.root_keys.clone(), passphrase })
    }
}

/// Asks on the terminal for all that the options have left open.
pub(super) fn ask_for_missing(
    thresholds: &mut Vec<(KeyRole, u8)>,
    storage: &mut KeyStorage,
    directory: &FleetDirectory,
) -> Result<(), Problem> {
    let mut open = PROMPT_ORDER.to_vec();
    open.retain(|role| !thresholds.iter().any(|(given, _)| given == role));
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
            "\nRoot keys decide who holds all others, and are rarely needed: they are safest on removable \
             media that you lock away.",
        );
        storage.root_keys = ask_root_key_folder(directory)?;
    }

    if storage.passphrase.is_none() {
        prompt::print_note("\nWith a passphrase a stolen key file is of no use.");
        storage.passphrase = prompt::new_passphrase("  Passphrase for the new keys [none]: ")?;
    }
    Ok(())
}

/// Asks for the passphrase of new keys, if none was given and somebody can answer.
pub(super) fn ask_for_missing_passphrase(storage: &mut KeyStorage, screen: Screen) -> Result<(), Problem> {
    if storage.passphrase.is_none() && !screen.json && prompt::is_interactive() {
        storage.passphrase = prompt::new_passphrase("Passphrase for the new keys [none]: ")?;
    }
    Ok(())
}

/// The order in which thresholds are asked for: the most frequently used role first.
const PROMPT_ORDER: [RoleName; 4] = [RoleName::Release, RoleName::Operator, RoleName::Enrol, RoleName::Root];

fn ask_threshold(role: RoleName) -> Result<u8, Problem> {
    let signs = match role {
        RoleName::Release => "release, for what machines run",
        RoleName::Operator => "operator, for pause, promote and abort",
        RoleName::Enrol => "enrol, for who belongs to the fleet",
        RoleName::Root => "root, for who holds all these keys",
    };
    loop {
        let answer = answer(&format!("  {signs} [1]: "))?;
        if answer.is_empty() {
            return Ok(1);
        }
        match answer.parse() {
            Ok(number) if (1..=16).contains(&number) => return Ok(number),
            _ => prompt::print_note("  That is not a number from 1 to 16."),
        }
    }
}

fn ask_root_key_folder(directory: &FleetDirectory) -> Result<Option<PathBuf>, Problem> {
    loop {
        let answer = answer(&format!("  Directory for them [{}]: ", directory.keys_path().display()))?;
        if answer.is_empty() {
            return Ok(None);
        }
        let path = PathBuf::from(answer);
        if path.is_dir() {
            return Ok(Some(path));
        }
        prompt::print_note("  There is no such directory. Is the medium mounted?");
    }
}

/// Asks a question, and fails at the end of input.
fn answer(question: &str) -> Result<String, Problem> {
    prompt::line(question)?.ok_or_else(|| {
        Problem::usage("nothing was made", "the questions were not answered", "run the command again")
    })
}
