//! Services in the form in which Compose prints them, and the definitions that they become.

use std::fs;

use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::{Completes, Definition, HealStep, Source, SwitchMode};
use serde_json::json;

use super::*;

/// `DIR` in the text is the project's folder. `resolved` stands for what Compose makes of variables.
pub(super) fn project(folder: &Path, text: &str, resolved: &[(&str, &str)]) -> Compose {
    let file = folder.join("compose.yaml");
    let text = text.replace("DIR", &folder.to_string_lossy());
    fs::write(&file, &text).unwrap();
    let text = resolved.iter().fold(text, |text, (from, to)| text.replace(from, to));
    let mut model: Value = serde_saphyr::from_str(&text).unwrap();
    model["name"] = "shop".into();
    Compose::from_model(model, vec![file], Tool::default(), Vec::new()).unwrap()
}

pub(super) fn translate_on(
    machines: usize,
    project: &Compose,
    image: &Value,
) -> Vec<(Definition, Translated)> {
    let fleet = Fleet { machines: &|_| machines, runs_beside: &|_, _| true, owners: RefCell::default() };
    let image: Defaults = serde_json::from_value(image.clone()).unwrap();
    let translate =
        |service| translation::translate(project, service, "a@sha256:0", &image, &fleet, &project.findings);
    project
        .services
        .iter()
        .map(translate)
        .map(|one| (Definition::parse(&one.definition).unwrap_or_default(), one))
        .collect()
}

fn translate(text: &str) -> Vec<(Definition, Translated)> {
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), text, &[]);
    let all = translate_on(1, &project, &json!({ "ExposedPorts": { "8000/tcp": {} } }));
    assert_eq!(project.check().unwrap(), Vec::<String>::new());
    all
}

