//! Goes through the Compose specification key by key: each is honoured, or named in a warning or a refusal.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Map, Value, json};

use super::tests::{project, translate_on};

/// A project that has every table of `specification.yaml`.
const PROJECT: &str = "
services:
  a:
    configs: [{ source: text }]
    secrets: [{ source: text }]
    depends_on: { b: {} }
    deploy:
      placement: {}
      restart_policy: {}
      resources: { limits: {}, reservations: { devices: [{ capabilities: [gpu] }] } }
    devices: [{ source: /dev/a }]
    gpus: [{ count: 1 }]
    healthcheck: { test: [CMD, a] }
    networks: { first: {}, second: {} }
    ports: [{ target: 80, published: '80' }]
    volumes:
      - { type: volume, source: data, target: /data, volume: {} }
      - { type: bind, source: /run/a, target: /srv, bind: {} }
      - { type: tmpfs, target: /tmp, tmpfs: {} }
  b:
    networks: { first: {} }
networks: { first: { ipam: {} } }
volumes: { data: {} }
configs: { text: { content: a } }
secrets: { text: { content: a } }
";

#[derive(PartialEq)]
struct Outcome {
    effects: String,
    remarks: String,
}

fn tables() -> BTreeMap<String, Map<String, Value>> {
    serde_saphyr::from_str(include_str!("specification.yaml")).unwrap()
}

/// Translates the project with one more key in one of its tables.
fn outcome_with(folder: &Path, table: &str, key: &str, value: Value) -> Outcome {
    let mut model: Value = serde_saphyr::from_str(PROJECT).unwrap();
    model.pointer_mut(table).expect(table)[key] = value;
    let project = project(folder, &model.to_string(), &[]);

    let mut effects = String::new();
    for (service, (_, own)) in project.services.iter().zip(translate_on(1, &project, &json!({}))) {
        let policy = project.pull_policy(service);
        effects += &format!("{:?}", (own.definition, own.values, own.follows, &service.placement, policy));
    }
    let mut remarks = project.lines(&project.findings.refusals);
    remarks.extend(project.lines(&project.findings.notes));
    Outcome { effects, remarks: remarks.join("\n") }
}

#[test]
fn no_key_of_the_specification_is_lost_in_silence() {
    let folder = tempfile::tempdir().unwrap();
    let usual = outcome_with(folder.path(), "/services/a", "x-other-tool", json!(1));
    assert_eq!(usual.remarks, "");

    let mut lost = Vec::new();
    for (table, keys) in tables() {
        for (key, value) in keys {
            if outcome_with(folder.path(), &table, &key, value) == usual {
                lost.push(format!("{table}/{key}"));
            }
        }
    }
    assert!(lost.is_empty(), "{lost:?}");
}

#[test]
fn an_unknown_key_is_named_in_every_table() {
    let folder = tempfile::tempdir().unwrap();
    for table in tables().keys() {
        for value in [json!("a"), json!(false)] {
            let remarks = outcome_with(folder.path(), table, "not_yet_invented", value).remarks;
            assert!(remarks.contains("not_yet_invented"), "{table}: {remarks}");
        }
    }
}
