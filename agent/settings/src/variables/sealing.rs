//! Seals an application's variables so that later releases can carry them on without opening them.
//!
//! An envelope's header is bound to its keys, but its list of recipients is not. So the header names only the component
//! and its environment, and anybody can strike recipients. A machine that becomes a reader asks one that is, which goes by
//! the signed [`Readers`].
//!
//! Before the first deployment the readers are not known. A secret's envelope for the whole environment is then *held*: encrypted
//! once more, for the release keys. Neither such a key nor a machine can read the value, but the key can hand it to machines.

use data_encoding::BASE64;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Audience, Envelope, Header};
use groundswell_release::encryption::source::{FileSource, KeySource, WrappedKey};
use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};

use super::{Readers, base_file, plain, put_file};
use crate::database_url::DatabaseUrl;
use crate::folder::Folder;
use crate::secrets::{self, About, PIECE};

const HELD_PIECE: &[u8] = b"held envelope";

/// Whether all its secrets are in a release's form already.
pub fn is_sealed(folder: &Folder) -> bool {
    let mut files = folder.files().filter(|(_, path, _)| secrets::name_of(path).is_some());
    files.all(|(.., file)| Envelope::parse(&file.bytes).is_some())
}

#[derive(Serialize, Deserialize)]
struct Held {
    keys: Vec<WrappedKey>,
    /// In base64.
    encrypted: String,
}

impl Held {
    fn path(name: &str) -> String {
        format!("held/{name}")
    }

    fn lock(envelope: Vec<u8>, holders: &[PublicKey]) -> Result<Vec<u8>, Problem> {
        let key = DataKey::generate()?;
        let keys = wrap_for(holders, &key)?;
        let held = Self { keys, encrypted: BASE64.encode(&key.encrypt(HELD_PIECE, envelope)) };
        Ok(serde_json::to_vec(&held).expect("BUG: plain data"))
    }

    fn unlock(file: &[u8], sources: &[FileSource]) -> Option<Vec<u8>> {
        let held: Self = serde_json::from_slice(file).ok()?;
        let open = |source: &FileSource| held.keys.iter().find_map(|key| source.unwrap(key).ok());
        let key = sources.iter().find_map(open)?;
        key.decrypt(HELD_PIECE, BASE64.decode(held.encrypted.as_bytes()).ok()?)
    }
}

fn wrap_for(holders: &[PublicKey], key: &DataKey) -> Result<Vec<WrappedKey>, Problem> {
    holders.iter().map(|holder| FileSource::of_public(*holder).wrap(key)).collect()
}

/// The release that values are sealed for.
pub struct Sealer<'a> {
    pub fleet: FleetId,
    pub census: &'a Census,
    pub component: &'a ComponentName,
    /// No machine outside it can ever be given the key.
    pub boundary: &'a Select,
    pub readers: &'a Readers,
    /// These keys may release the component there.
    pub deployers: &'a [PublicKey],
    /// It is not known yet where the application will run.
    pub awaits_deployment: bool,
}

/// A secret cannot reach all its readers unless it is opened and sealed anew.
#[derive(Debug, PartialEq, Eq)]
pub struct OutOfReach;

