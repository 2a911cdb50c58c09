//! The scripts that `swell init` writes: under old and new versions of Ollama, and how a project gets their fixes.

use super::project::begin;
use crate::settings::steps::http;
use crate::support::{Fleet, SWELL, set_mode};

const SCRIPT: &str = "web/ollama-create.sh";
const SCRIPT_OF_0_5: &str = include_str!("../../../project/src/former/ollama-create.sh.0.5.0");
/// These satisfy the validation file.
const WORDS: &str = "Paris Tokyo Thursday seven";
const DEPLOY: &str = "deploy web --yes --plan quick.toml";

/// Returns a fleet with a stand-in for this minor version of Ollama, and a project for it.
fn begin_with_ollama(version: &str) -> Fleet {
    let mut fleet = begin(1);
    fleet.write_all(&[("bin/ollama", include_str!("ollama.py")), ("bin/version", version)]);
    set_mode(fleet.path("bin/ollama"), 0o755);
    let path = std::env::var("PATH").unwrap();
    let command = format!("PATH={}:{path} {SWELL} agent", fleet.path("bin").display());
    fleet.machine_mut(0).program = "env".into();
    fleet.machine_mut(0).command = command;
    fleet.crash_and_restart(0);

    std::fs::remove_dir_all(fleet.path("web")).unwrap();
    fleet.write("web/Modelfile", "FROM *.gguf\n");
    fleet.write("web/a.gguf", format!("GGUF {WORDS}"));
    fleet.ok("init web");
    // No test may add a user to this machine.
    fleet.write("web/component.toml", fleet.read("web/component.toml").replace("\nuser = ", "\n# user = "));
    fleet
}

#[track_caller]
fn assert_answers(fleet: &Fleet, text: &str) {
    let (_, answer) = http(fleet.machine(0).service(), "POST /api/generate", r#"{"model":"web"}"#).unwrap();
    assert!(answer.contains(&format!("\"{text}\"")), "{answer}");
}

#[test]
fn a_model_outlasts_an_update_of_ollama_which_then_builds_a_split_one() {
    let fleet = begin_with_ollama("24");
    fleet.ok(DEPLOY);
    fleet.write("bin/version", "40");
    fleet.ok("component restart web");
    assert_answers(&fleet, WORDS);

    fleet.write("web/b.gguf", "GGUF and more");
    fleet.ok(&format!("{DEPLOY} --release-version 2"));
    assert_answers(&fleet, &format!("{WORDS} and more"));
}

#[test]
fn a_deployment_names_an_outdated_script_and_init_replaces_it_unless_it_is_edited() {
    let fleet = begin_with_ollama("40");
    let current = fleet.read(SCRIPT);
    fleet.says("init web", 0, &["up to date"]);

    let edited = format!("{SCRIPT_OF_0_5}echo built\n");
    fleet.write(SCRIPT, &edited);
    fleet.says("init web", 6, &["ollama-create.sh is outdated", "edited"]);
    assert_eq!(fleet.read(SCRIPT), edited);

    fleet.write(SCRIPT, SCRIPT_OF_0_5.replace('\n', "\r\n"));
    let failed = fleet.run(DEPLOY);
    let error = String::from_utf8_lossy(&failed.stderr);
    assert!(error.contains("`swell init web` has fixes for ollama-create.sh"), "{error}");

    fleet.says("init web", 0, &["updated web/ollama-create.sh"]);
    assert_eq!(fleet.read(SCRIPT), current);
    let text = fleet.ok(DEPLOY);
    assert!(!text.contains("swell init"), "{text}");
    assert_answers(&fleet, WORDS);

    // A build that works says it too.
    let definition = fleet.read("web/component.toml").replace("\"/v1/responses\", \"/v1/messages\", ", "");
    fleet.write("web/component.toml", definition);
    fleet.says(&format!("{DEPLOY} --dry-run"), 0, &["has fixes for component.toml"]);
}
