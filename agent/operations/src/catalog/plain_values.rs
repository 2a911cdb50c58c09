//! Opens the plain values of an application or a Compose service, with whichever key of the operator may read them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use data_encoding::BASE64;
use groundswell_api::calls::plain_values::{PlainKey, ReplyKey};
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Envelope, Header};
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::signed::Signed;
use groundswell_settings::folder::Folder;
use groundswell_settings::secrets;
use groundswell_settings::variables::{Readers, Value, Variables, plain};

use super::Agent;
use crate::context::Context;
use crate::members::may_answer;
use crate::secrets_key::SecretsKey;

const MEMBERS_ASKED_MAX: usize = 6;

/// The key files at hand that a plain value may be sealed for.
pub(crate) struct OwnKeys {
    sources: RefCell<Vec<Box<dyn KeySource>>>,
    /// Why a key could not be used.
    trouble: RefCell<Option<Problem>>,
}

impl OwnKeys {
    /// Takes the key for secrets, and the release keys. Any one is enough, so an unusable file is no error yet.
    pub(crate) fn find(secrets_key: &SecretsKey, context: &Context) -> Result<Self, Problem> {
        let mut sources = Vec::new();
        let mut trouble = None;
        match secrets_key.existing(context) {
            Ok(source) => sources.extend(source.filter(|source| source.can_unwrap())),
            Err(problem) => trouble = Some(problem),
        }
        let passphrases = context.passphrases()?;
        for path in context.key_files(RoleName::Release).unwrap_or_default() {
            match FileSource::open(&path, &passphrases) {
                Ok(source) => sources.push(Box::new(source)),
                Err(problem) => trouble = Some(problem),
            }
        }
        Ok(Self { sources: RefCell::new(sources), trouble: RefCell::new(trouble) })
    }

    /// Returns the key of a plain value's envelope.
    pub(crate) fn unwrap(&self, header: &Header) -> Option<DataKey> {
        let mut sources = self.sources.borrow_mut();
        for wrapped in plain::wrapped_keys(header) {
            let Some(index) = sources.iter().position(|source| source.id() == wrapped.by) else { continue };
            match sources[index].unwrap(&wrapped) {
                Ok(key) => return Some(key),
                Err(problem) => {
                    // Its passphrase would be asked for again with each value.
                    sources.remove(index);
                    self.trouble.replace(Some(problem));
                }
            }
        }
        None
    }
}

pub struct Opener<'a> {
    agent: Agent<'a>,
    fleet: &'a FleetBundle,
    context: &'a Context,
    own_keys: OwnKeys,
    /// Machines seal their answers for this key.
    temporary: KeyPair,
    /// Each signer is asked once, since a hardware token may need a touch.
    requests: RefCell<BTreeMap<PublicKey, Option<Signed>>>,
}

impl<'a> Opener<'a> {
    pub fn new(
        agent: Agent<'a>,
        fleet: &'a FleetBundle,
        secrets_key: &SecretsKey,
        context: &'a Context,
    ) -> Result<Self, Problem> {
        let own_keys = OwnKeys::find(secrets_key, context)?;
        Ok(Self {
            agent,
            fleet,
            context,
            own_keys,
            temporary: keys::generate()?,
            requests: RefCell::default(),
        })
    }

    /// Replaces each [`Value::SealedPlain`] that can be opened by its text. `folder` has the files of `release`.
    pub fn open(&self, variables: &mut Variables, folder: &Folder, release: &PastRelease) {
        let keys = self.keys(folder, release);
        for (name, envelope) in plain::envelopes(folder) {
            if let Some(key) = keys.get(&name)
                && let Some(bytes) = secrets::open(&envelope, key)
                && let Ok(text) = String::from_utf8(bytes)
            {
                variables.insert(name, Value::Plain(text));
            }
        }
    }

    /// Returns the keys that can be found for the plain values among the files of `release`, by name.
    pub fn keys(&self, folder: &Folder, release: &PastRelease) -> BTreeMap<String, DataKey> {
        // If its environment was renamed since, its envelopes have the name that it was signed for.
        let as_signed = PastRelease::of(release.signed.clone(), self.fleet);
        let signed = &as_signed.as_ref().unwrap_or(release).manifest;

        let mut members = self.members_to_ask(folder, &release.manifest);
        let mut keys = BTreeMap::new();
        for (name, envelope) in plain::envelopes(folder) {
            if let Some(key) = self.find_key(&envelope, &mut members)
                && plain::is_own(&envelope.binding.header, &key, signed)
            {
                keys.insert(name, key);
            }
        }
        keys
    }

