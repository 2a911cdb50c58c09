//! Secrets: `secrets/NAME.secret` in a folder of settings, or in one of its overlays, whose machines are its audience.
//!
//! In the operators' folder the file is a [`Stored`] secret, as JSON. In a release it is an [`Envelope`] under a new
//! key, so that a machine which has left the fleet learns nothing from the keys that it had.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::{BASE64, HEXLOWER};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Binding, Envelope, Header};
use groundswell_release::encryption::source::{KeySource, WrappedKey};
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;
use serde::{Deserialize, Serialize};

use crate::Mistake;
use crate::database_url;
use crate::folder::{File, Folder};
use crate::formats::decode;
use crate::overlay::Overlay;
use crate::render::render_with_doubts;
pub use crate::secret_files::{VALUE_BYTES_MAX, name_of, path_of};

/// The name under which a value is encrypted. One name serves all, since each key encrypts one value.
pub(crate) const PIECE: &[u8] = b"secret";
const GENERATED_BYTES: usize = 24;

/// What anybody may know of a secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Random, and new with each value.
    pub id: String,
    pub set_unix_s: u64,
    pub rotate_every_s: Option<u64>,
    /// A rotation can make the next value by itself.
    pub is_generated: bool,
    /// It is sealed like its neighbours, but is a common word, which output may show.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unmasked: bool,
    /// It is a variable with a PostgreSQL URL. Secrets from 0.5.0 do not say so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub database_url: Option<database_url::Summary>,
    /// It is sealed, but is no secret. So a rollback takes it back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_plain: bool,
}

impl About {
    /// Describes a secret that is set now.
    pub fn now() -> Result<Self, Problem> {
        Ok(Self { id: generate()?, set_unix_s: unix_seconds(), ..Self::default() })
    }

    pub fn due_unix_s(&self) -> Option<u64> {
        self.rotate_every_s.map(|every| self.set_unix_s.saturating_add(every))
    }
}

/// A secret in the operators' folder: its encrypted value, and the wrapped key for that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    #[serde(flatten)]
    pub about: About,
    pub key: WrappedKey,
    /// In base64.
    encrypted: String,
}

/// Makes a random value in hexadecimal digits, which no format or shell gives a meaning.
pub fn generate() -> Result<String, Problem> {
    let mut bytes = [0; GENERATED_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| Problem::local("cannot get random bytes", error.to_string(), "try again"))?;
    Ok(HEXLOWER.encode(&bytes))
}

/// Reads what is public of a secret, whether it is stored or sealed.
pub fn about(file: &File) -> Result<About, Mistake> {
    match Envelope::parse(&file.bytes) {
        Some(envelope) => serde_json::from_value(envelope.binding.header.about).map_err(|_| damaged(file)),
        None => Stored::read(file).map(|stored| stored.about),
    }
}

/// Whether the file holds a value that is sealed, but no secret.
pub fn is_plain(file: &File) -> bool {
    about(file).is_ok_and(|about| about.is_plain)
}

fn damaged(file: &File) -> Mistake {
    Mistake::new(
        &file.origin,
        "it is damaged, or has merge conflict markers: keep one version unchanged, or set the secret again",
    )
}

impl Stored {
    pub fn new(value: Vec<u8>, about: About, source: &dyn KeySource) -> Result<Self, Problem> {
        let key = DataKey::generate()?;
        Ok(Self { about, key: source.wrap(&key)?, encrypted: BASE64.encode(&key.encrypt(PIECE, value)) })
    }

    pub fn read(file: &File) -> Result<Self, Mistake> {
        decode(&file.bytes)
            .ok()
            .and_then(|text| serde_json::from_str(&text).ok())
            .ok_or_else(|| damaged(file))
    }

    /// Turns a released secret back into the operators' form, if its key was kept for them.
    pub(crate) fn from_sealed(file: &File) -> Option<Self> {
        let envelope = Envelope::parse(&file.bytes)?;
        let encrypted = BASE64.encode(envelope.content);
        Some(Self { about: about(file).ok()?, key: envelope.binding.header.kept?, encrypted })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        (serde_json::to_string_pretty(self).expect("BUG: a secret is plain data") + "\n").into_bytes()
    }

    /// Decrypts the value. `origin` names the file in messages.
    pub fn value(&self, origin: &str, source: &dyn KeySource) -> Result<Vec<u8>, Problem> {
        let what = format!("cannot decrypt {origin}");
        let key = source.unwrap(&self.key).map_err(|problem| Problem { what: what.clone(), ..problem })?;
        let value = BASE64.decode(self.encrypted.as_bytes()).ok().and_then(|bytes| key.decrypt(PIECE, bytes));
        value.ok_or_else(|| {
            Problem::bad_input(what, "it is damaged, or the key is another", "set the secret again")
        })
    }
}

/// Returns the header of each sealed secret in all overlays, with the secret's name.
pub fn bindings(folder: &Folder) -> impl Iterator<Item = (&str, Binding)> {
    folder.files().filter_map(|(_, path, file)| Some((name_of(path)?, Envelope::parse(&file.bytes)?.binding)))
}

/// The release that secrets are sealed for.
pub struct Sealing<'a> {
    pub component: &'a ComponentName,
    pub fleet: FleetId,
    pub census: &'a Census,
    pub select: &'a Select,
    pub source: &'a dyn KeySource,
    /// Reports progress: it is called for each machine of each secret.
    pub sealed: &'a dyn Fn(),
}

