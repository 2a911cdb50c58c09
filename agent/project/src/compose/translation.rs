//! Turns one service of a Compose project into a definition.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Completes, Definition, Source, Volume};
use groundswell_release::image::{Defaults, HealthCheck};
use toml_edit::{DocumentMut, Value};

use super::keys::{Findings, Keys, text_of};
use super::placement::Placement;
use super::sealing::Sealing;
use super::{Compose, Fleet, Service, Translated};
use crate::image::defaults::{self, section};

/// Docker's.
const GRACE: Duration = Duration::from_secs(10);

pub(super) struct Translation<'a> {
    pub(super) project: &'a Compose,
    pub(super) fleet: &'a Fleet<'a>,
    findings: &'a Findings,
    pub(super) name: &'a str,
    pub(super) component: &'a ComponentName,
    pub(super) image: &'a Defaults,
    pub(super) text: DocumentMut,
    pub(super) sealing: Sealing<'a>,
    pub(super) options: Vec<String>,
    pub(super) volumes: Vec<Volume>,
    pub(super) mounted: Vec<PathBuf>,
    pub(super) follows: Vec<String>,
}

pub(super) fn translate(
    project: &Compose,
    service: &Service,
    (image_name, image): (&str, &Defaults),
    fleet: &Fleet<'_>,
    findings: &Findings,
) -> Translated {
    let name = service.name.as_str();
    let component = &service.component;
    let mut own = Translation {
        project,
        fleet,
        findings,
        name,
        component,
        image,
        text: DocumentMut::new(),
        sealing: Sealing::new(&project.written),
        options: Vec::new(),
        volumes: Vec::new(),
        mounted: Vec::new(),
        follows: Vec::new(),
    };
    own.text["name"] = component.as_str().into();
    own.text["image"] = image_name.into();
    let mut keys = project.keys_of(name, findings);
    let mut deploy = keys.table("deploy");
    // These are read when the image is fetched, and the machines are chosen.
    keys.skip(&[
        "image",
        "build",
        "pull_policy",
        "pull_refresh_after",
        "platform",
        "profiles",
        "env_file",
        "label_file",
        "attach",
    ]);
    Placement::take(&mut deploy);
    keys.note_unused(&["logging"], "the agent keeps the output");
    keys.note_unused(&["develop"], "it is for `docker compose watch`");
    deploy.note_unused(&["update_config", "rollback_config"], "the rollout's plan decides that");
    deploy.note_unused(&["labels", "endpoint_mode"], "it is for Swarm");

    let has_own_command = own.take_process(&mut keys, &mut deploy);
    own.take_options(&mut keys);
    own.take_resources(&mut keys, &mut deploy);
    let networks = own.take_networks(&mut keys);
    let has_ports = own.take_ports(&mut keys);
    own.take_needs(&mut keys, &networks);
    own.take_volumes(&mut keys);
    own.take_secrets(&mut keys);
    let is_server = own.take_life(&mut keys, &mut deploy, (has_ports, has_own_command));
    own.finish(service, &keys, is_server && !has_ports)
}

