//! Gets this machine the key of a secret or an encrypted release.
//!
//! An envelope holds that key once for each member of its audience, sealed (encrypted) for that member alone.
//! A member that joined after the sealing asks others of the audience. They seal the key for it if their newest census
//! puts it in that audience, and it keeps their answer in `keys/`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use data_encoding::BASE64;
use futures::future::select_ok;
use groundswell_api::calls::{Caller as _, Transport, request};
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::trust::census::{Enrolment, Labels};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::write_atomic;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Binding, Envelope};
use groundswell_storage::access::create_private;
use groundswell_storage::failures::optional;
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use tokio::sync::watch;

const ASKED_AT_ONCE: usize = 12;
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Why this machine has no key. The text goes on a sentence that begins with what is sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("is only for other members")]
    ForOthers,
    #[error(
        "was sealed before this machine became a target, and no member that can open it answers: release it again \
         to this machine's environment"
    )]
    NoAnswer,
}

/// Opens envelopes with this machine's identity, and passes their keys on to members that may have them.
pub struct Keyring {
    identity: KeyPair,
    documents: watch::Receiver<Option<Arc<FleetBundle>>>,
    /// The labels of this machine if no census names it.
    guest: Option<Labels>,
    folder: PathBuf,
    fronted: watch::Sender<Option<BTreeSet<ComponentName>>>,
    /// The way to other members. It is set once the link is up.
    pub transport: OnceLock<Box<dyn Transport>>,
}

impl Keyring {
    pub fn new(
        identity: KeyPair,
        documents: watch::Receiver<Option<Arc<FleetBundle>>>,
        guest: Option<Labels>,
        data: &Path,
    ) -> Self {
        Self {
            identity,
            documents,
            guest,
            folder: data.join("keys"),
            fronted: watch::Sender::default(),
            transport: OnceLock::new(),
        }
    }

    pub fn node(&self) -> NodeId {
        self.identity.public()
    }

    /// Returns what the newest census says of this machine.
    pub fn enrolment(&self) -> Option<Enrolment> {
        let bundle = self.documents.borrow().clone()?;
        let census = bundle.census()?;
        census.enrolment(census.member(&self.node())?)
    }

    /// Returns this machine's labels by the newest census, or else those that it has as a guest.
    pub fn labels(&self) -> Option<Labels> {
        let bundle = self.documents.borrow().clone()?;
        let own = bundle.census().and_then(|census| census.enrolment(census.member(&self.node())?));
        own.map(|own| Labels { zone: own.zone, ring: own.ring, class: own.class })
            .or_else(|| self.guest.clone())
    }

    /// Names the certificates of the hosts that this machine has agreed to front. It leaves all others encrypted.
    pub fn set_fronted(&self, certificates: BTreeSet<ComponentName>) {
        self.fronted.send_replace(Some(certificates));
    }

    /// Waits until that is known, so that a restart takes no certificate from the front.
    pub async fn is_fronted(&self, certificate: &ComponentName) -> bool {
        let mut fronted = self.fronted.subscribe();
        let known = fronted.wait_for(Option::is_some).await;
        known.is_ok_and(|all| all.as_ref().is_some_and(|all| all.contains(certificate)))
    }

    /// Deletes the key that another member or an operator has given this machine.
    pub fn forget(&self, binding: &Binding) -> std::io::Result<()> {
        optional(fs::remove_file(self.path_of(binding)))?;
        optional(fs::remove_file(self.unused_mark_of(binding)))?;
        Ok(())
    }

    /// Whether an operator has given this machine the key, and it has not used that yet. Nobody else may have it.
    pub fn has_unused(&self, binding: &Binding) -> bool {
        self.unused_mark_of(binding).exists()
    }

    fn unused_mark_of(&self, binding: &Binding) -> PathBuf {
        self.path_of(binding).with_extension("unused")
    }

    fn path_of(&self, binding: &Binding) -> PathBuf {
        self.folder.join(binding.id().to_string())
    }

    /// Opens `sealed`, or else the answer that was kept from an earlier request.
    fn open(&self, binding: &Binding, sealed: Option<&[u8]>) -> Option<DataKey> {
        let kept = || binding.open(&fs::read(self.path_of(binding)).ok()?, &self.identity);
        let key = sealed.and_then(|sealed| binding.open(sealed, &self.identity)).or_else(kept)?;
        // No core dump from now on. Programs that the agent starts do not inherit this.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        Some(key)
    }

