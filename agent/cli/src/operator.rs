//! Loads the keys and fleet bundle with which an operator signs rollout commands.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use clap::Args;
use groundswell_api::command::{Operator, fleet_documents};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::keys::{self, AnySigner, KeyFile, LockedKey, Passphrases};
use groundswell_release::problem::Problem;

use crate::daemon::Daemon;
use crate::failure::CliError;
use crate::own_bundle::{LocalBundle, LocalBundleArgs};
use crate::prompt;
use crate::signers::SignerArgs;

const DEFAULT_KEYS: &str = "fleet/keys";

/// Finds `operator.key` and the numbered keys that rotations add (`operator-2.key`).
fn default_keys(folder: &Path) -> Vec<PathBuf> {
    let is_operators = |name: &str| {
        let number = name.strip_prefix("operator-").and_then(|rest| rest.strip_suffix(".key"));
        name == "operator.key" || number.is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = entries
        .filter(|entry| entry.file_name().to_str().is_some_and(is_operators))
        .map(|entry| entry.path())
        .collect();
    found.sort();
    if found.is_empty() { vec![folder.join("operator.key")] } else { found }
}

/// An operator's keys and fleet bundle.
#[derive(Args, Clone, Debug)]
pub(crate) struct OperatorArgs {
    /// Key files of the operator role [default: fleet/keys/operator.key, operator-2.key and so on]
    #[arg(long, value_name = "FILE")]
    key: Vec<PathBuf>,
    #[command(flatten)]
    signers: SignerArgs,
    #[command(flatten)]
    own: LocalBundleArgs,
}

impl OperatorArgs {
    pub(crate) fn keys(&self) -> Result<Vec<AnySigner>, Problem> {
        self.signers.read(&self.files(), &[])
    }

    /// The keys, and the fleet's documents as far as they can be verified.
    pub(crate) fn with_documents(
        &self,
        daemon: &Daemon,
        fleet: FleetId,
    ) -> Result<(Vec<AnySigner>, FleetBundle), CliError> {
        let keys = self.keys()?;
        let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
        let own = self.local_bundle(&public, fleet)?.map(|own| own.bundle);
        Ok((keys, daemon.request(async |client| fleet_documents(client, own.as_ref()).await)?))
    }

    /// Whether a key or a signing program was named.
    pub(crate) fn is_given(&self) -> bool {
        !self.key.is_empty() || self.signers.has_program()
    }

    /// Takes the default keys, and so the bundle beside them, from another fleet directory.
    pub(crate) fn with_keys_in(&self, directory: &FleetDirectory) -> Self {
        Self {
            key: if self.is_given() { self.key.clone() } else { default_keys(&directory.keys_path()) },
            ..self.clone()
        }
    }

    fn files(&self) -> Vec<PathBuf> {
        match self.key.is_empty() && !self.signers.has_program() {
            true => default_keys(Path::new(DEFAULT_KEYS)),
            false => self.key.clone(),
        }
    }

    /// The bundle to verify the agent's claims against. `None` means that the agent is trusted.
    pub(crate) fn local_bundle(
        &self,
        keys: &[PublicKey],
        agent_fleet: FleetId,
    ) -> Result<Option<LocalBundle>, Problem> {
        self.own.read(&self.key, keys, agent_fleet)
    }

    /// See [`LocalBundleArgs::warn_unverified`].
    pub(crate) fn warn_unverified(&self, has_bundle: bool) {
        self.own.warn_unverified(has_bundle);
    }
}

/// The operator of the console and the web page. Passphrases are collected up front, since neither can ask later.
pub(crate) struct ConsoleOperator {
    args: OperatorArgs,
    passphrases: Rc<Passphrases>,
    /// Set when a command relied on the agent's unverified claims.
    has_trusted: Rc<Cell<bool>>,
}

impl ConsoleOperator {
    /// Prompts for the passphrases of locked keys. Without them the console is read-only.
    pub(crate) fn new(args: &OperatorArgs, has_trusted: &Rc<Cell<bool>>) -> Result<Self, Problem> {
        let mut known = args.signers.passphrases().given()?;
        for path in args.files() {
            // An unreadable key is reported when it is used.
            let Ok(KeyFile::Locked(locked)) = keys::read_file(&path) else { continue };
            while prompt::is_interactive() && !can_unlock(&locked, &known)? {
                let question = format!("Passphrase of {}, for orders [none]: ", path.display());
                match prompt::secret(&question)? {
                    none if none.is_empty() => break,
                    passphrase => known.push(passphrase),
                }
            }
        }
        let passphrases = Rc::new(Passphrases::new(known, None));
        Ok(Self { args: args.clone(), passphrases, has_trusted: Rc::clone(has_trusted) })
    }
}

fn can_unlock(locked: &LockedKey, known: &[String]) -> Result<bool, Problem> {
    for passphrase in known {
        if locked.unlock(passphrase)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

impl Operator for ConsoleOperator {
    fn keys(&self) -> Result<Vec<AnySigner>, Problem> {
        let mut signers = self.args.signers.programs(false)?;
        for path in self.args.files() {
            signers.push(keys::open(&path, &self.passphrases)?);
        }
        Ok(signers)
    }

    fn bundle(&self, keys: &[PublicKey], agent_fleet: FleetId) -> Result<Option<FleetBundle>, Problem> {
        let own = self.args.local_bundle(keys, agent_fleet)?;
        self.has_trusted.set(self.has_trusted.get() || own.is_none());
        Ok(own.map(|own| own.bundle))
    }
}
