//! Packages with the real dpkg, in a root folder and database of the test's own. Needs root and dpkg 1.21.10.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use groundswell_running::service::package::{self, find_replaced, install_command};
use groundswell_running::service::runner::Program;
use rustix::fs::{FlockOperation, fcntl_lock};

use super::fixture::{Keeper, assert_contains, rerun_with, write};
use crate::support::{SWELL, assert_root, read, until};

struct Root(PathBuf);

impl Root {
    /// `None` in the first run of a test, which has then passed in a second one.
    fn new() -> Option<Self> {
        assert_root();
        // An older dpkg ignores DPKG_ROOT, and would change the machine.
        let is_recent = "dpkg --compare-versions \"$(dpkg --robot --version)\" ge 1.21.10";
        let compared = Command::new("sh").args(["-c", is_recent]).status().expect("a shell");
        assert!(compared.success(), "this test needs dpkg 1.21.10 or later");
        let root = rerun_with("DPKG_ROOT")?;
        write(&root.join("var/lib/dpkg/status"), "");
        write(&root.join("var/log/dpkg.log"), "");
        Some(Self(root))
    }

    /// It writes its version to `/opt/NAME` and the conffile `/etc/NAME`. With the script `# takes OTHER` it also has
    /// `/opt/OTHER`.
    fn package(&self, name: &str, version: &str, fields: &str, postinst: &str) -> PathBuf {
        let tree = self.0.join(format!("{name} {version}"));
        let architecture = if fields.contains("Architecture") { "" } else { "Architecture: all\n" };
        let control = format!(
            "Package: {name}\nVersion: {version}\nMaintainer: m\nDescription: d\n{architecture}{fields}\n"
        );
        write(&tree.join("DEBIAN/control"), &control);
        write(&tree.join("DEBIAN/postinst"), &format!("#!/bin/sh -e\n{postinst}\n"));
        write(&tree.join("DEBIAN/conffiles"), &format!("/etc/{name}\n"));
        write(&tree.join("etc").join(name), version);
        write(&tree.join("opt").join(name), version);
        if let Some(other) = postinst.strip_prefix("# takes ") {
            write(&tree.join("opt").join(other), name);
        }
        let built = Command::new("dpkg-deb").arg("--build").arg(&tree).output().expect("dpkg-deb");
        assert!(built.status.success(), "{built:?}");
        tree.with_added_extension("deb")
    }

    fn install(&self, files: &[PathBuf]) -> Keeper {
        self.switch(&[], files)
    }

    fn switch(&self, leaving: &[PathBuf], files: &[PathBuf]) -> Keeper {
        let mut program =
            Program { slot: self.0.clone(), command: install_command(files, leaving), ..Program::default() };
        program.command[0] = SWELL.to_owned();
        program.environment.insert("DPKG_ROOT".into(), self.0.display().to_string());
        program.environment.insert("DPKG_FORCE".into(), "script-chrootless".into());
        Keeper::start(&program)
    }
}

/// Returns why the files are refused, if they are.
async fn refusal_of(files: &[PathBuf]) -> Option<String> {
    package::check(files, &[]).await.err().map(|error| error.to_string())
}

#[test]
#[ignore = "needs root and dpkg"]
fn goes_forward_and_back_keeping_edited_settings_and_starting_nothing() {
    let Some(root) = Root::new() else { return };
    let old = [root.package("app", "1", "", "deb-systemd-invoke; invoke-rc.d")];
    root.install(&old).finish().expect("the real starters would refuse these calls");
    write(&root.0.join("etc/app"), "edited");
    let new = [root.package("lib", "1", "", ""), root.package("app", "2", "Pre-Depends: lib", "")];
    root.install(&new).finish().expect("updated");
    assert_eq!(read(root.0.join("opt/app")), "2");
    root.install(&[root.package("app", "3", "", "exit 1")]).finish().expect_err("its script fails");
    root.install(&old).finish().expect("back");
    assert_eq!([read(root.0.join("opt/app")), read(root.0.join("etc/app"))], ["1", "edited"]);
}

#[test]
#[ignore = "needs root and dpkg"]
fn waits_for_the_lock_and_recovers_from_a_kill() {
    let Some(root) = Root::new() else { return };
    let lock = File::create(root.0.join("var/lib/dpkg/lock-frontend")).expect("a file");
    fcntl_lock(&lock, FlockOperation::LockExclusive).expect("locked");
    let hangs_once = "if mkdir $DPKG_ROOT/hung; then sleep 60; fi";
    let first = root.install(&[
        root.package("lib", "1", "", hangs_once),
        root.package("app", "2", "Depends: lib", "sleep 99"),
    ]);
    until("its wait for the lock", || first.output().contains("waiting for another package manager"));
    drop(lock);
    until("the script that hangs", || root.0.join("hung").exists());
    drop(first);
    root.install(&[root.package("app", "1", "Depends: lib", "")]).finish().expect("recovered");
    assert_eq!(read(root.0.join("var/lib/dpkg/status")).matches("install ok installed").count(), 2);
}

