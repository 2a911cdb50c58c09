//! What passes between settings and the services that read them. Plain data.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::flags::FlagSet;
use groundswell_settings::secrets::About;

use crate::record::KeptSettings;

/// A version of settings as this machine has it.
pub(crate) struct Offer {
    pub(crate) component: ComponentName,
    pub(crate) version: String,
    /// The labels that it was made for.
    pub(crate) labels: Labels,
    /// Whether its folder has overlays for labels.
    pub(crate) has_overlays: bool,
    /// The name of its folders.
    pub(crate) id: String,
    pub(crate) files: PathBuf,
    /// Of all files but that of the flags, which need no reload.
    pub(crate) files_digest: Digest,
    pub(crate) secrets_folder: Option<PathBuf>,
    pub(crate) secrets: BTreeMap<String, OfferedSecret>,
    /// A file that holds a secret.
    pub(crate) private_file: Option<String>,
    pub(crate) flags: Option<Arc<FlagSet>>,
}

pub(crate) struct OfferedSecret {
    pub(crate) digest: Digest,
    pub(crate) about: About,
    pub(crate) is_in_files: bool,
}

impl Offer {
    /// Why a release for `audience` must not start with these settings, which were released for `own`.
    pub(crate) fn label_mismatch(&self, own: Option<&Select>, audience: &Select) -> Option<String> {
        let differs = self.has_overlays || own.is_some_and(|own| !own.covers(audience));
        (differs && !audience.matches(&self.labels)).then(|| self.describe_old_labels())
    }

    pub(crate) fn describe_old_labels(&self) -> String {
        format!(
            "{self:?} was made for this machine's earlier labels: run `swell config publish` for its present ones"
        )
    }

    pub(crate) fn secret_path(&self, name: &str) -> Option<PathBuf> {
        let folder = self.secrets_folder.as_ref().filter(|_| self.secrets.contains_key(name))?;
        Some(folder.join(name))
    }
}

/// Digests of secrets stay out of logs.
impl std::fmt::Debug for Offer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.component, self.version)
    }
}

/// What some readers have in place of the current offer.
pub(crate) type KeptOffers = Vec<(KeptSettings, Arc<Offer>)>;

/// What settings must know of a reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    /// Of its current version.
    pub(crate) trials: u32,
    pub(crate) has_shared_links: bool,
    /// The versions that it can go back to.
    pub(crate) linked: Vec<Digest>,
}

/// What settings ask of a reader.
#[derive(Clone)]
pub struct Handover {
    pub(crate) offer: Arc<Offer>,
    pub(crate) step: HandoverStep,
}

#[derive(Clone)]
pub(crate) enum HandoverStep {
    /// Nothing is in place yet.
    Check,
    Take {
        /// What a reader has that an earlier agent started.
        before: Option<Arc<Offer>>,
        is_revert: bool,
    },
}
