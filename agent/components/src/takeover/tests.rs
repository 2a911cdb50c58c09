//! What is found of a project among made-up containers and volumes.

use std::fs;
use std::path::Path;

use groundswell_api::takeover::{Origin, Project, Service, StateVolume, Survey};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::image::foreign::{Container, Inventory, Mount, Volume};

use super::findings::{Findings, summarise};

fn survey(root: &Path, origin: Origin, containers: Vec<Container>, volumes: Vec<Volume>) -> Survey {
    let component = ComponentName::new("shop-db").unwrap();
    let mut findings = Findings { newcomers: [component.clone()].into(), ..Findings::default() };
    let volume =
        StateVolume { owner: component.clone(), name: "data".into(), target: "/data".into(), origin };
    let service =
        Service { name: "db".into(), component, volumes: vec![volume], machine_targets: Vec::new() };
    let project = Project { name: "shop".into(), services: vec![service] };
    findings.compare(&root.join("agent"), &project, &Inventory { containers, volumes });
    findings.survey
}

fn named() -> Origin {
    Origin::usual("shop", "data")
}

fn volume(root: &Path, folder: &str) -> Volume {
    fs::create_dir_all(root.join(folder)).unwrap();
    Volume { name: "shop_data".into(), path: root.join(folder).display().to_string(), is_plain_folder: true }
}

fn container(project: &str, volume: Volume) -> Container {
    Container {
        id: project.into(),
        name: format!("{project}-db-1"),
        project: Some(project.into()),
        service: "db".into(),
        is_running: true,
        mounts: vec![Mount {
            name: volume.name,
            path: volume.path,
            target: "/data".into(),
            is_writable: true,
        }],
        ..Container::default()
    }
}

#[test]
fn only_a_container_decides_between_two_engines_with_the_same_volume() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let both = || vec![volume(root, "podman"), volume(root, "docker")];
    assert!(survey(root, named(), vec![], both()).obstacles[0].contains("could be any of"));
    let found = survey(root, named(), vec![container("shop", volume(root, "docker"))], both());
    assert!(found.obstacles.is_empty() && found.originals[0].path.ends_with("docker"));
}

#[test]
fn what_cannot_be_copied_safely_is_an_obstacle() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let obstacle = |containers, volume| survey(root, named(), containers, vec![volume]).obstacles.concat();
    assert!(
        obstacle(vec![container("blog", volume(root, "a"))], volume(root, "a")).contains("blog-db-1 uses")
    );
    assert!(
        obstacle(vec![], Volume { is_plain_folder: false, ..volume(root, "a") }).contains("other storage")
    );
    assert!(obstacle(vec![], volume(root, "agent/keys")).contains("the agent's own data"));
}

#[test]
fn what_is_not_found_is_said() {
    let folder = tempfile::tempdir().unwrap();
    let find = |origin| survey(folder.path(), origin, vec![], vec![]);
    assert_eq!(find(named()), Survey::default());
    assert_eq!(find(Origin::External("photos".into())).missing, ["photos"]);
    assert!(find(Origin::Folder("./data".into())).notes[0].contains("docker compose create"));
}

#[test]
fn data_in_the_state_is_replaced_only_while_compose_runs() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    fs::create_dir_all(root.join("agent/state/shop-db/volumes/data")).unwrap();
    assert!(!survey(root, named(), vec![], vec![volume(root, "a")]).needs_decision());
    let found = survey(root, Origin::Anonymous, vec![container("shop", volume(root, "a"))], vec![]);
    assert!(found.originals.len() == 1 && found.notes[0].contains("set aside"));
}

#[test]
fn written_paths_leave_out_mount_points_and_what_is_transient() {
    let folder = tempfile::tempdir().unwrap();
    let paths = [
        "/app",
        "/app/db.sqlite",
        "/data",
        "/tmp/x",
        "/sbin",
        "/sbin/docker-init",
        "/var/www/uploads/secret.pdf",
    ]
    .map(String::from);
    assert_eq!(
        summarise(&paths, &container("shop", volume(folder.path(), "a"))),
        "/app/db.sqlite, /var/www/uploads"
    );
}
