//! Images and containers, with `docker.sh` as the only program in `PATH`.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use groundswell_running::service::KILL_NOW;
use groundswell_running::service::image::{load, prune};
use groundswell_running::service::runner::Program;
use rustix::process::Signal;
use serde_json::json;

use crate::fixture::{Keeper, SWELL, assert_contains, folder, read, rerun_with, shell, wait_until, write};

fn machine() -> Option<PathBuf> {
    rerun_with("PATH").inspect(|root| write(&root.join("docker"), include_str!("docker.sh")))
}

fn archive(path: PathBuf, files: &[(&str, String)]) -> PathBuf {
    let tree = folder();
    for (name, text) in files {
        write(&tree.path().join(name), text);
    }
    let packed = Command::new("/bin/tar").arg("-cf").arg(&path).arg(".").current_dir(&tree).status();
    assert!(packed.expect("tar").success());
    path
}

fn docker_archive(root: &Path, digit: &str) -> PathBuf {
    let id = digit.repeat(64);
    archive(
        root.join(digit),
        &[("manifest.json", json!([{ "Config": format!("{id}.json") }]).to_string()), ("id", id)],
    )
}

fn oci_archive(root: &Path, digit: &str) -> PathBuf {
    let (id, manifest) = (digit.repeat(64), "f".repeat(64));
    let index = json!({ "manifests": [{ "digest": format!("sha256:{manifest}") }] }).to_string();
    let blob = json!({ "config": { "digest": format!("sha256:{id}") } }).to_string();
    archive(
        root.join(digit),
        &[("index.json", index), (&format!("blobs/sha256/{manifest}"), blob), ("id", id)],
    )
}

async fn wrapped(root: &Path, program: Program) -> Program {
    let mut program = load(&docker_archive(root, "a"), "web", root).await.expect("loaded").wrap(program);
    program.command[0] = SWELL.to_owned();
    program
}

#[tokio::test]
async fn images_are_loaded_once_and_pruned_without_touching_those_of_others() {
    let Some(root) = machine() else { return };
    prune("web", &root, &[]).await;
    assert!(!root.join("calls").exists());
    let foreign = format!("sha256:{} app:latest\n", "c".repeat(64));
    write(&root.join("images"), &foreign);
    let archives = [docker_archive(&root, "a"), oci_archive(&root, "b"), docker_archive(&root, "c")];
    for archive in &archives {
        let first = load(archive, "web", &root).await.expect("loaded");
        assert_eq!(load(archive, "web", &root).await, Ok(first));
    }
    load(&archives[0], "other", &root).await.expect("shared");
    assert_eq!(read(&root.join("calls")).matches("load ").count(), 2);
    let present = || ["a", "b"].map(|digit| read(&root.join("images")).contains(&digit.repeat(64)));
    prune("web", &root, &archives[1..2]).await;
    assert_eq!(present(), [true, true]);
    prune("other", &root, &[]).await;
    assert_eq!(present(), [false, true]);
    prune("web", &root, &[]).await;
    assert_eq!(read(&root.join("images")), foreign);
}

#[tokio::test]
async fn bad_archives_and_a_missing_engine_are_explained() {
    let Some(root) = rerun_with("PATH") else { return };
    let with_manifest = |name, text: &str| archive(root.join(name), &[("manifest.json", text.to_owned())]);
    for (archive, expected) in [
        (SWELL.into(), "no tar file"),
        (with_manifest("1", "["), "manifest.json is damaged"),
        (with_manifest("2", r#"[{"Config":"a"},{"Config":"b"}]"#), "holds 2 images"),
        (with_manifest("3", r#"[{"Config":"--all"}]"#), "SHA-256"),
        (docker_archive(&root, "a"), "needs podman or docker"),
    ] {
        assert_contains(&load(&archive, "web", &root).await.expect_err(expected), expected);
    }
}

#[tokio::test]
async fn each_container_ends_with_its_own_instance() {
    let Some(root) = machine() else { return };
    let program = wrapped(&root, shell(&root, "serve")).await;
    let containers = || root.join("containers").read_dir().expect("containers").count();
    let lost_in_a_power_cut = format!("containers/{}_1.0.0", program.command[4]);
    write(&root.join(lost_in_a_power_cut), "true");
    let instances = [Signal::TERM, KILL_NOW, Signal::KILL].map(|signal| {
        let mut keeper = Keeper::start(&program);
        assert_eq!(keeper.report(), "ready", "{}", keeper.output());
        (keeper, signal)
    });
    assert_eq!(containers(), 3);
    for (left, (keeper, signal)) in instances.into_iter().enumerate().rev() {
        keeper.signal(signal);
        assert_eq!(keeper.finish().is_ok(), signal == Signal::TERM);
        wait_until(|| containers() == left);
    }
}

#[tokio::test]
async fn a_definition_applies_to_the_container_and_not_to_the_engine() {
    let Some(root) = machine() else { return };
    let mut program = Program { notify_within: Some(Duration::from_secs(5)), ..shell(&root, "--privileged") };
    program.environment.insert("FROM_RELEASE".into(), "confidential".into());
    program.sandbox.capabilities = Some(vec!["CAP_CHOWN".into()]);
    program.sandbox.read_only_root = true;
    program.sandbox.writable = vec!["/srv/a,b".into()];
    program.resources.memory_max = Some(1000);
    let mut keeper = Keeper::start(&wrapped(&root, program).await);
    wait_until(|| read(&root.join("calls")).contains("start --attach"));
    let calls = read(&root.join("calls"));
    for option in [
        "--pull=never",
        "--read-only",
        "--cap-drop=ALL --cap-add=CAP_CHOWN",
        "--memory=1000",
        "\"target=/srv/a,b\" ",
    ] {
        assert_contains(&calls, option);
    }
    assert_contains(&calls, &format!("-- {} /bin/sh -c --privileged\n", "a".repeat(64)));
    assert!(!calls.contains("confidential"), "{calls}");
    assert_contains(&read(&root.join("environment")), "FROM_RELEASE=confidential\n");

    let (before, _) = calls.split_once("\",\"target=/run/swell/notify").expect("a mounted socket");
    let (_, socket) = before.rsplit_once("source=").expect("its source");
    UnixDatagram::unbound().and_then(|sender| sender.send_to(b"READY=1", socket)).expect("sent");
    assert_eq!(keeper.report(), "ready");
}