/// Puts every secret into a release's form, and drops those of overlays that no machine has. Fails if a
/// value does not fit where a file uses it, and returns the places where it may be misread.
pub fn seal(folder: &mut Folder, how: &Sealing<'_>) -> Result<Vec<Mistake>, Problem> {
    let mut values = BTreeMap::new();
    for (overlay, files) in &mut folder.overlays {
        let audience =
            overlay.audience(how.select).filter(|audience| audience.members(how.census).next().is_some());
        let Some(audience) = audience else {
            files.retain(|name, _| name_of(name).is_none());
            continue;
        };
        for (_, file) in files.iter_mut().filter(|(name, _)| name_of(name).is_some()) {
            let stored = Stored::read(file).map_err(|mistake| {
                Problem::bad_input(
                    format!("cannot read {}", mistake.file),
                    mistake.why,
                    "see `swell secret set --help`",
                )
            })?;
            let value = stored.value(&file.origin, how.source)?;
            let key = DataKey::generate()?;
            values.insert(file.origin.clone(), value.clone());
            let about = serde_json::to_value(&stored.about).expect("BUG: plain data");
            let header = Header {
                fleet: how.fleet,
                census: how.census.version,
                audience: audience.clone(),
                key_id: key.id(),
                // A restore needs it once all its machines are lost, and so does the next release of variables.
                kept: Some(how.source.wrap(&key)?),
                about,
            };
            let header = header.bound_to(how.component, &key);
            file.bytes = Envelope::make(header, &key, how.census, &key.encrypt(PIECE, value), how.sealed);
        }
    }
    check_uses(folder, &values, how)
}

/// Renders every kind of machine's files with the secrets' real `values`, which are listed by their files' origins.
/// Returns the places where a value may be misread.
fn check_uses(
    folder: &Folder,
    values: &BTreeMap<String, Vec<u8>>,
    how: &Sealing<'_>,
) -> Result<Vec<Mistake>, Problem> {
    let mut doubts = BTreeSet::new();
    for machine in folder.machines(Some((how.census, how.select))) {
        let name_and_value = |(path, files): (&str, Vec<&File>)| {
            Some((name_of(path)?.to_owned(), values.get(&files.last()?.origin)?.clone()))
        };
        let secrets = folder.layers(&machine).into_iter().filter_map(name_and_value).collect();
        let (_, found) = render_with_doubts(folder, &machine, Some(&secrets)).map_err(|mut mistakes| {
            let Mistake { file, why, .. } = mistakes.swap_remove(0);
            Problem::bad_input(
                format!("a secret does not fit into {file}"),
                why,
                "change the file, or the secret",
            )
        })?;
        doubts.extend(found);
    }
    Ok(doubts.into_iter().collect())
}

/// Returns the names of the sealed values in all overlays.
pub fn names(folder: &Folder) -> BTreeSet<String> {
    folder.files().filter_map(|(_, path, _)| Some(name_of(path)?.to_owned())).collect()
}

/// Returns those of the [`names`] that stand for secrets, and not for plain values.
pub fn hidden_names(folder: &Folder) -> BTreeSet<String> {
    let secrets = folder.files().filter(|(_, path, file)| name_of(path).is_some() && !is_plain(file));
    secrets.filter_map(|(_, path, _)| Some(name_of(path)?.to_owned())).collect()
}

/// Returns the id of a sealed value in each overlay that has it.
fn ids<'a>(folder: &'a Folder, name: &str) -> Vec<(&'a Overlay, Option<String>)> {
    let files = folder.files().filter(|(_, path, _)| name_of(path) == Some(name));
    files.map(|(overlay, _, file)| (overlay, about(file).ok().map(|about| about.id))).collect()
}

/// The secrets of `newer` that `older` lacks, or has with other values or for other machines.
pub fn replaced(older: &Folder, newer: &Folder) -> Vec<String> {
    hidden_names(newer).into_iter().filter(|name| ids(older, name) != ids(newer, name)).collect()
}

/// Whether both have the same sealed values, even if those were sealed anew.
pub fn have_same_values(one: &Folder, other: &Folder) -> bool {
    names(one).union(&names(other)).all(|name| ids(one, name) == ids(other, name))
}

/// Gives `older` the secrets of `newer`. All files of a name go, so that no overlay keeps an old value.
pub fn carry_over(older: &mut Folder, newer: &Folder) {
    let names = hidden_names(newer);
    for files in older.overlays.values_mut() {
        files.retain(|path, _| name_of(path).is_none_or(|name| !names.contains(name)));
    }
    for (overlay, path, file) in
        newer.files().filter(|(_, path, file)| name_of(path).is_some() && !is_plain(file))
    {
        older.overlays.entry(overlay.clone()).or_default().insert(path.to_owned(), file.clone());
    }
    older.overlays.retain(|_, files| !files.is_empty());
}

/// Finds a sealed secret that one of the machines gets, but that is not sealed for it.
pub fn unreadable(folder: &Folder, (census, select): (&Census, &Select)) -> Option<Mistake> {
    let mut sealed = folder.files().filter(|(_, path, _)| name_of(path).is_some());
    sealed.find_map(|(overlay, _, file)| {
        let audience = Envelope::parse(&file.bytes)?.binding.header.audience;
        let stranger =
            overlay.audience(select)?.members(census).find(|node| !audience.includes(census, node))?;
        Some(Mistake::new(&file.origin, format!("it is not sealed for {}", stranger.short())))
    })
}

/// Decrypts a sealed secret.
pub fn open(envelope: &Envelope<'_>, key: &DataKey) -> Option<Vec<u8>> {
    key.decrypt(PIECE, envelope.content.to_vec())
}
