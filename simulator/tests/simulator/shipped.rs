//! Checks that mutations and coverage marks are compiled in only on explicit request, never in a shipped build.

use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// Features that change the core for the simulator's exam.
const EXAM_FEATURES: [&str; 3] = ["mutations", "marks", "exam"];
/// The dependency sections of a `Cargo.toml`.
const SECTIONS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace").to_owned()
}

fn manifests() -> Vec<(String, Table)> {
    let root = workspace();
    let read = |folder: &str| {
        let path = root.join(folder).join("Cargo.toml");
        let text = std::fs::read_to_string(&path).expect("a package's Cargo.toml");
        (folder.to_owned(), text.parse::<Table>().expect("TOML"))
    };
    let (_, workspace) = read(".");
    let members = workspace["workspace"]["members"].as_array().expect("a list of members").clone();
    let members: Vec<&str> = members.iter().filter_map(Value::as_str).collect();
    members.into_iter().chain(["."]).map(read).collect()
}

fn names_exam_feature(value: &Value) -> bool {
    match value {
        Value::String(text) => EXAM_FEATURES.iter().any(|name| text.split('/').any(|part| part == *name)),
        Value::Array(list) => list.iter().any(names_exam_feature),
        Value::Table(table) => table.values().any(names_exam_feature),
        _ => false,
    }
}

#[test]
fn no_dependency_or_default_enables_an_exam_feature() {
    for (package, manifest) in manifests() {
        let in_workspace = manifest.get("workspace").and_then(|workspace| workspace.get("dependencies"));
        let sections = SECTIONS.iter().filter_map(|section| manifest.get(*section)).chain(in_workspace);
        for section in sections {
            assert!(!names_exam_feature(section), "{package}: a dependency enables an exam feature");
        }
        let features = manifest.get("features").and_then(Value::as_table).cloned().unwrap_or_default();
        for (feature, enables) in features {
            let allowed = EXAM_FEATURES.contains(&feature.as_str());
            assert!(
                allowed || !names_exam_feature(&enables),
                "{package}: the feature {feature} enables an exam feature"
            );
        }
    }
}

#[test]
fn exam_targets_require_the_exam_feature() {
    let (_, simulator) = manifests().into_iter().find(|(name, _)| name == "simulator").expect("a member");
    for section in ["bin", "test"] {
        for target in simulator[section].as_array().expect("a list of targets") {
            let name = target["name"].as_str().expect("a name");
            if name.contains("exam") {
                assert!(target.get("required-features").is_some_and(names_exam_feature), "{name}");
            }
        }
    }
}
