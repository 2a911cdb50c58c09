//! Finds the copies of state that members keep, and unlocks them with the recovery key.

use std::cell::OnceCell;
use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::encryption::sealing::{seal, unseal};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_state::copies::member::Line;
use groundswell_state::copies::{CopyError, Head, StateCopy};
use groundswell_state::restore_points::gather;
pub(crate) use groundswell_state::restore_points::{FoundCopy, newest};

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Machine;

impl Line for Daemon {
    fn copies(&self, node: NodeId) -> Result<Vec<Signed>, CopyError> {
        Ok(self.ask(node, &request::Copies)?)
    }

    fn step(&self, node: NodeId, request: request::MoveCopy) -> Result<Vec<u8>, CopyError> {
        Ok(self.ask_for_bytes(node, &request)?)
    }
}

/// The result of asking some members which copies they keep.
#[derive(Default)]
pub(crate) struct Survey {
    /// The copies, sorted by owner and component, and then the oldest first.
    pub(crate) copies: Vec<FoundCopy>,
    /// The members that did not answer.
    pub(crate) silent: Vec<NodeId>,
}

impl Survey {
    /// Asks each of `members` for its copies.
    pub(crate) fn of(daemon: &Daemon, members: &[NodeId]) -> Self {
        let mut found = Vec::new();
        let mut silent = Vec::new();
        for (member, answer) in daemon.ask_each(members, &request::Copies) {
            let Ok(heads) = answer else {
                silent.push(member);
                continue;
            };
            let copies = heads.into_iter().filter_map(StateCopy::open);
            found.extend(copies.map(|copy| FoundCopy { copy, holders: vec![member] }));
        }
        Self { copies: gather(found), silent }
    }
}

pub(crate) fn owner_of(head: &Head) -> Machine {
    Machine { node: head.owner, name: Some(head.name.clone()) }
}

/// Prefers the owner's name in the fleet, since the one in a copy may be its hostname.
pub(crate) fn named_owner(head: &Head, names: &Admitted) -> Machine {
    let member = Machine::of(head.owner, names);
    if member.name.is_some() { member } else { owner_of(head) }
}

#[derive(Args, Debug)]
pub(crate) struct RecoveryArgs {
    /// The key that decrypts copies of state [default: keys/recovery.key in the fleet directory]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
}

/// The key that decrypts copies. Its file is read when it is first needed.
pub(crate) struct RecoveryKey<'a> {
    path: PathBuf,
    context: &'a Context,
    key: OnceCell<Result<KeyPair, Problem>>,
}

impl RecoveryArgs {
    pub(crate) fn key<'a>(&self, context: &'a Context) -> RecoveryKey<'a> {
        RecoveryKey {
            path: self.recovery_key.clone().unwrap_or_else(|| context.directory.recovery_key_path()),
            context,
            key: OnceCell::new(),
        }
    }
}

impl RecoveryKey<'_> {
    /// Returns the key. `what` and `todo` are for the error if its file is missing.
    pub(crate) fn unlock(&self, what: &str, todo: &str) -> Result<KeyPair, Problem> {
        if !self.path.exists() {
            return Err(Problem::not_found(what, format!("there is no {}", self.path.display()), todo));
        }
        self.key.get_or_init(|| keys::unlock(&self.path, &*self.context.passphrases()?)).clone()
    }

    /// Decrypts the secret with which a copy is encrypted.
    pub(crate) fn secret(&self, head: &Head) -> Result<[u8; 32], Problem> {
        let what = format!("cannot decrypt the state of {} on {}", head.component, owner_of(head));
        let todo = format!("name the key {} with --recovery-key", head.recovery_key.short());
        let key = self.unlock(&what, &todo)?;
        unseal(&head.sealed_secret, &key).ok_or_else(|| {
            Problem::bad_input(what, format!("it is not encrypted for {}", self.path.display()), todo)
        })
    }

    /// Returns the secret of a copy, so that only `node` can read it.
    pub(crate) fn secret_for(&self, head: &Head, node: &NodeId) -> Result<Vec<u8>, Problem> {
        seal(&self.secret(head)?, node).ok_or_else(|| {
            let why = format!("{node} is not a valid key");
            Problem::bad_input("cannot send the state", why, "name another machine")
        })
    }

    /// Returns the order for `node` to fetch a copy.
    pub(crate) fn order(&self, found: &FoundCopy, node: &NodeId) -> Result<Order, Problem> {
        Ok(Order::FetchCopy {
            head: found.copy.signed.clone(),
            holders: found.holders.clone(),
            secret: self.secret_for(&found.copy.head, node)?,
        })
    }
}