impl Sealer<'_> {
    /// Adds a secret to `folder`. Only the public half of `keeper`, the operators' key, is needed.
    pub fn seal(
        &self,
        folder: &mut Folder,
        name: &str,
        value: Vec<u8>,
        about: &About,
        keeper: &dyn KeySource,
    ) -> Result<(), Problem> {
        let key = DataKey::generate()?;
        let about = serde_json::to_value(about).expect("BUG: plain data");
        let whole = self.envelope(value, &key, about, Some(keeper.wrap(&key)?));
        self.put_for_readers(folder, name, &whole);
        if self.awaits_deployment {
            put_file(folder, Held::path(name), Held::lock(whole, self.deployers)?);
        }
        Ok(())
    }

    /// Adds a plain value to `folder`. `earlier` is an envelope that holds the same value, whose id it keeps.
    pub fn seal_plain(
        &self,
        folder: &mut Folder,
        name: &str,
        text: &str,
        earlier: Option<&Envelope<'_>>,
        keeper: Option<&dyn KeySource>,
    ) -> Result<(), Problem> {
        let about = match earlier.and_then(|envelope| plain::about(&envelope.binding.header)) {
            Some(about) => about,
            None => {
                let database_url = DatabaseUrl::parse(text).as_ref().map(DatabaseUrl::summary);
                About { is_plain: true, is_unmasked: true, database_url, ..About::now()? }
            }
        };
        let key = DataKey::generate()?;
        let mut about = serde_json::to_value(about).expect("BUG: plain data");
        about[plain::DEPLOYERS] =
            serde_json::to_value(wrap_for(self.deployers, &key)?).expect("BUG: plain data");
        let kept = keeper.map(|keeper| keeper.wrap(&key)).transpose()?;
        self.put_for_readers(folder, name, &self.envelope(text.as_bytes().to_vec(), &key, about, kept));
        Ok(())
    }

    /// Seals a value for all machines within the boundary.
    fn envelope(
        &self,
        value: Vec<u8>,
        key: &DataKey,
        about: serde_json::Value,
        kept: Option<WrappedKey>,
    ) -> Vec<u8> {
        let header = Header {
            fleet: self.fleet,
            census: self.census.version,
            audience: Audience { selects: vec![self.boundary.clone()], only: None },
            key_id: key.id(),
            kept,
            about,
        };
        let header = header.bound_to(self.component, key);
        Envelope::make(header, key, self.census, &key.encrypt(PIECE, value), &|| {})
    }

    fn put_for_readers(&self, folder: &mut Folder, name: &str, whole: &[u8]) {
        let envelope = Envelope::parse(whole).expect("BUG: it was just made");
        put_file(folder, secrets::path_of(name), envelope.only_for(&self.members_among(self.readers)));
    }

    /// Whether a secret of the release `before` is a copy of another application's or environment's.
    pub fn is_foreign(&self, name: &str, before: &Folder, keeper: &dyn KeySource) -> Result<bool, Problem> {
        for (_, binding) in secrets::bindings(before).filter(|(found, _)| *found == name) {
            if let Some(kept) = &binding.header.kept
                && binding.header.is_taken_from_elsewhere(self.component, &keeper.unwrap(kept)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a value of the release `before` to `folder`, unopened.
    pub fn carry(
        &self,
        folder: &mut Folder,
        name: &str,
        before: &Folder,
        release_keys: &[FileSource],
    ) -> Result<(), OutOfReach> {
        let path = secrets::path_of(name);
        let file = base_file(before, &path).ok_or(OutOfReach)?;
        let mut envelope = Envelope::parse(&file.bytes).ok_or(OutOfReach)?;

        let mut unlocked = None;
        if let Some(held) = base_file(before, &Held::path(name)) {
            if self.awaits_deployment {
                put_file(folder, Held::path(name), held.bytes.clone());
            } else {
                unlocked = Held::unlock(&held.bytes, release_keys);
            }
        }
        if let Some(whole) = unlocked.as_deref().and_then(Envelope::parse)
            && whole.binding.text == envelope.binding.text
        {
            envelope = whole;
        }

        put_file(folder, path, envelope.only_for(&self.recipients(&envelope, before)?));
        Ok(())
    }

    /// Returns the machines that keep their place in a carried envelope.
    fn recipients(&self, envelope: &Envelope<'_>, before: &Folder) -> Result<Vec<NodeId>, OutOfReach> {
        let readers = self.members_among(self.readers);
        let is_allowed = |node: &NodeId| envelope.binding.header.audience.includes(self.census, node);
        if !readers.iter().all(is_allowed) {
            return Err(OutOfReach);
        }

        let earlier = Readers::of_folder(before).unwrap_or_else(|| Readers::all_of(self.boundary));
        let earlier = self.members_among(&earlier);
        let has_key = |node: &NodeId| envelope.sealed_for(node).is_some() || earlier.contains(node);
        if readers.is_empty() || readers.iter().any(has_key) {
            return Ok(readers);
        }
        // All readers are new, so those before them must be able to pass the key on.
        let givers: Vec<NodeId> = earlier.into_iter().filter(is_allowed).collect();
        if givers.is_empty() { Err(OutOfReach) } else { Ok(givers) }
    }

    fn members_among(&self, readers: &Readers) -> Vec<NodeId> {
        let mut machines = self.census.enrolments();
        machines.retain(|machine| self.boundary.selects(machine) && readers.include(machine));
        machines.into_iter().map(|machine| machine.node).collect()
    }
}

/// Gives `older` the held envelopes that belong to the secrets of `newer`.
pub fn carry_held(older: &mut Folder, newer: &Folder) {
    for path in secrets::hidden_names(newer).iter().map(|name| Held::path(name)) {
        for files in older.overlays.values_mut() {
            files.remove(&path);
        }
        if let Some(held) = base_file(newer, &path) {
            put_file(older, path, held.bytes.clone());
        }
    }
}
