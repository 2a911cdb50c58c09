//! Plain values, which are no secrets but are sealed like them.
//!
//! The envelope of one also has its key for each release key that may deploy the application there, for builds and for
//! `swell env list`. A newer release key, or one in a signing program, gets the key from a machine.

use std::collections::BTreeMap;

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Envelope, Header};
use groundswell_release::encryption::source::WrappedKey;

use super::base_file;
use crate::folder::Folder;
use crate::secrets::{self, About};

/// The entry of a header's `about` that has the key for each release key.
pub(super) const DEPLOYERS: &str = "deployers";

/// These are comments in the definition, since older agents refuse keys that they do not know.
const SEALED_MARK: &str = "# plain values: sealed\n";
const CLEAR_MARK: &str = "# plain values: in clear, by consent\n";

/// How a release of variables stores its plain values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    Sealed,
    /// The operator has asked for that, since guests get no keys.
    Clear,
    /// They are in clear, as 0.5.0 and earlier stored them.
    Legacy,
}

impl Storage {
    pub fn of(manifest: &Manifest) -> Self {
        let definition = manifest.definition.as_deref().unwrap_or_default();
        if definition.contains(SEALED_MARK) {
            return Self::Sealed;
        }
        if definition.contains(CLEAR_MARK) { Self::Clear } else { Self::Legacy }
    }

    pub(super) fn mark(self) -> &'static str {
        match self {
            Self::Sealed => SEALED_MARK,
            Self::Clear => CLEAR_MARK,
            Self::Legacy => "",
        }
    }
}

/// Whether the envelope holds a plain value that was sealed for release keys too.
pub fn is_plain(header: &Header) -> bool {
    let is_for_deployers = header.owner().is_some() && header.about.get(DEPLOYERS).is_some();
    is_for_deployers && about(header).is_some_and(|about| about.is_plain)
}

pub fn about(header: &Header) -> Option<About> {
    serde_json::from_value(header.about.clone()).ok()
}

/// Returns the envelopes of a release's plain values, by name.
pub fn envelopes(folder: &Folder) -> BTreeMap<String, Envelope<'_>> {
    let mut found = BTreeMap::new();
    for name in secrets::names(folder) {
        if let Some(file) = base_file(folder, &secrets::path_of(&name))
            && let Some(envelope) = Envelope::parse(&file.bytes)
            && is_plain(&envelope.binding.header)
        {
            found.insert(name, envelope);
        }
    }
    found
}

/// Returns the keys that may be given the envelope's key now. There are none unless it holds a plain value.
pub fn deployers(header: &Header, policy: &Policy) -> Vec<PublicKey> {
    if !is_plain(header) {
        return Vec::new();
    }
    let owner = header.owner();
    policy.role_for(RoleName::Release, Subject::new(header.environments(), owner.as_ref())).into_owned().keys
}

/// Returns the envelope's key as it was wrapped for the operators' key, and for each release key.
pub fn wrapped_keys(header: &Header) -> Vec<WrappedKey> {
    let mut keys = Vec::from_iter(header.kept.clone());
    if let Ok(for_deployers) = serde_json::from_value::<Vec<WrappedKey>>(header.about[DEPLOYERS].clone()) {
        keys.extend(for_deployers);
    }
    keys
}

/// Whether `key` is the envelope's, and that was sealed for this release's component and environment.
///
/// A key for staging could otherwise copy an envelope of production, and have a wider key seal it anew for staging.
pub fn is_own(header: &Header, key: &DataKey, release: &Manifest) -> bool {
    let sealed_for = header.environments();
    let rings = &release.select.rings;
    let is_for_environment = rings.is_empty() || rings.iter().any(|ring| sealed_for.contains(ring));
    is_plain(header)
        && is_for_environment
        && key.id() == header.key_id
        && !header.is_taken_from_elsewhere(&release.component, key)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::manifest::Select;
    use groundswell_protocol::trust::names::ComponentName;
    use groundswell_release::encryption::source::{FileSource, KeySource};
    use groundswell_release::rollback::PastRelease;
    use groundswell_release::testing::{released, small_fleet};

    use super::*;
    use crate::variables::Readers;
    use crate::variables::sealing::Sealer;

    #[test]
    fn a_release_key_opens_a_plain_value_of_its_own_environment_and_no_secret() {
        let (keys, bundle) = small_fleet();
        let release = PastRelease::of(released(&bundle, "web.variables", &keys.release).1, &bundle).unwrap();
        let within = |ring: &str| Select { rings: vec![ring.to_owned()], ..Select::default() };
        let sealer = Sealer {
            fleet: bundle.fleet(),
            census: bundle.census().unwrap(),
            component: &ComponentName::new("web.variables").unwrap(),
            boundary: &within("production"),
            readers: &Readers::default(),
            deployers: &[keys.release.public()],
            awaits_deployment: false,
        };
        let source = FileSource::of_key(keys.release.clone());
        let about = About::now().unwrap();
        let mut folder = Folder::default();
        sealer.seal_plain(&mut folder, "COLOUR", "green", None, None).unwrap();
        sealer.seal(&mut folder, "TOKEN", b"sesame".to_vec(), &about, &source).unwrap();

        for (name, binding) in secrets::bindings(&folder) {
            assert_eq!(deployers(&binding.header, bundle.newest_policy()).is_empty(), name == "TOKEN");
        }
        let envelope = &envelopes(&folder)["COLOUR"];
        let header = &envelope.binding.header;
        let key = source.unwrap(&wrapped_keys(header)[0]).unwrap();
        assert_eq!(secrets::open(envelope, &key).unwrap(), b"green");

        let mut manifest = Manifest::clone(&release.manifest);
        manifest.select = within("production");
        assert!(is_own(header, &key, &manifest));
        manifest.select = within("staging");
        assert!(!is_own(header, &key, &manifest));
    }
}