#[test]
fn a_definition_names_the_engines_volumes_unless_they_are_the_usual() {
    let text = "services:\n  a:\n    volumes: [{ type: volume, source: x, target: /x }, { type: volume, source: z, target: /z }]\n\
                volumes: { x: { name: shop_x }, z: { name: photos, external: true } }";
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), text, &[]);
    let definition = translate_on(1, &project, &json!({})).remove(0).1.definition;
    assert!(project.check().is_ok());
    assert!(definition.contains(r#"z {"external":"photos"}"#) && !definition.contains("shop_x"));
}

#[test]
fn no_variable_and_only_what_the_file_spells_out_stands_in_a_definition() {
    let text = "services:\n  a:\n    command: [serve, --port, '80', --requirepass, written1, '${A}']\n    labels: { rule: 'Host(${B})' }\n    \
                healthcheck: { test: [CMD-SHELL, 'ping -a ${A}'] }\n    environment: { PLAIN: shown, DB_PASSWORD: written2, \
                URL: 'db://me:written3@db/', MODE: '${C}', EMPTY: '', UNSET: null, KEY_FILE: /run/key, FROM_FILE: 1 }";
    let resolved = [
        ("${A}", "Hidden-1"),
        ("${B}", "Hidden-2"),
        ("${C}", "production"),
        ("FROM_FILE: 1", "OTHER: shown"),
    ];
    let folder = tempfile::tempdir().unwrap();
    let (definition, own) = translate_on(1, &project(folder.path(), text, &resolved), &json!({})).remove(0);
    assert!(
        !["written", "Hidden", "production", "UNSET"].iter().any(|word| own.definition.contains(word)),
        "{}",
        own.definition
    );
    let plain: Vec<_> = definition
        .environment
        .iter()
        .filter(|(_, value)| !value.contains("secret:"))
        .map(|(name, _)| name)
        .collect();
    assert_eq!(plain, ["EMPTY"]);
    assert!(own.definition.contains(
        r#"["serve", "--port", "80", "--requirepass", "${secret:command-requirepass}", "${secret:command-word}"]"#
    ));
    assert!(definition.all_secrets().into_iter().eq(own.values.keys()));
    let unmasked: Vec<_> =
        own.values.iter().filter(|(_, one)| one.is_unmasked).map(|(name, _)| name).collect();
    assert_eq!(unmasked, ["env-KEY_FILE", "env-MODE", "env-OTHER", "env-PLAIN"]);
    let going_back: Vec<_> =
        own.values.iter().filter(|(_, one)| one.is_plain).map(|(name, _)| name).collect();
    assert_eq!(going_back, ["env-KEY_FILE", "env-PLAIN"]);
    assert_eq!(definition.config[0].as_str(), "shop-a-values");
}

#[test]
fn images_with_other_build_arguments_are_told_apart() {
    let text = "services:\n  a:\n    build: { context: ., args: { API: '${A}', NPM_TOKEN: '${B}' } }";
    let definition = |api: &str, token: &str| {
        let folder = tempfile::tempdir().unwrap();
        let project = project(folder.path(), text, &[("${A}", api), ("${B}", token)]);
        translate_on(1, &project, &json!({})).remove(0).1.definition
    };
    let staging = definition("staging", "one");
    assert_eq!(differing_build_argument(&staging, &definition("staging", "two")), None);
    assert_eq!(differing_build_argument(&staging, &definition("production", "one")), Some("API"));
}

#[test]
fn every_key_that_cannot_be_honoured_is_named_with_its_line() {
    let text = "x-common: &common
  userns_mode: host
services:
  a:
    <<: *common
    logging: { driver: syslog }
    networks:
      back: { ipv4_address: 10.0.0.2 }
    volumes:
      - { type: volume, source: data, target: /data }
      - { type: bind, source: DIR/app.conf, target: /app.conf }
    deploy:
      placement: { constraints: [node.role == manager] }
      not_yet_invented: 1
    pid: service:b
networks:
  back: { internal: true }
";
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), text, &[]);
    translate_on(3, &project, &json!({}));
    let why = project.check().unwrap_err().why;
    let places: Vec<_> = why
        .lines()
        .skip(1)
        .map(|line| line.trim().split(": ").take(2).collect::<Vec<_>>().join(" "))
        .collect();
    let expected = [
        "2 a.userns_mode",
        "8 a.networks.back.ipv4_address",
        "10 a.volumes",
        "11 a.volumes",
        "13 a.deploy.placement.constraints",
        "14 a.deploy.not_yet_invented",
        "15 a.pid",
        "17 networks.back.internal",
    ];
    assert_eq!(places, expected.map(|place| format!("compose.yaml:{place}")), "{why}");
    assert!(
        project.lines(&project.findings.notes)[0].starts_with("compose.yaml:6: a.logging: it has no effect")
    );
}

#[test]
fn servers_overlap_databases_take_turns_and_jobs_complete() {
    let all = translate(
        "services:
  api: { networks: { default: }, restart: always, depends_on: { db: {}, job: { condition: service_completed_successfully } } }
  db: { networks: { default: }, volumes: [{ type: volume, source: data, target: /data }], restart: 'on-failure:3' }
  job: { command: [migrate] }
  worker: { command: [work], volumes: [{ type: volume, source: data, target: /in, read_only: true }] }",
    );
    let [db, job, api, worker] = [0, 1, 2, 3].map(|index| &all[index].0);
    let completes = [db, job, api, worker].map(|one| one.container().unwrap().completes);
    assert_eq!(completes, [Completes::Never, Completes::Must, Completes::Never, Completes::May]);
    assert_eq!([db, api].map(Definition::switch_mode), [SwitchMode::InTurn, SwitchMode::Overlap]);
    assert!(db.state.is_some() && api.ports.is_empty() && api.needs.len() == 2);
    assert_eq!(api.container().unwrap().links, ["db"]);
    let heal = [db, api].map(|one| one.heal.clone().map(|heal| (heal.restarts, heal.then)).unwrap());
    assert_eq!(heal, [(3, vec![HealStep::Stop]), (10, vec![HealStep::Repair])]);
    assert_eq!(worker.container().unwrap().volumes[0].to_string(), "shop-db/data:/in:ro");
}

#[test]
fn one_that_another_depends_on_overlaps_although_it_names_no_port() {
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), "services: { back: {}, front: { depends_on: { back: {} } } }", &[]);
    let modes: Vec<_> =
        translate_on(1, &project, &json!({})).iter().map(|(one, _)| one.switch_mode()).collect();
    assert_eq!(modes, [SwitchMode::Overlap, SwitchMode::InTurn]);
}

