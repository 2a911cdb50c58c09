//! Finds the copies of state that members keep, and unlocks them with the recovery key.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::Call;
use groundswell_api::calls::permit::Order;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_release::encryption::sealing::{seal, unseal};
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_storage::copies::{Head, StateCopy};

use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Named;

#[derive(Clone)]
pub(crate) struct FoundCopy {
    pub(crate) copy: StateCopy,
    /// None if it is in a backup.
    pub(crate) holders: Vec<NodeId>,
}

/// What some members keep.
#[derive(Default)]
pub(crate) struct Survey {
    /// By owner, component and time.
    pub(crate) copies: Vec<FoundCopy>,
    pub(crate) silent: Vec<NodeId>,
}

impl Survey {
    pub(crate) fn of(daemon: &Daemon, members: &[NodeId]) -> Self {
        let mut found = BTreeMap::new();
        let mut silent = Vec::new();
        for (member, answer) in daemon.call_each::<Vec<Signed>>(members, &Call::Copies) {
            // An agent that is too old keeps none, but is there.
            silent.extend(
                answer
                    .as_ref()
                    .is_err_and(|error| error.kind() != io::ErrorKind::Unsupported)
                    .then_some(member),
            );
            for copy in answer.into_iter().flatten().filter_map(StateCopy::open) {
                let key = (copy.head.owner, copy.head.component.clone(), copy.head.unix_ms);
                found.entry(key).or_insert(FoundCopy { copy, holders: Vec::new() }).holders.push(member);
            }
        }
        Self { copies: found.into_values().collect(), silent }
    }
}

/// The newest of each owner's component. Of equals, the last.
pub(crate) fn newest(mut all: Vec<FoundCopy>) -> Vec<FoundCopy> {
    all.sort_by_key(|found| found.copy.head.unix_ms);
    let mut newest = BTreeMap::new();
    for found in all {
        newest.insert((found.copy.head.owner, found.copy.head.component.clone()), found);
    }
    newest.into_values().collect()
}

pub(crate) fn owner_of(head: &Head) -> Named {
    Named { node: head.owner, name: Some(head.name.clone()) }
}

#[derive(Args, Debug)]
pub(crate) struct RecoveryArgs {
    /// The key that decrypts copies of state [default: keys/recovery.key in the fleet directory]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
}

/// Read when it is first needed.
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
    pub(crate) fn secret(&self, head: &Head) -> Result<[u8; 32], Problem> {
        let what = format!("cannot decrypt the state of {} on {}", head.component, owner_of(head));
        let todo = format!("name the key {} with --recovery-key", head.recovery_key.short());
        if !self.path.exists() {
            return Err(Problem::not_found(what, format!("there is no {}", self.path.display()), todo));
        }
        let key = self.key.get_or_init(|| keys::unlock(&self.path, &*self.context.passphrases()?)).clone()?;
        unseal(&head.sealed_secret, &key).ok_or_else(|| {
            Problem::bad_input(what, format!("it is not encrypted for {}", self.path.display()), todo)
        })
    }

    /// Only `node` can read the secret in it.
    pub(crate) fn order(&self, found: &FoundCopy, node: &NodeId) -> Result<Order, Problem> {
        let secret = seal(&self.secret(&found.copy.head)?, node);
        let secret = secret.ok_or_else(|| {
            Problem::bad_input(
                "cannot send the state",
                format!("{node} is not a valid key"),
                "name another machine",
            )
        })?;
        Ok(Order::FetchCopy { head: found.copy.signed.clone(), holders: found.holders.clone(), secret })
    }
}
