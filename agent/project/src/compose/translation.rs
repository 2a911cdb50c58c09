//! Turns one service of a Compose project into a definition.
//!
//! [`translate`] lists the steps. Each is a method `take_*`, which takes some keys out of the service's table and writes
//! their part of the definition. Most are in the neighbouring modules.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_release::definition::{Definition, Source, SwitchMode, Volume};
use groundswell_release::image::Defaults;
use toml_edit::{DocumentMut, Value};

use super::keys::{Findings, Keys, text_of};
use super::placement::Placement;
use super::sealing::Sealing;
use super::{Compose, Fleet, Service, Translated, pulling};
use crate::image::defaults::{self, section};

/// How long Docker waits for a container to stop, by default.
const GRACE: Duration = Duration::from_secs(10);

/// A service's definition while it is being written.
pub(super) struct Translation<'a> {
    pub(super) project: &'a Compose,
    pub(super) fleet: &'a Fleet<'a>,
    findings: &'a Findings,
    pub(super) service: &'a Service,
    /// What the service's image says about itself.
    pub(super) image: &'a Defaults,
    pub(super) definition: DocumentMut,
    pub(super) sealing: Sealing<'a>,
    /// The options of `docker run`.
    pub(super) options: Vec<String>,
    pub(super) volumes: Vec<Volume>,
    /// The comments that say where Compose keeps the volumes' data.
    pub(super) origins: String,
    /// The project's files and folders that travel with the release.
    pub(super) mounted: Vec<PathBuf>,
    /// The services with whose updates it restarts.
    pub(super) follows: Vec<String>,
    /// Whether it runs another command than its image says.
    pub(super) has_own_command: bool,
    /// Whether it publishes any port on the machine.
    pub(super) has_ports: bool,
    /// Whether other containers may connect to it.
    pub(super) is_server: bool,
}

pub(super) fn translate(
    project: &Compose,
    service: &Service,
    image_name: &str,
    image: &Defaults,
    fleet: &Fleet<'_>,
    findings: &Findings,
) -> Translated {
    let mut translation = Translation {
        project,
        fleet,
        findings,
        service,
        image,
        definition: DocumentMut::new(),
        sealing: Sealing::new(&project.source_files),
        options: Vec::new(),
        volumes: Vec::new(),
        origins: String::new(),
        mounted: Vec::new(),
        follows: Vec::new(),
        has_own_command: false,
        has_ports: false,
        is_server: false,
    };
    translation.definition["name"] = service.component.as_str().into();
    translation.definition["image"] = image_name.into();

    let mut keys = project.keys_of(&service.name, findings);
    let mut deploy = keys.table("deploy");
    skip_untranslated(&mut keys, &mut deploy);
    translation.take_command(&mut keys);
    translation.take_process(&mut keys, &mut deploy);
    translation.take_extension(&mut keys);
    translation.take_options(&mut keys);
    translation.take_resources(&mut keys, &mut deploy);
    let networks = translation.take_networks(&mut keys);
    translation.choose_traefik_network(&keys, &networks);
    translation.take_ports(&mut keys);
    translation.take_host_port(&keys);
    translation.take_needs(&mut keys, &networks);
    translation.take_volumes(&mut keys);
    translation.take_secrets(&mut keys);
    translation.take_lifecycle(&mut keys, &mut deploy);
    translation.finish(&keys)
}

/// Takes the keys that have no place in a definition.
fn skip_untranslated(keys: &mut Keys<'_>, deploy: &mut Keys<'_>) {
    // Compose has resolved the first three, and the last is for its own terminal.
    keys.skip(&["profiles", "env_file", "label_file", "attach"]);
    // These are read when the image is fetched, and the machines are chosen.
    pulling::take_source(keys);
    Placement::take(deploy);

    keys.note_unused(
        &["logging"],
        "the output is kept within fixed bounds, for `swell logs` and `docker logs`",
    );
    keys.note_unused(&["cpu_count", "cpu_percent", "credential_spec", "isolation"], "it is for Windows");
    keys.note_unused(
        &["annotations", "blkio_config", "cgroup_parent", "cpu_rt_period", "cpu_rt_runtime", "storage_opt"],
        "a release cannot pass it to the engine",
    );
    keys.note_unused(&["develop"], "it is for `docker compose watch`");
    deploy.note_unused(&["update_config", "rollback_config"], "the rollout's plan decides that");
    deploy.note_unused(&["labels", "endpoint_mode"], "it is for Swarm");
}

