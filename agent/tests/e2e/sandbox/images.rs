//! Images and containers, with `docker.sh` as the only program in `PATH`.

use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use groundswell_release::definition::Definition;
use groundswell_release::image::sha256;
use groundswell_running::service::KILL_NOW;
use groundswell_running::service::image::{
    Engine, LoadError, Role, Serving, Setup, load, on_machine, prune, wrap,
};
use groundswell_running::service::runner::Program;
use rustix::process::Signal;
use serde_json::json;

use super::fixture::{Keeper, assert_contains, folder, rerun_with, shell, write};
use crate::support::{SWELL, read, until};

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

/// Every image has the layer `base`, and its name as another.
fn config_of(name: &str) -> String {
    let layers = ["base", name].map(|layer| format!("sha256:{}", sha256(layer.as_bytes())));
    json!({ "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": layers } }).to_string()
}

fn id_of(name: &str) -> String {
    sha256(config_of(name).as_bytes())
}

fn docker_archive(root: &Path, name: &str) -> PathBuf {
    let manifest =
        json!([{ "Config": "c.json", "RepoTags": ["app:latest"], "Layers": ["1.tar", "2.tar"] }]).to_string();
    let files = [
        ("manifest.json", manifest),
        ("c.json", config_of(name)),
        ("1.tar", "base".into()),
        ("2.tar", name.into()),
    ];
    archive(root.join(name), &files)
}

fn oci_archive(root: &Path, name: &str) -> PathBuf {
    let named = |text: &str| json!({ "digest": format!("sha256:{}", sha256(text.as_bytes())) });
    let manifest =
        json!({ "config": named(&config_of(name)), "layers": [named("base"), named(name)] }).to_string();
    let blobs = [manifest.clone(), config_of(name), "base".into(), name.into()];
    let blobs = blobs.map(|text| (format!("blobs/sha256/{}", sha256(text.as_bytes())), text));
    let mut files: Vec<_> = blobs.iter().map(|(path, text)| (path.as_str(), text.clone())).collect();
    files.push(("index.json", json!({ "manifests": [named(&manifest)] }).to_string()));
    archive(root.join(name), &files)
}

async fn wrapped(root: &Path, program: Program) -> Program {
    let id = load(&docker_archive(root, "a"), "web", root).await.expect("loaded");
    let mut program = wrap(&Engine::of("web", root), &id, program);
    program.command[0] = SWELL.to_owned();
    program
}

#[track_caller]
fn assert_blames_the_machine(loaded: Result<String, LoadError>, expected: &str) {
    let error = loaded.expect_err(expected);
    assert!(error.is_local_problem(), "{error}");
    assert_contains(&error.to_string(), expected);
}

#[tokio::test]
async fn images_are_loaded_once_and_pruned_without_touching_those_of_others() {
    let Some(root) = machine() else { return };
    prune("web", &root, Vec::new()).await;
    assert!(!root.join("calls").exists());
    // The archives name its tag too.
    let foreign = format!("sha256:{} app:latest\n", id_of("c"));
    write(&root.join("images"), &foreign);
    let archives = [docker_archive(&root, "a"), oci_archive(&root, "b"), docker_archive(&root, "c")];
    for archive in &archives {
        let first = load(archive, "web", &root).await.expect("loaded");
        assert_eq!(load(archive, "web", &root).await.expect("loaded again"), first);
    }
    load(&archives[0], "other", &root).await.expect("shared");
    // The second goes without its base.
    assert_eq!(read(root.join("layers-sent")), "2\n1\n");
    let present = || ["a", "b"].map(|name| read(root.join("images")).contains(&id_of(name)));
    prune("web", &root, archives[1..2].to_vec()).await;
    assert_eq!(present(), [true, true]);
    prune("other", &root, Vec::new()).await;
    assert_eq!(present(), [false, true]);
    prune("web", &root, Vec::new()).await;
    assert_eq!(read(root.join("images")), foreign);
}

#[tokio::test]
async fn an_engine_that_is_down_full_or_old_is_not_held_against_the_image() {
    let Some(root) = machine() else { return };
    let archive = docker_archive(&root, "a");
    for (trouble, expected) in [("is-down", "the container engine is down"), ("is-full", "no space left")] {
        write(&root.join(trouble), "");
        assert_blames_the_machine(load(&archive, "web", &root).await, expected);
        std::fs::remove_file(root.join(trouble)).expect("removed");
    }
    std::fs::rename(root.join("docker"), root.join("podman")).expect("renamed");
    assert_blames_the_machine(load(&archive, "web", &root).await, "podman 3.4.4 is too old");
}

#[tokio::test]
async fn a_second_engine_does_not_replace_the_one_in_use() {
    let Some(root) = machine() else { return };
    load(&docker_archive(&root, "a"), "web", &root).await.expect("loaded");
    let docker = Engine::of("other", &root);
    write(&root.join("podman"), include_str!("docker.sh"));
    assert_eq!(Engine::of("other", &root), docker);
    std::fs::remove_file(root.join("docker")).expect("removed");
    assert!(Engine::of("other", &root).is_installed());
}