    /// Explains that `value` has stayed closed. `what` says what was not done.
    pub fn refusal(&self, what: &str, value: &str) -> Problem {
        if let Some(Problem { why, todo, .. }) = &*self.own_keys.trouble.borrow() {
            return Problem::not_found(
                what,
                format!("{value} is sealed, and a key cannot be used: {why}"),
                todo,
            );
        }
        let why =
            format!("{value} is sealed for other keys, and no machine that has it opens it for one here");
        let todo = "use a key that may deploy there while one of its machines is up, or name secrets.key with \
            --secrets-key; or set the variable again";
        Problem::not_found(what, why, todo)
    }

    /// Members that do not give the key are taken off the list, so that nobody waits for them with each value.
    fn find_key(&self, envelope: &Envelope<'_>, members: &mut Vec<NodeId>) -> Option<DataKey> {
        if let Some(key) = self.own_keys.unwrap(&envelope.binding.header) {
            return Some(key);
        }
        while let Some(&member) = members.first() {
            let reply_to = self.signed_request(&envelope.binding.header)?;
            if let Some(key) = self.ask(member, envelope, reply_to) {
                return Some(key);
            }
            members.remove(0);
        }
        None
    }

    fn ask(&self, member: NodeId, envelope: &Envelope<'_>, reply_to: Signed) -> Option<DataKey> {
        let sealed = envelope.sealed_for(&member).map(|key| BASE64.encode(key));
        let request = PlainKey { reply_to, header: envelope.binding.text.clone(), sealed };
        let answer = self.agent.daemon.ask(member, &request).ok()?;
        envelope.binding.open(&BASE64.decode(answer.as_bytes()).ok()?, &self.temporary)
    }

    /// Signs with a key that may read the value, if one is here.
    fn signed_request(&self, header: &Header) -> Option<Signed> {
        let deployers = plain::deployers(header, self.fleet.newest_policy());
        let mut requests = self.requests.borrow_mut();
        if let Some(known) = deployers.iter().find_map(|key| requests.get(key)) {
            return known.clone();
        }

        let signers = self.context.keys(RoleName::Release).ok()?;
        let signer = signers.iter().find(|signer| deployers.contains(&signer.public()))?;
        let request = match Signed::new(&ReplyKey { public: self.temporary.public() }, &[signer]) {
            Ok(signed) => Some(signed),
            Err(problem) => {
                self.own_keys.trouble.replace(Some(problem));
                None
            }
        };
        requests.insert(signer.public(), request.clone());
        request
    }

    /// Returns machines that may have the values: first those that they were sealed for, then later readers.
    fn members_to_ask(&self, folder: &Folder, release: &Manifest) -> Vec<NodeId> {
        let envelopes = plain::envelopes(folder);
        let is_recipient = |node: &NodeId| envelopes.values().any(|one| one.sealed_for(node).is_some());
        let readers = Readers::of_release(release);
        let status = self.agent.node;

        let mut members = Vec::new();
        for member in status.members.iter().filter(|member| may_answer(member, status)) {
            let machine = &member.enrolment;
            if release.select.selects(machine) && readers.include(machine) {
                members.push(machine.node);
            }
        }
        members.sort_by_cached_key(|node| (!is_recipient(node), *node != status.node));
        members.truncate(MEMBERS_ASKED_MAX);
        members
    }
}

/// Returns the name of a plain value that has stayed closed.
pub(crate) fn first_closed(variables: &Variables) -> Option<&str> {
    let closed = variables.iter().find(|(_, value)| matches!(value, Value::SealedPlain(_)));
    closed.map(|(name, _)| name.as_str())
}

/// Returns the members that values are sealed for. `what` says what is not done without any.
pub(crate) fn census_of<'a>(fleet: &'a FleetBundle, what: &str) -> Result<&'a Census, Problem> {
    let Some(census) = fleet.census() else {
        return Err(Problem::not_found(what, "no machine is known", "run `swell fleet sync`"));
    };
    Ok(census)
}

/// Returns the keys that may release `component` in the environments of `audience`, and so may read its plain values.
pub(crate) fn deployers(fleet: &FleetBundle, audience: &Select, component: &ComponentName) -> Vec<PublicKey> {
    let subject = Subject::new(&audience.rings, Some(component));
    fleet.newest_policy().role_for(RoleName::Release, subject).into_owned().keys
}

/// Returns the operators' key that plain values are sealed for too, if one is known. `folder` has the new release's
/// secrets, and `before` the files of the release before it.
///
/// No key is made for them, since the release keys open them as well.
pub(crate) fn keeper(
    folder: &Folder,
    before: &Folder,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Result<Option<Box<dyn KeySource>>, Problem> {
    // One key must open all of an application's values in a restore.
    if let Some(keeper) = keeper_in(folder) {
        return Ok(Some(keeper));
    }
    Ok(secrets_key.existing(context)?.or_else(|| keeper_in(before)))
}

fn keeper_in(folder: &Folder) -> Option<Box<dyn KeySource>> {
    let public = secrets::bindings(folder).find_map(|(_, binding)| binding.header.kept?.by.parse().ok())?;
    Some(Box::new(FileSource::of_public(public)))
}
