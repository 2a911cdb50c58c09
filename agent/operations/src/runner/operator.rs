//! Holds the keys with which the console and the web page sign.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use groundswell_api::command::Operator;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{self, AnySigner, KeyFile, LockedKey, Passphrases};
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;

use super::Commands;
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::operator::at_least_one;

/// Passphrases are collected up front, since neither the console nor the page can ask later.
pub struct ConsoleOperator {
    own: AgentTrust,
    context: Context,
    passphrases: Rc<Passphrases>,
    pub commands: Arc<Commands>,
    /// Set when a command relied on the agent's unverified claims.
    pub has_trusted: Rc<Cell<bool>>,
}

impl ConsoleOperator {
    /// Prompts for the passphrases of locked keys. Without them the console is read-only.
    pub fn new(own: &AgentTrust, context: &Context) -> Result<Self, Problem> {
        let mut known = context.given_passphrases()?;
        let mut seen = BTreeSet::new();
        for (role, purpose) in [(RoleName::Operator, "orders"), (RoleName::Release, "rollbacks")] {
            // A key that is missing or unreadable is reported when it is used.
            for path in context.key_files(role).unwrap_or_default() {
                if seen.insert(path.clone()) {
                    ask_for_passphrase(&path, purpose, &mut known)?;
                }
            }
        }

        let commands = Arc::new(Commands::new(context, own, &known));
        let passphrases = Rc::new(Passphrases::new(known, None));
        Ok(Self {
            own: own.clone(),
            context: context.clone(),
            passphrases,
            commands,
            has_trusted: Rc::default(),
        })
    }
}

/// Asks until a `known` passphrase unlocks the key at `path`, or the answer is empty.
fn ask_for_passphrase(path: &Path, purpose: &str, known: &mut Vec<String>) -> Result<(), Problem> {
    let Ok(KeyFile::Locked(locked)) = keys::read_file(path) else { return Ok(()) };
    while prompt::is_interactive() && !can_unlock(&locked, known)? {
        let question = format!("Passphrase of {}, for {purpose} [none]: ", path.display());
        let passphrase = prompt::secret(&question)?;
        if passphrase.is_empty() {
            break;
        }
        known.push(passphrase);
    }
    Ok(())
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
        let mut signers = self.context.signing_programs(false)?;
        for path in self.context.key_files(RoleName::Operator)? {
            signers.push(keys::open(&path, &self.passphrases)?);
        }
        at_least_one(signers, &self.context)
    }

    fn bundle(&self, keys: &[PublicKey], agent_fleet: FleetId) -> Result<Option<FleetBundle>, Problem> {
        let own = self.own.read(keys, agent_fleet, &self.context)?;
        if own.is_none() {
            self.has_trusted.set(true);
        }
        Ok(own.map(|own| own.bundle))
    }
}
