//! Keys in a git work tree.

use std::fs;
use std::process::Command;

use crate::support::Workspace;

fn git(workspace: &Workspace, line: &str) {
    let output = Command::new("git").args(line.split(' ')).current_dir(workspace.path("shop")).output();
    let output = output.expect("git runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn git_clean_never_deletes_the_only_copy_of_the_keys() {
    let workspace = Workspace::new();
    workspace.write("shop/README", "");
    git(&workspace, "init");
    let founded = workspace.json("fleet init --name shop --dir shop/fleet");
    let spare = founded["spare_keys"].as_str().expect("a spare");
    let key = workspace.ok("fleet key shop/fleet/secrets.key");
    git(&workspace, "add .");

    git(&workspace, "clean -fdx");
    assert_eq!(workspace.ok("fleet key shop/fleet/keys/secrets.key"), key);
    workspace.says(&format!("doctor --dir shop/fleet --keys-backup {spare}"), 1, &["the backup has no copy"]);

    git(&workspace, "clean -ffdx");
    workspace.says("fleet token --dir shop/fleet", 4, &[&format!("mv {spare} shop/fleet/keys")]);
    fs::rename(spare, workspace.path("shop/fleet/keys")).expect("moved back");
    workspace.ok("fleet rotate --dir shop/fleet");
    assert_eq!(workspace.ok("fleet key shop/fleet/secrets.key"), key);
}