    /// Returns an envelope's key, and asks other members for it if need be.
    pub async fn key(&self, envelope: &Envelope<'_>) -> Result<DataKey, KeyError> {
        let binding = &envelope.binding;
        if let Some(key) = self.open(binding, envelope.sealed_for(&self.node())) {
            // If the mark stays, the next use removes it.
            let _ = fs::remove_file(self.unused_mark_of(binding));
            return Ok(key);
        }

        let members = self.members_to_ask(envelope).ok_or(KeyError::ForOthers)?;
        let (key, sealed) = self.first_answer(envelope, members).await.ok_or(KeyError::NoAnswer)?;

        let path = self.path_of(binding);
        if create_private(&self.folder).is_err() || write_atomic(&path, &sealed, 0o600).is_err() {
            tracing::warn!("A key cannot be kept in {}, and will be asked for again.", self.folder.display());
        }
        Ok(key)
    }

    /// Keeps keys that an operator has sealed for this machine, each with the header of its envelope.
    pub fn keep(&self, keys: &[(String, Vec<u8>)]) -> std::io::Result<()> {
        create_private(&self.folder)?;
        for (header, sealed) in keys {
            let binding =
                Binding::parse(header).filter(|binding| binding.open(sealed, &self.identity).is_some());
            let binding = binding.ok_or_else(|| std::io::Error::other("a key does not fit its secret"))?;
            let path = self.path_of(&binding);
            if !path.exists() {
                write_atomic(&self.unused_mark_of(&binding), &[], 0o600).map_err(std::io::Error::other)?;
            }
            write_atomic(&path, sealed, 0o600).map_err(std::io::Error::other)?;
        }
        Ok(())
    }

    /// Picks other members of the audience, from a random start. Returns `None` if this machine is not in it.
    fn members_to_ask(&self, envelope: &Envelope<'_>) -> Option<Vec<NodeId>> {
        let own = self.node();
        let bundle = self.documents.borrow().clone()?;
        let census = bundle.census()?;
        let audience = &envelope.binding.header.audience;
        if !audience.includes(census, &own) {
            return None;
        }

        let mut others: Vec<NodeId> = audience.members(census).filter(|node| *node != own).collect();
        let first = getrandom::u32().unwrap_or(0) as usize % others.len().max(1);
        others.rotate_left(first);
        // Those of other environments may refuse a key that those of its own would give.
        let ring_of = |node: &NodeId| census.member(node).map(|member| member.ring);
        others.sort_by_cached_key(|node| ring_of(node) != ring_of(&own));
        // Some that it was sealed for, and some that may have asked for it before.
        let (listed, later): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|node| envelope.sealed_for(node).is_some());
        Some(listed.into_iter().take(ASKED_AT_ONCE).chain(later.into_iter().take(ASKED_AT_ONCE)).collect())
    }

    /// Asks all `members` at once, and returns the first good answer.
    async fn first_answer(
        &self,
        envelope: &Envelope<'_>,
        members: Vec<NodeId>,
    ) -> Option<(DataKey, Vec<u8>)> {
        if members.is_empty() {
            return None;
        }
        let requests: Vec<_> =
            members.into_iter().map(|node| Box::pin(self.ask_for(envelope, node))).collect();
        let outcome = tokio::time::timeout(ASK_TIMEOUT, select_ok(requests)).await.ok()?;
        let (answer, _pending) = outcome.ok()?;
        Some(answer)
    }

    /// Asks one member. Returns the key, both open and as it was sealed for this machine.
    async fn ask_for(&self, envelope: &Envelope<'_>, node: NodeId) -> Result<(DataKey, Vec<u8>), ()> {
        let header = envelope.binding.text.clone();
        let sealed = envelope.sealed_for(&node).map(|key| BASE64.encode(key));
        let transport = self.transport.get().ok_or(())?;
        let answer = transport.ask(node, &request::Key { header, sealed }).await.map_err(drop)?;
        let sealed = BASE64.decode(answer.as_bytes()).map_err(drop)?;
        Ok((self.open(&envelope.binding, Some(&sealed)).ok_or(())?, sealed))
    }

    /// Answers [`request::Key`]. `None` if this machine cannot open it, or the caller may not.
    pub fn grant(&self, caller: &NodeId, header: &str, sealed: Option<&str>) -> Option<String> {
        let binding = Binding::parse(header)?;
        let bundle = self.documents.borrow().clone()?;
        let header = &binding.header;
        let census = bundle.census()?;
        if header.fleet != bundle.fleet()
            || census.version < header.census
            || !header.audience.includes(census, caller)
        {
            return None;
        }
        self.pass_on(&binding, sealed, caller)
    }

    /// Seals an envelope's key for `to`, whose right to it the caller has checked. Both keys are in base64.
    pub fn pass_on(&self, binding: &Binding, sealed: Option<&str>, to: &PublicKey) -> Option<String> {
        let sealed = sealed.and_then(|text| BASE64.decode(text.as_bytes()).ok());
        let key = self.open(binding, sealed.as_deref())?;
        Some(BASE64.encode(&binding.seal(&key, to)?))
    }
}
