//! A fault in a machine's own setup is named, and counts against no release.

use std::path::PathBuf;
use std::process::Command;

use crate::support::{Fleet, SLEEPS, assert_root, component};

/// A folder that is mounted on itself until this is dropped.
struct BindMount(PathBuf);

impl BindMount {
    fn mount(&self, options: &str) {
        let status = Command::new("mount").args(["-o", options]).args([&self.0, &self.0]).status();
        assert!(status.expect("mount runs").success());
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs root"]
fn a_release_waits_while_the_data_directory_is_noexec() {
    assert_root();
    let fleet = Fleet::running(1, &component("web"));
    let data = BindMount(fleet.data(""));
    data.mount("bind,noexec");
    fleet.says("doctor", 1, &["mounted noexec", "remount,bind,exec"]);
    fleet.publish("web", "1", SLEEPS, "");
    fleet.until_prints("status", "noexec");

    data.mount("remount,bind,exec");
    fleet.until_confirmed("web", "1");
}