#[tokio::test]
#[ignore = "needs root and dpkg"]
async fn check_names_what_would_fail() {
    let Some(root) = Root::new() else { return };
    let present = [
        root.package("lib", "1.10", "Provides: api (= 3), mta", ""),
        root.package("user", "1", "Depends: lib (<< 2)", ""),
    ];
    assert_eq!(refusal_of(&present).await, None);
    root.install(&present).finish().expect("installed");
    let good = [root.package("app", "1", "Depends: absent|lib(>=1.9),\n api (>= 3), mta", "")];
    assert_eq!(refusal_of(&good).await, None);
    for (name, fields, expected) in [
        ("app", "Depends: lib(>=2), absent", "app needs lib (>= 2), app needs absent"),
        ("app", "Pre-Depends: mta (>= 1)", "app needs mta"),
        ("app", "Architecture: m68k", "built for m68k"),
        ("lib", "", "the installed user needs lib (<< 2)"),
    ] {
        assert_contains(&refusal_of(&[root.package(name, "2", fields, "")]).await.expect(expected), expected);
    }
    assert_contains(
        &refusal_of(&[good[0].clone(), good[0].clone()]).await.expect("twice"),
        "two files of app",
    );
    let status = root.0.join("var/lib/dpkg/status");
    write(&status, &read(&status).replace("install ok", "hold ok"));
    assert_contains(&refusal_of(&present).await.expect("held"), "lib is on hold");
    let bytes = fs::read(&good[0]).expect("the package");
    for length in [0, bytes.len() - 40] {
        fs::write(&good[0], &bytes[..length]).expect("cut");
        assert_contains(&refusal_of(&good).await.expect("cut"), "no valid Debian package");
    }
}

#[tokio::test]
#[ignore = "needs root and dpkg"]
async fn no_other_package_is_broken_removed_or_robbed() {
    let Some(root) = Root::new() else { return };
    let other = root.package("other", "1", "Provides: mta\nBreaks: app (>= 9)", "");
    root.install(&[other]).finish().expect("installed");
    let before = read(root.0.join("var/lib/dpkg/status"));
    for (version, fields, script, expected) in [
        ("1", "Breaks: other (<< 2)", "", "app 1 breaks other 1"),
        ("2", "Conflicts: mta\nReplaces: mta", "", "app 2 conflicts with other 1"),
        ("3", "Replaces: other", "# takes other", "app would take /opt/other from the installed other"),
        ("9", "", "", "other 1 breaks app 9"),
    ] {
        let files = [root.package("app", version, fields, script)];
        assert_contains(&refusal_of(&files).await.expect(expected), expected);
        assert_contains(&root.install(&files).finish().expect_err(expected), expected);
    }
    assert_eq!(read(root.0.join("var/lib/dpkg/status")), before);
    let harmless = root.package("app", "4", "Breaks: other (<< 1), mta (<< 5)\nReplaces: other", "");
    assert_eq!(refusal_of(&[harmless]).await, None);
    let together = [root.package("app", "5", "Breaks: other (<< 2)", ""), root.package("other", "2", "", "")];
    assert_eq!(refusal_of(&together).await, None);
    root.install(&together).finish().expect("both at once");
}

#[tokio::test]
#[ignore = "needs root and dpkg"]
async fn a_renamed_or_split_package_goes_forward_and_back_and_a_replaced_one_is_noticed() {
    let Some(root) = Root::new() else { return };
    let old = [root.package("app", "1", "", "# takes data")];
    let renamed = vec![root.package("shop", "2", "Conflicts: app\nReplaces: app", "")];
    let split = vec![
        root.package("data", "2", "Breaks: app (<< 2)\nReplaces: app (<< 2)", ""),
        root.package("app", "2", "Depends: data", ""),
    ];
    root.install(&old).finish().expect("installed");
    for (new, expected) in [(renamed, "app 1 was removed"), (split, "app 1 was replaced by 2")] {
        package::check(&new, &old).await.expect("allowed");
        root.switch(&old, &new).finish().expect("forward");
        assert_contains(&find_replaced(&old).await.expect("compared").expect(expected), expected);
        root.switch(&new, &old).finish().expect("back");
        assert_eq!(find_replaced(&old).await.expect("compared"), None);
        assert_eq!(read(root.0.join("opt/data")), "app");
        assert_eq!(read(root.0.join("var/lib/dpkg/status")).matches(" installed").count(), 1);
    }
}
