//! Finds the copies of state that members keep, and unlocks them with the recovery key.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use groundswell_api::calls::request;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::encryption::sealing::{seal, unseal};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_state::copies::member::Line;
use groundswell_state::copies::{CopyError, Head, StateCopy, holders_for};
use groundswell_state::restore_points::gather;
pub use groundswell_state::restore_points::{FoundCopy, current_copies};

use crate::context::{Context, path_word};
use crate::daemon::Daemon;
use crate::members::Machine;

const HOLDERS_ASKED: usize = 16;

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

/// Returns the members that a machine offers its copies to first.
pub(crate) fn likely_holders(owner: NodeId, fleet: &FleetBundle) -> Vec<NodeId> {
    fleet.census().into_iter().flat_map(|census| holders_for(owner, census)).take(HOLDERS_ASKED).collect()
}

/// Asks `holders` for one machine's copies of the component.
pub(crate) fn copies_of(
    component: &ComponentName,
    owner: NodeId,
    holders: &[NodeId],
    daemon: &Daemon,
) -> Vec<FoundCopy> {
    let mut copies = Survey::of(daemon, holders).copies;
    copies.retain(|found| found.copy.head.owner == owner && found.copy.head.component == *component);
    copies
}

/// Says why the best that was found of a component's data, which is from `time`, is not to be taken.
pub(crate) fn undone(component: &ComponentName, time: &str) -> String {
    format!(
        "the data of {component} was restored or taken over, and nothing that answers has the result; the newest that was \
         found is from {time}, and may have writes that were undone"
    )
}

pub(crate) fn owner_of(head: &Head) -> Machine {
    Machine { node: head.owner, name: Some(head.name.clone()) }
}

/// Prefers the owner's name in the fleet, since the one in a copy may be its hostname.
pub fn named_owner(head: &Head, names: &Admitted) -> Machine {
    let member = Machine::of(head.owner, names);
    if member.name.is_some() { member } else { owner_of(head) }
}

/// The key that decrypts copies, and the keys beside it, among which are those that it has replaced. Each is
/// unlocked when it is first needed.
#[derive(Default)]
pub struct RecoveryKey {
    file: Option<PathBuf>,
    unlocked: RefCell<BTreeMap<PathBuf, Result<KeyPair, Problem>>>,
}

/// Says which key a copy needs that is not at hand, and what to do about it.
pub struct MissingKey {
    pub what: String,
    pub remedy: String,
}

impl RecoveryKey {
    /// Without a `file`, the one in the fleet directory is meant.
    pub fn named(file: Option<PathBuf>) -> Self {
        Self { file, ..Self::default() }
    }

    fn path(&self, context: &Context) -> PathBuf {
        self.file.clone().unwrap_or_else(|| context.directory.recovery_key_path())
    }

    /// Returns the key. `what` and `todo` are for the error if its file is missing.
    pub fn unlock(&self, what: &str, todo: &str, context: &Context) -> Result<KeyPair, Problem> {
        self.unlock_file(&self.path(context), what, todo, context)
    }

    fn unlock_file(
        &self,
        path: &Path,
        what: &str,
        todo: &str,
        context: &Context,
    ) -> Result<KeyPair, Problem> {
        if !path.exists() {
            return Err(Problem::not_found(what, format!("there is no {}", path.display()), todo));
        }
        let read = || -> Result<KeyPair, Problem> { keys::unlock(path, &*context.passphrases()?) };
        let mut unlocked = self.unlocked.borrow_mut();
        unlocked.entry(path.to_owned()).or_insert_with(read).clone()
    }

    /// Checks that a key is at hand for a current copy of the machine `owner`.
    pub(crate) fn missing_for(&self, head: &Head, owner: &str, context: &Context) -> Option<MissingKey> {
        let path = self.path(context);
        // A teammate or a scheduled job has no recovery key, and is not meant to.
        if !path.exists() || file_for(head, &path).is_some() {
            return None;
        }
        let component = &head.component;
        let key = head.recovery_key.short();
        let folder = path_word(folder_of(&path));
        let what = format!("the key {key}, for which the state of {component} on {owner} is encrypted");
        let remedy = format!(
            "put it into {folder} as a .key file, and back that up; if it is lost, set `recovery_key` \
             on {owner} to what `swell fleet key {}` prints, restart its agent, and run \
             `swell snapshot create {component}` there",
            path_word(&path)
        );
        Some(MissingKey { what, remedy })
    }

    /// Decrypts the secret with which a copy is encrypted.
    pub fn secret(&self, head: &Head, context: &Context) -> Result<[u8; 32], Problem> {
        let named = self.path(context);
        let what = format!("cannot decrypt the state of {} on {}", head.component, owner_of(head));
        let todo = format!(
            "name the key {} with --recovery-key, or put it into {} as a .key file",
            head.recovery_key.short(),
            path_word(folder_of(&named))
        );
        let path = file_for(head, &named).unwrap_or(named);
        let key = self.unlock_file(&path, &what, &todo, context)?;
        unseal(&head.sealed_secret, &key).ok_or_else(|| {
            Problem::bad_input(what, format!("it is not encrypted for {}", path.display()), todo)
        })
    }

    /// Returns the secret of a copy, so that only `node` can read it.
    pub(crate) fn secret_for(
        &self,
        head: &Head,
        node: &NodeId,
        context: &Context,
    ) -> Result<Vec<u8>, Problem> {
        seal(&self.secret(head, context)?, node).ok_or_else(|| {
            let why = format!("{node} is not a valid key");
            Problem::bad_input("cannot send the state", why, "name another machine")
        })
    }
}

fn folder_of(key: &Path) -> &Path {
    key.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Returns the file of the key for which a copy is encrypted: `key`, or one beside it. This needs no passphrase.
fn file_for(head: &Head, key: &Path) -> Option<PathBuf> {
    let mut files = vec![key.to_owned()];
    files.extend(keys::files_in(folder_of(key)).unwrap_or_default());
    files.into_iter().find(|file| keys::public_of_copy(file) == Some(head.recovery_key))
}
