//! Binds an envelope to its component, since anybody can copy one into a release of their own.
//!
//! Envelopes of 0.4.0 and earlier name no component. Only a key without limits can say whose they are.

use groundswell_protocol::trust::names::ComponentName;

use super::DataKey;
use super::envelope::Header;

/// These are entries of a header's `about`.
const OWNER: &str = "component";
const PROOF: &str = "proof";

/// Says how a release can do without an envelope that it may not use.
pub const SEAL_ANEW: &str =
    "build it again with this swell; for variables, run `swell env set APPLICATION --force` with secrets.key";

/// Why a release may not use an envelope. The text goes on a sentence that begins with what is sealed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misuse {
    #[error("was sealed for {0}")]
    OtherComponent(ComponentName),
    #[error("was sealed by 0.4.0 or earlier, so a limited key cannot show that it is its own")]
    Unbound,
    #[error("was not sealed for the environment {0}, and the release's key is limited")]
    OtherEnvironment(String),
    #[error(
        "was sealed for an open-ended release, so a limited key cannot show that it is its environment's"
    )]
    OpenEnded,
}

impl Header {
    /// Names the only component that may use the envelope. The audience must be final.
    #[must_use]
    pub fn bound_to(mut self, component: &ComponentName, key: &DataKey) -> Self {
        self.about[OWNER] = component.as_str().into();
        self.about[PROOF] = self.proof(component, key).into();
        self
    }

    pub fn owner(&self) -> Option<ComponentName> {
        ComponentName::new(self.about.get(OWNER)?.as_str()?).ok()
    }

    /// Whether the envelope was made for another component, or for other environments than it says.
    ///
    /// An operator must ask this before sealing it anew: unlike a machine's key, `kept` opens under any header.
    pub fn is_taken_from_elsewhere(&self, component: &ComponentName, key: &DataKey) -> bool {
        let proof = self.about.get(PROOF).and_then(serde_json::Value::as_str);
        self.owner().is_some() && proof != Some(self.proof(component, key).as_str())
    }

    fn proof(&self, component: &ComponentName, key: &DataKey) -> String {
        key.name_of(format!("{component} {}", self.environments().join(" ")).as_bytes())
    }

    /// Returns the environments of the release that it was sealed for, which are none if that was open-ended.
    pub fn environments(&self) -> &[String] {
        // Any further selection is that of an overlay.
        match self.audience.selects.first() {
            Some(select) => &select.rings,
            None => &[],
        }
    }

    /// Checks what holds for every release.
    pub fn check_owner(&self, component: &ComponentName) -> Result<(), Misuse> {
        match self.owner() {
            Some(owner) if owner != *component => Err(Misuse::OtherComponent(owner)),
            _ => Ok(()),
        }
    }

    /// Checks that a release which depends on a limited key may use it in these environments, which are none if the
    /// release is open-ended.
    pub fn check_limited(&self, component: &ComponentName, environments: &[String]) -> Result<(), Misuse> {
        self.check_owner(component)?;
        if self.owner().is_none() {
            return Err(Misuse::Unbound);
        }
        let own = self.environments();
        // A machine that has moved here from production is still among its recipients.
        if own.is_empty() && !environments.is_empty() {
            return Err(Misuse::OpenEnded);
        }
        match environments.iter().find(|name| !own.contains(name)) {
            Some(other) => Err(Misuse::OtherEnvironment(other.clone())),
            None => Ok(()),
        }
    }
}
