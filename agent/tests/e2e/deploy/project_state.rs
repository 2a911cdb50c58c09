//! A folder inside the project is state, which all of an application's programs share.

use super::project::begin;
use crate::support::{read, until};

const DEFINITION: &str = "
name = 'shop'
run = ['sh', 'work.sh']
build.files = ['.', 'public/media/logo']
state = { project_folders = ['./public/media/'], project_files = ['rows'] }
hooks.migrate = ['sh', '-c', 'cat public/media/logo >> rows']
processes.clock = { run = ['sh', 'work.sh'], exclusive = true }
";
/// It stays in the folder, so it would write to a deleted one if a restore did not restart it.
const WORK: &str = "cd public/media; while true; do touch $SWELL_COMPONENT-$SWELL_VERSION; sleep 0.2; done";

#[test]
fn a_folder_of_the_project_outlasts_versions_and_is_restored() {
    let fleet = begin(1);
    let state = fleet.machine(0).data("state/shop");
    let media = state.join("public/media");
    fleet.write_all(&[
        ("shop/component.toml", DEFINITION),
        ("shop/work.sh", WORK),
        ("shop/public/media/local", ""),
    ]);
    for version in ["1", "2"] {
        fleet.write("shop/public/media/logo", version);
        let deploy = format!("deploy shop --yes --plan quick.toml --release-version {version}");
        fleet.says(&deploy, 0, &["leaves out public/media/local"]);
    }
    assert_eq!(read(state.join("rows")), "12");
    assert!(media.join("shop-clock-1").exists() && !media.join("local").exists());

    std::fs::write(media.join("late"), "").unwrap();
    fleet.exits("snapshot restore shop 1 --yes", 0);
    assert!(!media.join("late").exists());
    until("the worker to write to the restored folder", || media.join("shop-clock-2").exists());

    fleet.exits("rollback shop --yes", 0);
    until("the shipped file of version 1", || read(media.join("logo")) == "1");
    assert!(media.join("shop-clock-2").exists());
}