#[tokio::test]
async fn docker_as_a_snap_is_not_held_against_the_image() {
    let Some(root) = machine() else { return };
    std::fs::rename(root.join("docker"), root.join("snap")).expect("renamed");
    symlink("snap", root.join("docker")).expect("linked");
    assert_blames_the_machine(load(&docker_archive(&root, "a"), "web", &root).await, "installed as a snap");
}

#[tokio::test]
async fn bad_archives_and_a_missing_engine_are_explained() {
    let Some(root) = rerun_with("PATH") else { return };
    let with_manifest = |name, text: &str| archive(root.join(name), &[("manifest.json", text.to_owned())]);
    for (archive, expected) in [
        (SWELL.into(), "no tar file"),
        (with_manifest("1", "["), "manifest.json is damaged"),
        (with_manifest("2", r#"[{"Config":"--all"}]"#), "no complete image"),
        (docker_archive(&root, "a"), "needs podman or docker"),
    ] {
        assert_contains(&load(&archive, "web", &root).await.expect_err(expected).to_string(), expected);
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
        until("the end of its container", || containers() == left);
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
    until("the engine's call", || read(root.join("calls")).contains("start --attach"));
    let calls = read(root.join("calls"));
    for option in [
        "--pull=never",
        "--read-only",
        "--stop-timeout=",
        "--cap-drop=ALL --cap-add=CAP_CHOWN",
        "--memory=1000",
        "\"target=/srv/a,b\" ",
    ] {
        assert_contains(&calls, option);
    }
    assert_contains(&calls, &format!("-- {} /bin/sh -c --privileged\n", id_of("a")));
    assert!(!calls.contains("confidential"), "{calls}");
    assert_contains(&read(root.join("environment")), "FROM_RELEASE=confidential\n");

    let (before, _) = calls.split_once(":/run/swell/notify:rw,z").expect("a mounted socket");
    let (_, socket) = before.rsplit_once("--volume=").expect("its source");
    UnixDatagram::unbound().and_then(|sender| sender.send_to(b"READY=1", socket)).expect("sent");
    assert_eq!(keeper.report(), "ready");
}

#[tokio::test]
async fn a_kept_container_is_started_again_until_its_values_or_its_version_go() {
    let Some(root) = machine() else { return };
    let archive = docker_archive(&root, "a.tar");
    let definition = Definition::parse("image = 'a.tar'\ncontainer.keeps_files = true").expect("valid");
    let mut setup = Setup::of(&definition, "web", &root).expect("a container");
    setup.role = Role::Service(Serving::of(&definition, definition.container().expect("one"), String::clone));
    let secrets = [("key".to_owned(), root.join("key"))].into();
    let container = Some(Box::new(setup));
    let mut program = on_machine(Program { container, secrets, ..shell(&root, "serve") });
    program.command[0] = SWELL.to_owned();

    let created = || read(root.join("calls")).matches("create --name").count();
    let containers = || root.join("containers").read_dir().expect("containers").count();
    let run_until = |signal| {
        let mut keeper = Keeper::start(&program);
        assert_eq!(keeper.report(), "ready", "{}", keeper.output());
        keeper.signal(signal);
        let _ = keeper.finish();
    };
    write(&root.join("key"), "first");
    for signal in [Signal::TERM, KILL_NOW, Signal::TERM] {
        run_until(signal);
        prune("web", &root, vec![archive.clone()]).await;
        assert_eq!([created(), containers()], [1, 1]);
    }

    write(&root.join("key"), "second");
    run_until(Signal::TERM);
    prune("web", &root, vec![archive]).await;
    assert_eq!([created(), containers()], [2, 1]);
    prune("web", &root, Vec::new()).await;
    assert_eq!(containers(), 0);
}

#[test]
fn a_link_that_a_container_has_left_is_not_mounted_at_its_next_start() {
    let Some(root) = machine() else { return };
    docker_archive(&root, "a.tar");
    write(&root.join("in-image/data/seed"), "from the image");
    write(&root.join("private/key"), "secret");
    let uploads = root.join("uploads");
    let volumes = format!("['data:/data', '{0}:/uploads', '{0}/media:/media']", uploads.display());
    let definition =
        Definition::parse(&format!("image = 'a.tar'\n[container]\nvolumes = {volumes}")).expect("valid");
    let container = Setup::of(&definition, "web", &root).map(Box::new);
    let mut program = on_machine(Program { container, ..shell(&root, "serve") });
    program.command[0] = SWELL.to_owned();

    let keeper = Keeper::start(&program);
    until("the engine's call", || read(root.join("calls")).contains("start --attach"));
    assert_eq!(read(root.join("state/web/volumes/data/seed")), "from the image");
    keeper.signal(Signal::TERM);
    let _ = keeper.finish();

    std::fs::remove_dir(uploads.join("media")).expect("the start has created it");
    symlink(root.join("private"), uploads.join("media")).expect("linked");
    assert_contains(&Keeper::start(&program).finish().expect_err("refused"), "is a symbolic link");
}
