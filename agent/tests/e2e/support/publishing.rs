//! Releases by the command line. The files of a version are in the folder `COMPONENT-VERSION`.

use groundswell_protocol::node::status::RolloutStatus;
use toml::Table;

use super::{Fleet, until};

pub(crate) const SLEEPS: &str = "exec sleep 600";
/// For [`Fleet::plan`], in a test that breaks a done release and expects it to stay.
pub(crate) const NO_WATCH: &str = "watch = '0 s'";
/// All machines at once, and hardly any waiting.
const QUICK_PLAN: &str =
    "ladder = [{ permille = 1000 }]\ntrial_s = 2\nbake_s = 0\nbeacon_ms = 500\nrevert_spread_s = 0";

impl Fleet {
    /// Writes `plan.toml`: a quick plan, with the keys of [`Fleet::plan`].
    pub(crate) fn write_plan(&self) {
        let mut plan: Table = QUICK_PLAN.parse().expect("a plan");
        plan.extend(self.plan.parse::<Table>().expect("a plan"));
        self.write("plan.toml", plan.to_string());
    }

    /// For a version that is built next.
    pub(crate) fn add_files(&self, component: &str, version: &str, files: &[(&str, &str)]) {
        for (file, text) in files {
            self.write(&format!("{component}-{version}/{file}"), text);
        }
    }

    /// Makes the shell script `server` the program of a version. Files that were added before stay as they are.
    pub(crate) fn add_script(&self, component: &str, version: &str, server: &str, definition: &str) {
        for (file, text) in [
            ("server", format!("#!/bin/sh\n# {component} {version}\n{server}\n")),
            ("service.toml", format!("version = '{version}'")),
            ("component.toml", format!("run = ['./server']\n{definition}")),
        ] {
            let path = format!("{component}-{version}/{file}");
            if !self.path(&path).exists() {
                self.write(&path, text);
            }
        }
    }

    /// Returns the release's folder.
    #[track_caller]
    pub(crate) fn build(&self, component: &str, version: &str, options: &str) -> String {
        self.write_plan();
        self.ok(&format!(
            "release build --component {component} --release-version {version} --tree {component}-{version} \
             --plan plan.toml {options} @{}",
            self.machine(0).name()
        ));
        format!("{component}-{version}.release")
    }

    /// `options` go to both commands.
    #[track_caller]
    pub(crate) fn sign_and_publish(&self, release: &str, options: &str) {
        self.ok(&format!("release sign {release} --key fleet/keys/release.key {options}"));
        self.ok(&format!("release publish {release} {options} @{}", self.machine(0).name()));
    }

    #[track_caller]
    pub(crate) fn publish_files(&self, component: &str, version: &str, files: &[(&str, &str)]) {
        self.add_files(component, version, files);
        self.sign_and_publish(&self.build(component, version, ""), "");
    }

    /// Publishes a version whose program is the shell script `server`.
    #[track_caller]
    pub(crate) fn publish(&self, component: &str, version: &str, server: &str, definition: &str) {
        self.add_script(component, version, server, definition);
        self.publish_files(component, version, &[]);
    }

    /// Publishes, and waits until every agent that runs has confirmed it.
    #[track_caller]
    pub(crate) fn release(&self, component: &str, version: &str, server: &str, definition: &str) {
        self.publish(component, version, server, definition);
        self.until_confirmed(component, version);
    }

    /// On every machine whose agent runs.
    #[track_caller]
    pub(crate) fn until_confirmed(&self, component: &str, version: &str) {
        self.until_all(&format!("{component} {version} confirmed"), |status| {
            let found = status.node.components.iter().find(|one| one.component.as_str() == component);
            found.and_then(|one| one.installed.anchor.as_ref()).is_some_and(|slot| slot.version == version)
        });
    }

    /// As the first agent sees it.
    #[track_caller]
    pub(crate) fn until_rollout(
        &self,
        version: &str,
        holds: impl Fn(&RolloutStatus) -> bool,
    ) -> RolloutStatus {
        until(&format!("a state of the rollout of {version}"), || {
            let rollouts = self.machine(0).status()?.node.rollouts;
            rollouts.into_iter().find(|one| one.version == version && holds(one))
        })
    }
}
