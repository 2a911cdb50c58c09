//! What became of published settings.

use std::path::PathBuf;

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::exposure;
use groundswell_release::problem::{Problem, ProblemKind};
use serde::Serialize;

use super::base::Published;
use crate::following::{Followed, Outcome};

/// The result of publishing.
#[derive(Serialize)]
pub struct PublishReport {
    #[serde(flatten)]
    pub release: Published,
    /// Where it waits for more signatures, in which case it is not published.
    pub unsigned: Option<PathBuf>,
    /// Whether `--wait` was given, in which case an unknown end is a failure.
    #[serde(skip)]
    has_waited: bool,
    /// This is known only with `--wait`.
    pub ending: Option<Ending>,
    pub stopped_why: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unwatched: Vec<String>,
    pub warnings: Vec<String>,
    /// How the rollout went, if it was followed.
    #[serde(skip)]
    pub followed: Option<Followed>,
}

impl PublishReport {
    pub(super) fn new(release: Published, manifest: &Manifest, warnings: Vec<String>) -> Self {
        Self {
            release,
            unsigned: None,
            has_waited: false,
            ending: None,
            stopped_why: None,
            unwatched: exposure::unwatched(manifest),
            warnings,
            followed: None,
        }
    }

    /// Takes in the result of `--wait`.
    pub(super) fn record_end(&mut self, followed: Result<Followed, Problem>) {
        self.has_waited = true;
        let followed = match followed {
            Ok(followed) => followed,
            Err(error) => {
                self.warnings.push(format!("its outcome is not known: {}", error.why));
                return;
            }
        };
        match followed.outcome {
            Outcome::Done => self.ending = Some(Ending::Done),
            Outcome::Superseded => self.ending = Some(Ending::Superseded),
            _ if followed.is_final => {
                self.ending = Some(Ending::Stopped);
                self.stopped_why = Some(describe_failure(&followed));
            }
            _ => {
                self.warnings.push(format!("they may still go live, though {}", describe_failure(&followed)));
            }
        }
        self.followed = Some(followed);
    }

    pub fn was_stopped(&self) -> bool {
        self.stopped_why.is_some()
    }

    /// Returns the exit code, unless it is 0. As with `swell deploy`, 1 means that the settings will not go live.
    pub fn failure(&self) -> Option<ProblemKind> {
        if self.was_stopped() {
            return Some(ProblemKind::Failed);
        }
        if self.has_waited && self.ending.is_none() {
            return Some(ProblemKind::Waiting);
        }
        None
    }
}

/// Says why the rollout got no further, and what the first failing machine said.
fn describe_failure(followed: &Followed) -> String {
    let why = followed.why.as_deref().unwrap_or("no machine has taken them");
    match followed.exceptions.first() {
        Some(first) => format!("{why} ({}: {})", first.machine, first.why),
        None => why.to_owned(),
    }
}
