//! Components of the kind `config`, and the services that read them.
//!
//! | module | job |
//! |---|---|
//! | `rendering` | makes this machine's files and secrets of a version: an [`Offer`] |
//! | `delivering` | puts them in place, and has each reader take them |
//! | `keeping` | leaves the old ones to a reader whose next version goes with the new ones |
//! | `links` | leads each version of a reader to those that it is to have |
//! | `taking` | a reader's side: check, then signal, command or restart |
//! | `judging` | judges the settings by their readers' health |

mod delivering;
mod judging;
mod keeping;
mod links;
mod rendering;
mod taking;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::flags::FlagSet;
use groundswell_settings::secrets::About;

pub(super) use self::keeping::{KeptOffers, Reading};
pub(super) use self::links::Links;

/// A version of settings as this machine has it.
pub(crate) struct Offer {
    component: ComponentName,
    version: String,
    /// The labels that it was made for.
    labels: Labels,
    /// Whether its folder has overlays for labels.
    has_overlays: bool,
    /// The name of its folders.
    id: String,
    files: PathBuf,
    /// Of all files but that of the flags, which need no reload.
    files_digest: Digest,
    secrets_folder: Option<PathBuf>,
    secrets: BTreeMap<String, OfferedSecret>,
    /// A file that holds a secret.
    private_file: Option<String>,
    flags: Option<Arc<FlagSet>>,
}

impl Offer {
    /// Why a release for `audience` must not start with these settings, which were released for `own`.
    pub(super) fn misfit(&self, own: Option<&Select>, audience: &Select) -> Option<String> {
        let differs = self.has_overlays || own.is_some_and(|own| !own.covers(audience));
        (differs && !audience.matches(&self.labels)).then(|| self.describe_old_labels())
    }

    fn describe_old_labels(&self) -> String {
        format!(
            "{self:?} was made for this machine's earlier labels: run `swell config publish` for its present ones"
        )
    }
}

struct OfferedSecret {
    digest: Digest,
    about: About,
    is_in_files: bool,
}

/// Digests of secrets stay out of logs.
impl std::fmt::Debug for Offer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.component, self.version)
    }
}

/// What settings ask of a reader.
#[derive(Clone)]
pub struct Handover {
    offer: Arc<Offer>,
    step: Step,
}

#[derive(Clone)]
enum Step {
    /// Nothing is in place yet.
    Check,
    Take {
        /// What a reader has that an earlier agent started.
        before: Option<Arc<Offer>>,
        is_revert: bool,
    },
}

/// A worker's part in this.
#[derive(Default)]
pub(super) struct SettingsState {
    /// What its readers were last told of.
    delivered: Option<Arc<Offer>>,
    /// What the processes of its own versions have.
    taken: BTreeMap<(Digest, ComponentName), Arc<Offer>>,
    delivered_at: Option<Instant>,
    /// While its readers' health is its own: their restarts when that began.
    watched: Option<BTreeMap<ComponentName, u32>>,
    /// A reader was switching or had yet to start since then.
    has_reader_changed: bool,
}