impl<'a> Translation<'a> {
    /// Returns a network, volume or secret as the top of the file declares it.
    pub(super) fn declared(&self, kind: &str, name: &str) -> Keys<'a> {
        Keys::new(&self.project.model[kind][name], &[kind, name], self.findings)
    }

    pub(super) fn set_in_container(&mut self, key: &str, value: Value) {
        section(&mut self.definition, "container").insert(key, value.into());
    }

    fn take_command(&mut self, keys: &mut Keys<'_>) {
        let command = keys.list("command").filter(|words| !words.is_empty());
        let entrypoint = keys.list("entrypoint");
        self.has_own_command = command.is_some() || entrypoint.is_some();

        if let Some(words) = &command {
            self.definition["run"] = Value::from_iter(self.sealing.seal_command("command", words)).into();
        }
        if let Some(words) = &entrypoint {
            let mut words = self.sealing.seal_command("entrypoint", words);
            words.retain(|word| !word.is_empty());
            self.set_in_container("entrypoint", Value::from_iter(words));
        }
    }

    /// Translates how the command runs: as whom, how many times, and with which variables.
    fn take_process(&mut self, keys: &mut Keys<'_>, deploy: &mut Keys<'_>) {
        let user = keys.text("user").unwrap_or_default();
        for (key, name) in ["user", "group"].into_iter().zip(user.split(':')) {
            if !name.is_empty() {
                self.definition[key] = name.into();
            }
        }
        if keys.flag("read_only") == Some(true) {
            self.definition["read_only_root"] = true.into();
        } else if !self.project.is_job(&self.service.name) {
            self.set_in_container("keeps_files", true.into());
        }
        let replicas = deploy.number::<i64>("replicas").or(keys.number("scale"));
        if let Some(count @ 2..) = replicas {
            self.definition["instances"] = count.into();
        }

        let grace = keys.time("stop_grace_period").unwrap_or(GRACE);
        let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
        self.definition["grace"] = defaults::duration_value(grace_ms.max(1)).into();

        // A variable without a value is not set.
        for (name, value) in keys.pairs("environment").into_iter().filter(|(_, value)| !value.is_null()) {
            let value = self.sealing.seal_variable(&name, &text_of(&value));
            section(&mut self.definition, "environment").insert(&name, value.into());
        }
    }

    fn finish(mut self, keys: &Keys<'_>) -> Translated {
        self.write_lists();
        defaults::add_volumes(&mut self.definition, self.image);
        self.save_machines_folders(keys);
        self.keep_volumes_in_snapshots();

        let text = self.definition.to_string();
        match Definition::parse(&text) {
            Ok(parsed) if self.must_overlap(&parsed) => self.definition["switch"] = "overlap".into(),
            Ok(parsed) if self.is_behind_traefik() && parsed.switch_mode() == SwitchMode::InTurn => {
                keys.note(
                    "labels",
                    "its old version stops before a new one starts, and Traefik fails requests meanwhile",
                );
            }
            Ok(_) => {}
            Err(mistakes) => {
                for mistake in mistakes {
                    self.refuse_mistake(keys, &text, &mistake);
                }
            }
        }

        Translated {
            definition: self.project.mark_of(self.service).line()
                + &self.origins
                + &self.project.describe_build_arguments(self.service)
                + &self.definition.to_string(),
            values: self.sealing.values,
            volumes: self.volumes,
            mounted: self.mounted,
            follows: self.follows,
        }
    }

    /// Writes the secrets, options and volumes that the steps have collected.
    fn write_lists(&mut self) {
        let mut secrets = BTreeSet::new();
        for volume in &self.volumes {
            if let Source::Secret(name) = &volume.source {
                secrets.insert(name);
            }
        }
        if !secrets.is_empty() {
            self.definition["secrets"] = Value::from_iter(secrets).into();
        }
        if !self.sealing.values.is_empty() {
            self.definition["config"] = Value::from_iter([self.service.values.as_str()]).into();
        }
        if !self.options.is_empty() {
            self.set_in_container("options", Value::from_iter(&self.options));
        }
        if !self.volumes.is_empty() {
            self.set_in_container("volumes", self.volumes.iter().map(ToString::to_string).collect());
        }
    }

    /// Returns whether two versions must run at once, because other containers are its clients and must not find it gone.
    fn must_overlap(&self, parsed: &Definition) -> bool {
        if parsed.switch.is_some() || parsed.is_exclusive {
            return false;
        }
        let is_internal_server = self.is_server && !self.has_ports;
        let can_run_twice = parsed.state.is_none()
            && parsed.container().is_some_and(|container| !container.shares_with_itself());
        is_internal_server && can_run_twice
    }
}
