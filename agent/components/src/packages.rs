//! Notices when something else, such as apt, replaces or removes a package of the running version.

use std::path::PathBuf;
use std::time::SystemTime;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_running::health::note;
use groundswell_running::service::package;

use crate::worker::Worker;

#[derive(Default)]
pub(super) struct PackageWatch {
    /// The version, and the time of dpkg's database, that were compared last.
    compared: Option<(Digest, Option<SystemTime>)>,
    replaced: Option<String>,
}

impl Worker {
    /// Empty if the version cannot be loaded.
    pub(super) async fn packages_of(&self, tree: Option<Digest>) -> Vec<PathBuf> {
        let Some(tree) = tree else { return Vec::new() };
        self.load(tree).await.map(|version| version.packages()).unwrap_or_default()
    }

    /// Asks dpkg only after its database has changed, and not while a package manager is at work.
    pub(super) async fn watch_packages(&mut self) {
        let Some(version) = self.running.as_ref().filter(|version| !version.definition.packages.is_empty())
        else {
            return;
        };
        let now = Some((version.tree, package::database_changed_at()));
        if self.packages.compared == now || package::is_busy() {
            return;
        }
        let replaced = package::find_replaced(&version.packages()).await;
        let replaced = replaced.unwrap_or_else(|why| Some(format!("its packages cannot be compared: {why}")));
        let before = self.replaced_package().cloned();
        self.packages = PackageWatch { compared: now, replaced: replaced.clone() };
        if replaced != before {
            if let Some(what) = replaced {
                self.note(ServiceStep::Failure, what).await;
            }
            self.publish();
            self.start_probes().await;
        }
    }

    fn replaced_package(&self) -> Option<&String> {
        let (tree, _) = self.packages.compared?;
        self.packages.replaced.as_ref().filter(|_| self.current() == Some(tree))
    }

    pub(super) fn packages_remark(&self) -> Option<String> {
        let (what, files) = (self.replaced_package()?, self.running.as_ref()?.packages());
        let files: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        Some(format!("{what}: `dpkg --install {}` brings it back", files.join(" ")))
    }

    /// The probes no longer speak of the release. That is no evidence against one on trial.
    pub(super) fn judge_packages(&self, report: &mut HealthReport) {
        if let Some(what) = self.replaced_package() {
            let is_on_trial = self.context.demand.borrow().is_being_judged();
            (report.health, report.note) =
                (if is_on_trial { Health::Unknown } else { Health::Unhealthy }, note(what));
        }
    }
}
