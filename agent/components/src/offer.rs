//! The data that passes between a component of settings and its readers, the services that name it in `config`.
//!
//! The settings' driver makes an [`Offer`], and sends it to each reader in a [`Handover`]. `reload` answers that.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::flags::FlagSet;
use groundswell_settings::secrets::About;
use groundswell_settings::variables::Readers;

use crate::record::{Direction, KeptSettings, SwitchRecord};
use crate::unfit::Unfit;

/// A version of settings as this machine has it.
pub(crate) struct Offer {
    pub(crate) component: ComponentName,
    pub(crate) version: String,
    /// The labels that it was made for.
    pub(crate) labels: Labels,
    /// Whether its folder has overlays for labels.
    pub(crate) has_overlays: bool,
    /// Its secrets were left encrypted, since this machine has no use for them.
    pub(crate) is_closed: bool,
    /// The name of its folders.
    pub(crate) id: String,
    pub(crate) files: PathBuf,
    /// The digest of all files but that of the flags, which need no reload.
    pub(crate) files_digest: Digest,
    pub(crate) secrets_folder: Option<PathBuf>,
    pub(crate) secrets: BTreeMap<String, OfferedSecret>,
    /// A file that holds a secret.
    pub(crate) private_file: Option<String>,
    pub(crate) flags: Option<Arc<FlagSet>>,
    /// This is set if the settings are an application's variables.
    pub(crate) variables: Option<OfferedVariables>,
    /// Its secrets were not opened, since they are only for these other machines.
    pub(crate) withheld_for: Option<Readers>,
}

/// An application's variables, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct OfferedVariables {
    pub(crate) plain: BTreeMap<String, String>,
    /// The files belong to one offer, so a program with other secrets is another program.
    pub(crate) secrets: BTreeMap<String, PathBuf>,
    pub(crate) certificates: Option<OfferedCertificates>,
}

/// The certificates for the variables that are PostgreSQL URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OfferedCertificates {
    /// The folder of the files that the URLs name.
    pub(crate) roots: PathBuf,
    /// For each variable, the name of the file beside it that has its server's certificate and key.
    pub(crate) servers: BTreeMap<String, String>,
}

impl OfferedVariables {
    pub(crate) fn is_empty(&self) -> bool {
        self.plain.is_empty() && self.secrets.is_empty()
    }
}

pub(crate) struct OfferedSecret {
    pub(crate) digest: Digest,
    pub(crate) about: About,
    /// Its value is filled into one of the settings' files.
    pub(crate) is_in_files: bool,
}

impl Offer {
    /// Says why code for `audience` must not start with these settings, if they were made for other labels.
    pub(crate) fn label_mismatch(&self, released_for: Option<&Select>, audience: &Select) -> Option<Unfit> {
        let depends_on_labels =
            self.has_overlays || released_for.is_some_and(|select| !select.covers(audience));
        if depends_on_labels && !audience.matches(&self.labels) {
            return Some(self.old_labels());
        }
        None
    }

    pub(crate) fn old_labels(&self) -> Unfit {
        let command = if self.variables.is_some() { "env set --force" } else { "config publish" };
        Unfit::OldLabels { settings: format!("{self:?}"), command }
    }

    pub(crate) fn secret_path(&self, name: &str) -> Option<PathBuf> {
        if !self.secrets.contains_key(name) {
            return None;
        }
        Some(self.secrets_folder.as_ref()?.join(name))
    }
}

/// Shows only name and version, so that digests of secrets stay out of logs.
impl std::fmt::Debug for Offer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.component, self.version)
    }
}

/// What some readers have in place of the current offer.
pub(crate) type KeptOffers = Vec<(KeptSettings, Arc<Offer>)>;

/// What settings must know of a reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReaderState {
    /// How many trials its current version has had.
    pub(crate) trials: u32,
    pub(crate) has_shared_links: bool,
    /// The versions that it can go back to.
    pub(crate) linked: Vec<Digest>,
    /// It is a model that validates whatever it reads.
    pub(crate) is_validated: bool,
}

/// What settings ask of a reader.
#[derive(Clone)]
pub struct Handover {
    pub(crate) offer: Arc<Offer>,
    pub(crate) step: HandoverStep,
}

#[derive(Clone)]
pub(crate) enum HandoverStep {
    /// The reader checks the settings, which are not in place yet.
    Check,
    /// The settings are in place, and the reader reloads or restarts.
    Take {
        /// The settings before these. A reader that an earlier agent started is taken to have them.
        before: Option<Arc<Offer>>,
        change: Change,
    },
}

/// Why a reader gets other settings or files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// They are new, so the reader's drivers test them.
    New,
    /// They have been in use before, as after a rollback.
    Known,
    /// Newer ones have failed, and there is no alternative to these.
    Revert,
}

impl Change {
    pub(crate) fn of(switch: SwitchRecord) -> Self {
        if switch.is_revert {
            return Self::Revert;
        }
        if switch.direction == Some(Direction::Forward) { Self::New } else { Self::Known }
    }
}