#[test]
fn a_renamed_service_keeps_its_component_and_so_its_data() {
    let folder = tempfile::tempdir().unwrap();
    let text = "services: { store: { volumes: [{ type: volume, source: data, target: /data }, { type: volume, target: /tmp/data }] }, web: {} }";
    let mut project = project(folder.path(), text, &[]);
    let old = ComponentName::new("shop-db").unwrap();
    project.keep_components(&[("db".to_owned(), old.clone())].into(), &[("data".to_owned(), old)].into());
    let names: Vec<_> = project.services.iter().map(|one| one.values.as_str()).collect();
    assert_eq!(names, ["shop-db-values", "shop-web-values"]);
    assert!(project.check().unwrap()[0].contains("takes its place"));
    let (_, own) = translate_on(1, &project, &json!({})).remove(0);
    assert!(own.definition.contains(r#"["data:/data", "unnamed-tmp-data:/tmp/data"]"#), "{}", own.definition);
}

#[test]
fn ports_limits_and_options_keep_their_meaning() {
    let (definition, _) = translate(
        "services:
  a:
    ports: [{ target: 5432, published: '5433', host_ip: 127.0.0.1 }, { target: 80, published: '8080' }, { target: 53, published: '53', protocol: udp }]
    x-swell: { from: { '53': everyone } }
    deploy: { resources: { limits: { cpus: '1.5', memory: '536870912' }, reservations: { devices: [{ capabilities: [gpu], count: -1 }] } } }
    stop_grace_period: 1m30s
    user: '1000:50'
    ulimits: { nofile: { soft: 1024, hard: 2048 } }
    extra_hosts: ['host.docker.internal=host-gateway']",
    )
    .remove(0);
    let own = definition.container().unwrap();
    let ports: Vec<_> =
        definition.ports.iter().map(|port| (port.address.to_string(), own.inside_of(port))).collect();
    assert_eq!(ports, [("0.0.0.0:8080".to_owned(), 80), ("127.0.0.1:5433".to_owned(), 5432)]);
    assert_eq!(
        own.options,
        [
            "--add-host=host.docker.internal:host-gateway",
            "--ulimit=nofile=1024:2048",
            "--label=com.docker.compose.project=shop",
            "--label=com.docker.compose.service=a",
            "--gpus=all",
            "--publish=53:53/udp",
            "--label=swell.ipv6=port-8080"
        ]
    );
    assert_eq!(
        (definition.resources.cpu_max, definition.resources.memory_max),
        (Some(1500), Some(512 << 20))
    );
    assert_eq!((definition.grace().as_secs(), definition.group.as_deref()), (90, Some("50")));
}

#[test]
fn mounted_files_travel_without_those_that_are_sealed_and_data_stays() {
    let top = tempfile::tempdir().unwrap();
    let tree = tempfile::tempdir().unwrap();
    let folder = top.path().join("shop");
    for name in [
        "shop/app/main.py",
        "shop/app/.env",
        "shop/app/.envrc",
        "shop/app/.streamlit/secrets.toml",
        "shop/app/values",
        "shop/app/password.txt",
        "shop/pg/PG_VERSION",
        "common.conf",
    ] {
        fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
        fs::write(top.path().join(name), name).unwrap();
    }
    let text = "services:
  a:
    env_file: app/values
    secrets: [{ source: password }]
    volumes:
      - { type: bind, source: DIR/app, target: /app, read_only: true }
      - { type: bind, source: DIR/uploads, target: /app/uploads }
      - { type: bind, source: DIR/pg, target: /pg }
      - { type: bind, source: ../common.conf, target: /common.conf, read_only: true }
      - { type: bind, source: /srv, target: /srv }
secrets:
  password: { file: DIR/app/password.txt }";
    let project = project(&folder, text, &[("..", &top.path().to_string_lossy())]);
    let (definition, own) = translate_on(1, &project, &json!({ "Volumes": { "/pg": {} } })).remove(0);
    let volumes = &definition.container().unwrap().volumes;
    let expected = [
        "./files/app:/app:ro",
        "files-uploads:/app/uploads",
        "files-pg:/pg",
        "./files-1/common.conf:/common.conf:ro",
        "/srv:/srv",
        "secret:file-env:/app/.env",
        "secret:file-secrets-toml:/app/.streamlit/secrets.toml",
        "secret:file-password-txt:/run/secrets/password",
    ];
    assert_eq!(volumes.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
    assert_eq!(volumes[4].source, Source::Machine("/srv".into()));
    project.copy_mounted(&own, tree.path()).unwrap();
    let read = |name: &str| fs::read_to_string(tree.path().join(name)).unwrap_or_default();
    assert_eq!(["files/app/main.py", "files-1/common.conf"].map(read), ["shop/app/main.py", "common.conf"]);
    assert_eq!(["files/app/.env", "files/app/values", "files/app/password.txt"].map(read), ["", "", ""]);
    assert_eq!(["files/app/.envrc", "files/app/.streamlit/secrets.toml"].map(read), ["", ""]);
    assert!(project.lines(&project.findings.notes).iter().any(|note| note.contains(".envrc stays here")));
    assert!(tree.path().join("files/app/uploads").is_dir());
}

#[test]
fn a_placement_narrows_an_audience_and_can_be_taken_off_again() {
    let folder = tempfile::tempdir().unwrap();
    let text = "services: { a: { deploy: { placement: { constraints: [node.labels.class==db, 'node.labels.disk == ssd'] } } } }";
    let project = project(folder.path(), text, &[]);
    let whole = Select { rings: vec!["prod".into()], ..Default::default() };
    let service = &project.services[0];
    let mark = Mark::parse(&project.mark_of(&project.services[0]).line()).unwrap();
    let own = service.placement.narrow(whole.clone()).unwrap();
    assert_eq!((&own.classes[0][..], &own.labels["disk"][0][..]), ("db", "ssd"));
    assert_eq!(placement::without(own.clone(), &mark.placed_by), whole);
    assert_eq!(service.placement.narrow(Select { classes: vec!["web".into()], ..own }), None);
}

#[test]
fn a_healthcheck_can_be_disabled_whether_or_not_the_image_has_one() {
    let text = "services: { a: { restart: always, healthcheck: { disable: true } } }";
    for image in [json!({}), json!({ "Healthcheck": { "Test": ["CMD", "check-health"] } })] {
        let folder = tempfile::tempdir().unwrap();
        let project = project(folder.path(), text, &[]);
        let (_, translated) = translate_on(1, &project, &image).remove(0);
        project.check().unwrap();
        assert!(!translated.definition.contains("check-health"), "{}", translated.definition);
    }
}

#[test]
fn the_extension_gives_a_service_its_host() {
    for (block, more, address, inside) in [
        ("host: [A.test, b.test]", "", "127.0.0.1:0", 8000),
        ("host: { staging: a.test, other: '' }, port: 9000", "", "127.0.0.1:0", 9000),
        ("host: a.test", "expose: ['4000']", "127.0.0.1:0", 4000),
        ("host: a.test", "ports: [{ target: 22, published: '2222' }]", "127.0.0.1:0", 8000),
        ("host: a.test", "ports: [{ target: 80, published: '8080' }]", "0.0.0.0:8080", 80),
    ] {
        let https = "https: { fronts: { role: edge } }";
        let text = format!("services:\n  a:\n    x-swell: {{ {block}, {https} }}\n    {more}");
        let (definition, _) = translate(&text).remove(0);
        let port = definition.host_port().unwrap();
        assert_eq!(port.address.to_string(), address, "{text}");
        assert_eq!(definition.container().unwrap().inside_of(port), inside, "{text}");
        let site = definition.sites(&Select::default()).remove(0);
        assert_eq!(site.host.name, "a.test");
        assert_eq!(site.fronts.labels["role"], ["edge"]);
    }
}

#[test]
fn the_extension_sets_the_certificate_of_one_environment() {
    let block = "host: { a: a.test, b: b.test }, https: { environments: { b: { certificate: tls } } }";
    let (definition, _) = translate(&format!("services:\n  a:\n    x-swell: {{ {block} }}")).remove(0);
    let sites = definition.sites(&Select::default());
    assert_eq!(sites[0].https.certificate, None);
    assert_eq!(sites[1].https.certificate.as_deref(), Some("tls"));
}

#[test]
fn the_extension_has_the_keys_of_a_definition_and_its_commands_are_sealed() {
    let text = "services:
  a:
    ports: [{ target: 80, published: '8080' }]
    healthcheck: { test: [CMD, check] }
    x-swell:
      replicas: '${N}'
      placement: { beside: b, require: { rack: 1 } }
      ready: { http: /up, within: 20s }
      tasks: { clean: { run: 'clean ${P}', schedule: '0 3 * * *' }, rest: [sleep, 5] }
  b:
    volumes: [{ type: volume, source: data, target: /data }]
    x-swell: { replicas: 1, state: { every: 5m, copies: 1 } }";
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), text, &[("${N}", "3"), ("${P}", "Hidden-1")]);
    let all = translate_on(1, &project, &json!({}));
    project.check().unwrap();

    let (definition, own) = &all[0];
    for line in ["replicas = 3", r#"beside = "shop-b""#] {
        assert!(own.definition.contains(line), "{}", own.definition);
    }
    assert_eq!((definition.ready_path(), definition.ready.within().as_secs()), (Some("/up"), 20));
    assert_eq!(definition.tasks["clean"], ["/bin/sh", "-c", "${secret:tasks-clean-run-word}"]);
    assert_eq!(definition.tasks["rest"], ["sleep", "5"]);
    assert!(definition.schedules.contains_key("clean"));
    assert_eq!(all[1].0.state.as_ref().unwrap().copies, 1);
    assert!(project.may_be_placed_apart("a", "b"));
    assert!(!project.may_be_placed_apart("b", "a"));
}

#[test]
fn a_mistake_in_the_extension_is_named_with_its_line() {
    let text = "services:
  a:
    x-swell:
      replica: 3
      backups: daily
      ready:
        within: soon
    deploy:
      x-swell: { replicas: 3 }
  b:
    x-swell: 3";
    let folder = tempfile::tempdir().unwrap();
    let project = project(folder.path(), text, &[]);
    translate_on(1, &project, &json!({}));
    let why = project.check().unwrap_err().why;
    for expected in [
        ":4: a.x-swell.replica: there is no such key: did you mean",
        ":5: a.x-swell.backups: there is no such key: use",
        ":7: a.x-swell.ready.within: ",
        ":9: a.deploy.x-swell: it belongs",
        ":11: b.x-swell: it holds keys",
    ] {
        assert!(why.contains(expected), "{expected}\n{why}");
    }
}

#[test]
fn a_service_may_take_minutes_to_start() {
    for (service, seconds) in [
        ("ports: [{ target: 80, published: '80' }]", 600),
        ("x-swell: { host: a.test }", 600),
        ("x-swell: { ready: { exec: [check] } }", 600),
        ("healthcheck: { test: [CMD, check], interval: 1s }", 600),
        ("healthcheck: { test: [CMD, check], interval: 1s, start_period: 1h }", 3603),
        ("healthcheck: { test: [CMD, check] }, x-swell: { ready: { within: 5s } }", 5),
        ("restart: always", 30),
    ] {
        let (definition, _) = translate(&format!("services: {{ a: {{ {service} }} }}")).remove(0);
        assert_eq!(definition.ready.within().as_secs(), seconds, "{service}");
    }
}

#[test]
fn every_pull_policy_is_read() {
    let hours = |count: u64| PullPolicy::Every(std::time::Duration::from_secs(count * 3600));
    let folder = tempfile::tempdir().unwrap();
    for (written, expected) in [
        ("always", PullPolicy::Always),
        ("never", PullPolicy::Never),
        ("if_not_present", PullPolicy::Missing),
        ("daily", hours(24)),
        ("every_1w2h", hours(170)),
        ("refresh, pull_refresh_after: 3h", hours(3)),
    ] {
        let project =
            project(folder.path(), &format!("services: {{ a: {{ pull_policy: {written} }} }}"), &[]);
        assert_eq!(project.pull_policy(&project.services[0]), expected, "{written}");
    }
}

#[test]
fn a_service_behind_traefik_overlaps_on_the_network_that_both_have() {
    let (definition, _) = translate(
        "services:
  a:
    command: [serve]
    labels: { traefik.http.services.a.loadbalancer.server.port: '3000' }
    networks: { back: {}, front: {} }
  b: { image: 'traefik:v3', networks: { front: {} } }",
    )
    .remove(0);
    let container = definition.container().unwrap();
    assert_eq!(definition.switch_mode(), SwitchMode::Overlap);
    assert_eq!(container.expose, [3000]);
    assert!(container.option_values("--label").any(|label| label == "traefik.docker.network=front"));
}

#[test]
fn a_server_with_tls_is_told_how_to_see_its_clients() {
    let folder = tempfile::tempdir().unwrap();
    for (mode, has_proxy, warning) in [("ingress", true, "mode: host"), ("host", false, "firewall")] {
        let text =
            format!("services: {{ a: {{ ports: [{{ target: 443, published: '443', mode: {mode} }}] }} }}");
        let project = project(folder.path(), &text, &[]);
        let (definition, _) = translate_on(1, &project, &json!({})).remove(0);
        assert!(project.check().unwrap()[0].contains(warning), "{mode}");
        assert_eq!(definition.proxied.len(), usize::from(has_proxy));
    }
}

#[test]
fn a_key_of_the_extension_that_an_override_has_dropped_is_refused_unless_it_is_emptied() {
    let text = "services:\n  a:\n    x-swell: { hooks: { backup: dump }, switch: in_turn }";
    let folder = tempfile::tempdir().unwrap();
    let check = |left: &str| {
        let project = project(folder.path(), text, &[("hooks: { backup: dump }, ", left)]);
        translate_on(1, &project, &json!({}));
        project.check()
    };
    let why = check("").unwrap_err().why;
    assert!(why.contains("dropped `hooks`"), "{why}");
    assert!(check("hooks: '', ").unwrap().is_empty());
}

#[test]
fn from_limits_published_ports_or_is_refused() {
    let tcp = "{ target: 5432, published: '5433' }";
    let both = format!("{tcp}, {{ target: 53, published: '53', protocol: udp }}");
    for (ports, from, expected) in [
        (tcp, "[web, billing, 10.0.0.0/8]", Ok("billing, shop-web, 10.0.0.0/8")),
        (tcp, "'Web, billing'", Ok("billing, shop-web")),
        (tcp, "''", Ok("its own application")),
        (both.as_str(), "{ '5433': web, '53': everyone }", Ok("shop-web")),
        (both.as_str(), "{ '5433': web }", Err("\"53\": everyone")),
        ("{ target: 6379 }", "{}", Err("TCP ports with a fixed number")),
        (tcp, "environment", Ok("its environment")),
        (both.as_str(), "everyone", Ok("")),
        (both.as_str(), "[web]", Err("TCP ports with a fixed number")),
        ("{ target: 80, published: '8000-8009' }", "[web]", Err("TCP ports with a fixed number")),
        (tcp, "{ '5432': [web] }", Err("publishes no port 5432")),
        ("", "[web]", Err("there are none")),
    ] {
        let text =
            format!("services:\n  db: {{ ports: [{ports}], x-swell: {{ from: {from} }} }}\n  web: {{}}");
        let folder = tempfile::tempdir().unwrap();
        let project = project(folder.path(), &text, &[]);
        let (mut db, _) = translate_on(1, &project, &json!({})).remove(0);
        match expected {
            Ok(clients) => {
                project.check().unwrap();
                db.add_ipv6_ports(16);
                let policies = db.ports.iter().map(|port| db.policy_of(port).map(ToString::to_string));
                assert_eq!(Vec::from_iter(policies.map(Option::unwrap_or_default)), [clients; 2], "{from}");
            }
            Err(why) => assert!(project.check().unwrap_err().why.contains(why), "{from}"),
        }
    }
}