impl<'a> Translation<'a> {
    /// A network, volume or secret, as the top of the file declares it.
    pub(super) fn declared(&self, kind: &str, name: &str) -> Keys<'a> {
        Keys::new(&self.project.model[kind][name], &[kind, name], self.findings)
    }

    pub(super) fn set_in_container(&mut self, key: &str, value: Value) {
        section(&mut self.text, "container").insert(key, value.into());
    }

    /// Returns whether it runs something else than its image says.
    fn take_process(&mut self, keys: &mut Keys<'_>, deploy: &mut Keys<'_>) -> bool {
        let command = keys.list("command").filter(|words| !words.is_empty());
        let entrypoint = keys.list("entrypoint");
        if let Some(words) = &command {
            self.text["run"] = Value::from_iter(self.sealing.words("command", words)).into();
        }
        if let Some(words) = &entrypoint {
            let words = self.sealing.words("entrypoint", words);
            self.set_in_container(
                "entrypoint",
                Value::from_iter(words.into_iter().filter(|word| !word.is_empty())),
            );
        }
        let user = keys.text("user").unwrap_or_default();
        for (key, name) in
            ["user", "group"].into_iter().zip(user.split(':')).filter(|(_, name)| !name.is_empty())
        {
            self.text[key] = name.into();
        }
        if keys.flag("read_only") == Some(true) {
            self.text["read_only_root"] = true.into();
        }
        if let Some(count) =
            deploy.number::<i64>("replicas").or(keys.number("scale")).filter(|count| *count > 1)
        {
            self.text["instances"] = count.into();
        }
        let grace = keys.time("stop_grace_period").unwrap_or(GRACE);
        self.text["grace"] =
            defaults::time(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX).max(1)).into();
        // One without a value is not set.
        for (name, value) in keys.pairs("environment").into_iter().filter(|(_, value)| !value.is_null()) {
            let value = self.sealing.pair("env", &name, &text_of(&value));
            section(&mut self.text, "environment").insert(&name, value.into());
        }
        command.is_some() || entrypoint.is_some()
    }

    /// `restart`, `healthcheck` and `expose`. Returns whether others may connect to it.
    fn take_life(
        &mut self,
        keys: &mut Keys<'_>,
        deploy: &mut Keys<'_>,
        (has_ports, has_own_command): (bool, bool),
    ) -> bool {
        let mut policy = deploy.table("restart_policy");
        policy.note_unused(&["delay", "window"], "the pause grows with each restart");
        let restart = keys.text("restart").unwrap_or_default();
        let is_given = !policy.is_empty();
        let (restart, tries) =
            restart.split_once(':').map_or((&*restart, None), |(when, tries)| (when, tries.parse().ok()));
        let restart =
            policy.text("condition").or(is_given.then(|| "any".to_owned())).unwrap_or(restart.to_owned());
        let tries = policy.number::<u16>("max_attempts").or(tries).filter(|tries| *tries > 0);

        let mut exposed: Vec<u16> = keys
            .list("expose")
            .into_iter()
            .flatten()
            .filter_map(|port| port.trim_end_matches("/tcp").split('-').next()?.parse().ok())
            .collect();
        // A worker often has the image of a server.
        if exposed.is_empty() && (!has_own_command || self.project.is_needed(self.name)) {
            exposed = self.image.ports("tcp");
        }
        let (check, has_own_check) = self.take_healthcheck(keys);
        let completes = match restart.as_str() {
            _ if self.project.is_awaited(self.name) => Completes::Must,
            "always" | "unless-stopped" | "any" => Completes::Never,
            _ if has_ports || has_own_check || !exposed.is_empty() => Completes::Never,
            _ => Completes::May,
        };
        let heal = match (restart.as_str(), tries) {
            ("", _) => None,
            ("no" | "none" | "false", _) => Some((Some(0), "stop")),
            (_, Some(tries)) => Some((Some(tries), "stop")),
            ("always" | "unless-stopped" | "any" | "on-failure", None) => Some((None, "repair")),
            _ => {
                keys.refuse("restart", "it is no, always, on-failure or unless-stopped");
                None
            }
        };
        if let Some((restarts, then)) = heal {
            let heal = section(&mut self.text, "heal");
            heal.insert("then", Value::from_iter([then]).into());
            restarts.map(|restarts| heal.insert("restarts", i64::from(restarts).into()));
        }
        if completes != Completes::Never {
            self.set_in_container(
                "completes",
                if completes == Completes::Must { "must" } else { "may" }.into(),
            );
            return completes == Completes::May && self.project.is_needed(self.name);
        }
        if let Some(mut command) = defaults::command_of(&check) {
            if has_own_check {
                let shell =
                    if check.test.as_ref().is_some_and(|test| test[0] == "CMD-SHELL") { 2 } else { 0 };
                command = [&command[..shell], &self.sealing.words("check", &command[shell..])].concat();
            }
            // Compose restarts nothing for its health.
            defaults::add_probes(&mut self.text, &check, &command, false);
        }
        if !has_ports && !exposed.is_empty() {
            self.set_in_container("expose", exposed.iter().map(|port| i64::from(*port)).collect());
        }
        !exposed.is_empty() || self.project.is_needed(self.name)
    }

    /// The image's, with what the service changes; and whether it has a test of its own.
    fn take_healthcheck(&self, keys: &mut Keys<'_>) -> (HealthCheck, bool) {
        let mut own = keys.table("healthcheck");
        let mut check = self.image.healthcheck.clone().unwrap_or_default();
        for (key, field) in [
            ("interval", &mut check.interval),
            ("timeout", &mut check.timeout),
            ("start_period", &mut check.start_period),
        ] {
            *field = own.time(key).map_or(*field, |time| time.as_nanos().try_into().unwrap_or(u64::MAX));
        }
        // While it starts, it is asked more often anyway.
        own.skip(&["start_interval"]);
        check.retries = own.number("retries").unwrap_or(check.retries);
        let test = own.list("test").filter(|test| !test.is_empty());
        let is_own = test.is_some();
        check.test = test.or(check.test).filter(|_| own.flag("disable") != Some(true));
        let is_own = is_own && defaults::command_of(&check).is_some();
        (check, is_own)
    }

    fn finish(mut self, service: &Service, keys: &Keys<'_>, is_inner_server: bool) -> Translated {
        let secrets: BTreeSet<&String> = self
            .volumes
            .iter()
            .filter_map(|one| if let Source::Secret(name) = &one.source { Some(name) } else { None })
            .collect();
        if !secrets.is_empty() {
            self.text["secrets"] = Value::from_iter(secrets).into();
        }
        if !self.sealing.values.is_empty() {
            self.text["config"] = Value::from_iter([service.values.as_str()]).into();
        }
        let lists = [
            ("options", self.options.clone()),
            ("volumes", self.volumes.iter().map(ToString::to_string).collect()),
        ];
        for (key, all) in lists.into_iter().filter(|(_, all)| !all.is_empty()) {
            self.set_in_container(key, Value::from_iter(all));
        }
        defaults::add_volumes(&mut self.text, self.image);
        match Definition::parse(&self.text.to_string()) {
            // Other containers are its clients, and must not find it gone.
            Ok(read)
                if is_inner_server
                    && read.state.is_none()
                    && read.container().is_some_and(|own| !own.shares_with_itself()) =>
            {
                self.text["switch"] = "overlap".into();
            }
            Ok(_) => {}
            Err(mistakes) => mistakes
                .iter()
                .for_each(|mistake| keys.refuse("", format!("as a component, {}", mistake.what))),
        }
        let Self { text, sealing, volumes, mounted, follows, .. } = self;
        Translated {
            definition: self.project.mark_of(service).line() + &text.to_string(),
            values: sealing.values,
            volumes,
            mounted,
            follows,
        }
    }
}
