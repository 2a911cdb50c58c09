//! Finds the copies of state that members keep, and unlocks them with the recovery key.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::{seal, unseal};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_state::copies::member::Line;
use groundswell_state::copies::{CopyError, Head, StateCopy};
use groundswell_state::restore_points::gather;
pub use groundswell_state::restore_points::{FoundCopy, current_copies};

use crate::context::{Context, path_word};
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
pub struct Survey {
    /// The copies, sorted by owner and component, and then the oldest first.
    pub copies: Vec<FoundCopy>,
    /// The members that did not answer.
    pub silent: Vec<NodeId>,
}

impl Survey {
    /// Asks each of `members` for its copies.
    pub fn of(daemon: &Daemon, members: &[NodeId]) -> Self {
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

/// Says why the best that was found of a component's data, which is from `time`, is not to be taken.
pub fn undone(component: &ComponentName, time: &str) -> String {
    format!(
        "the data of {component} was restored or taken over, and nothing that answers has the result; the newest that was \
         found is from {time}, and may have writes that were undone"
    )
}

pub fn owner_of(head: &Head) -> Machine {
    Machine { node: head.owner, name: Some(head.name.clone()) }
}

/// Prefers the owner's name in the fleet, since the one in a copy may be its hostname.
pub fn named_owner(head: &Head, names: &Admitted) -> Machine {
    let member = Machine::of(head.owner, names);
    if member.name.is_some() { member } else { owner_of(head) }
}

#[derive(Args, Debug, Default)]
pub struct RecoveryArgs {
    /// The key that decrypts copies of state [default: keys/recovery.key in the fleet directory]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
}

/// The key that decrypts copies, and the keys beside it, among which are those that it has replaced. Each is
/// unlocked when it is first needed.
pub struct RecoveryKey<'a> {
    path: PathBuf,
    context: &'a Context,
    unlocked: RefCell<BTreeMap<PathBuf, Result<KeyPair, Problem>>>,
}

/// Says which key a copy needs that is not at hand, and what to do about it.
pub struct MissingKey {
    pub what: String,
    pub remedy: String,
}

impl RecoveryArgs {
    pub fn key<'a>(&self, context: &'a Context) -> RecoveryKey<'a> {
        RecoveryKey {
            path: self.recovery_key.clone().unwrap_or_else(|| context.directory.recovery_key_path()),
            context,
            unlocked: RefCell::default(),
        }
    }
}

impl RecoveryKey<'_> {
    /// Returns the key. `what` and `todo` are for the error if its file is missing.
    pub fn unlock(&self, what: &str, todo: &str) -> Result<KeyPair, Problem> {
        self.unlock_file(&self.path, what, todo)
    }

    fn unlock_file(&self, path: &Path, what: &str, todo: &str) -> Result<KeyPair, Problem> {
        if !path.exists() {
            return Err(Problem::not_found(what, format!("there is no {}", path.display()), todo));
        }
        let read = || -> Result<KeyPair, Problem> { keys::unlock(path, &*self.context.passphrases()?) };
        let mut unlocked = self.unlocked.borrow_mut();
        unlocked.entry(path.to_owned()).or_insert_with(read).clone()
    }

    fn folder(&self) -> &Path {
        self.path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
    }

    /// Returns the file of the key for which a copy is encrypted. This needs no passphrase.
    fn file_for(&self, head: &Head) -> Option<PathBuf> {
        let mut files = vec![self.path.clone()];
        files.extend(keys::files_in(self.folder()).unwrap_or_default());
        files.into_iter().find(|file| keys::public_of_copy(file) == Some(head.recovery_key))
    }

    /// Checks that a key is at hand for a current copy of the machine `owner`.
    pub fn missing_for(&self, head: &Head, owner: &str) -> Option<MissingKey> {
        // A teammate or a scheduled job has no recovery key, and is not meant to.
        if !self.path.exists() || self.file_for(head).is_some() {
            return None;
        }
        let component = &head.component;
        let key = head.recovery_key.short();
        let folder = path_word(self.folder());
        let what = format!("the key {key}, for which the state of {component} on {owner} is encrypted");
        let remedy = format!(
            "put it into {folder} as a .key file, and back that up; if it is lost, set `recovery_key` \
             on {owner} to what `swell fleet key {}` prints, restart its agent, and run \
             `swell snapshot create {component}` there",
            path_word(&self.path)
        );
        Some(MissingKey { what, remedy })
    }

    /// Decrypts the secret with which a copy is encrypted.
    pub fn secret(&self, head: &Head) -> Result<[u8; 32], Problem> {
        let what = format!("cannot decrypt the state of {} on {}", head.component, owner_of(head));
        let todo = format!(
            "name the key {} with --recovery-key, or put it into {} as a .key file",
            head.recovery_key.short(),
            path_word(self.folder())
        );
        let path = self.file_for(head).unwrap_or_else(|| self.path.clone());
        let key = self.unlock_file(&path, &what, &todo)?;
        unseal(&head.sealed_secret, &key).ok_or_else(|| {
            Problem::bad_input(what, format!("it is not encrypted for {}", path.display()), todo)
        })
    }

    /// Returns the secret of a copy, so that only `node` can read it.
    pub fn secret_for(&self, head: &Head, node: &NodeId) -> Result<Vec<u8>, Problem> {
        seal(&self.secret(head)?, node).ok_or_else(|| {
            let why = format!("{node} is not a valid key");
            Problem::bad_input("cannot send the state", why, "name another machine")
        })
    }

    /// Returns the order for `node` to fetch a copy.
    pub fn order(&self, found: &FoundCopy, node: &NodeId) -> Result<Order, Problem> {
        Ok(Order::FetchCopy {
            head: found.copy.signed.clone(),
            holders: found.holders.clone(),
            secret: self.secret_for(&found.copy.head, node)?,
        })
    }
}
