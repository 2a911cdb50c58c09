//! Gets this machine the key of a secret or an encrypted release.
//!
//! A member that joined after the sealing asks others of the audience. They seal the key for it if their newest census
//! puts it in that audience, and it keeps their answer in `keys/`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use data_encoding::BASE64;
use futures::future::select_ok;
use groundswell_api::calls::{Caller as _, Transport, request};
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::census::Labels;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::disk::write_atomic;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Binding, Envelope};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use tokio::sync::watch;

const ASKED_AT_ONCE: usize = 12;
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Keyring {
    identity: KeyPair,
    documents: watch::Receiver<Option<Arc<FleetBundle>>>,
    guest: Option<Labels>,
    folder: PathBuf,
    /// Set once the link is up.
    pub transport: OnceLock<Box<dyn Transport>>,
}

impl Keyring {
    pub fn new(
        identity: KeyPair,
        documents: watch::Receiver<Option<Arc<FleetBundle>>>,
        guest: Option<Labels>,
        data: &Path,
    ) -> Self {
        Self { identity, documents, guest, folder: data.join("keys"), transport: OnceLock::new() }
    }

    pub fn node(&self) -> NodeId {
        self.identity.public()
    }

    /// By the newest census.
    pub fn labels(&self) -> Option<Labels> {
        let bundle = self.documents.borrow().clone()?;
        let own = bundle.census().and_then(|census| census.enrolment(census.member(&self.node())?));
        own.map(|own| Labels { zone: own.zone, ring: own.ring, class: own.class })
            .or_else(|| self.guest.clone())
    }

    fn open(&self, binding: &Binding, sealed: Option<&[u8]>) -> Option<DataKey> {
        let kept =
            || binding.open(&std::fs::read(self.folder.join(binding.id().to_string())).ok()?, &self.identity);
        let key = sealed.and_then(|sealed| binding.open(sealed, &self.identity)).or_else(kept)?;
        // No core dump from now on. Programs that the agent starts do not inherit this.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        Some(key)
    }

    /// The error goes on a sentence that begins with what is sealed.
    pub async fn key(&self, envelope: &Envelope<'_>) -> Result<DataKey, String> {
        let binding = &envelope.binding;
        let own = self.node();
        if let Some(key) = self.open(binding, envelope.sealed_for(&own)) {
            return Ok(key);
        }
        let bundle = self.documents.borrow().clone();
        let audience = &binding.header.audience;
        let census = bundle
            .as_ref()
            .and_then(|bundle| bundle.census())
            .filter(|census| audience.includes(census, &own));
        let census = census.ok_or("is only for other members of the census")?;
        let mut others: Vec<NodeId> = audience.members(census).filter(|node| *node != own).collect();
        let first = getrandom::u32().unwrap_or(0) as usize % others.len().max(1);
        others.rotate_left(first);
        // Some that it was sealed for, and some that may have asked for it before.
        let (listed, later): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|node| envelope.sealed_for(node).is_some());
        let asked = listed.into_iter().take(ASKED_AT_ONCE).chain(later.into_iter().take(ASKED_AT_ONCE));
        let asking: Vec<_> = asked.map(|node| Box::pin(self.ask_for(envelope, node))).collect();
        let answered = if asking.is_empty() {
            None
        } else {
            tokio::time::timeout(ASK_TIMEOUT, select_ok(asking)).await.ok()
        };
        let ((key, sealed), _) = answered.and_then(Result::ok).ok_or(
            "was sealed before this machine joined its audience, and no member that can open it answers: release it again",
        )?;
        let path = self.folder.join(binding.id().to_string());
        if std::fs::create_dir_all(&self.folder).is_err() || write_atomic(&path, &sealed, 0o600).is_err() {
            tracing::warn!("A key cannot be kept in {}, and will be asked for again.", self.folder.display());
        }
        Ok(key)
    }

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
        let sealed = sealed.and_then(|text| BASE64.decode(text.as_bytes()).ok());
        Some(BASE64.encode(&binding.seal(&self.open(&binding, sealed.as_deref())?, caller)?))
    }
}
