//! Injects a crash or a full disk at every step of each slot operation.

use std::fmt::Debug;
use std::path::PathBuf;
use std::time::Instant;

use tempfile::TempDir;

use super::super::disk::DiskStep;
use super::injection::{Failure, with_failure};
use super::*;

/// Three versions: the first is active and the anchor, the second is staged, the third is not.
struct CrashScenario {
    dir: TempDir,
    versions: [Version; 3],
    delta: Vec<u8>,
}

impl CrashScenario {
    fn new() -> Self {
        // Prefer tmpfs: there are thousands of steps, and only their order matters.
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempdir()).unwrap();
        let versions = [1, 2, 3].map(|number| Version::sized(number, 40_000, 20_000));
        let delta = versions[2].delta_from(&versions[0]);
        let scenario = Self { dir, versions, delta };
        scenario.set_up();
        scenario
    }

    /// Resets the slots to the initial state.
    fn set_up(&self) {
        let component = open(&self.dir);
        for version in &self.versions[..2] {
            version.stage_by_chunks(&component).unwrap();
        }
        component.deactivate().unwrap();
        let _ = fs::remove_file(self.dir.path().join("components/web/previous"));
        component.activate(&self.versions[0].digest).unwrap();
        component.set_anchor(&self.versions[0].digest).unwrap();
        component.remove_unused(&[self.versions[1].digest], Instant::now()).unwrap();
    }

    /// Runs `act` with a failure at each step in turn, then reopens and checks the slots.
    fn fail_at_each_step<E: Debug>(&self, failure: Failure, act: impl Fn(&Component) -> Result<(), E>) {
        for at in 0.. {
            let component = open(&self.dir);
            let (done, _) = with_failure(Some((at, failure)), || act(&component));
            if failure == Failure::Full {
                self.check(&component);
            }
            drop(component);
            self.check(&open(&self.dir));
            // Success alone does not end the loop, since `act` may have tolerated the failure.
            let is_past_last_step = done.is_ok() && at > 0 && !self.reaches_step(at, &act);
            if is_past_last_step {
                return;
            }
            // A retry must succeed.
            act(&open(&self.dir)).unwrap();
            self.check(&open(&self.dir));
            self.set_up();
        }
    }

    /// Whether `act`, run from the initial state, has a step number `at`.
    fn reaches_step<E>(&self, at: usize, act: &impl Fn(&Component) -> Result<(), E>) -> bool {
        self.set_up();
        let component = open(&self.dir);
        let (_, trace) = with_failure(None, || act(&component));
        self.set_up();
        trace.len() > at
    }

    /// The invariant: a good slot is active, and every visible slot is intact.
    fn check(&self, component: &Component) {
        let active = component.active().expect("a slot is active");
        assert!(active.tree == self.versions[0].digest || active.tree == self.versions[1].digest);
        assert_eq!(component.anchor().unwrap().tree, self.versions[0].digest);
        for slot in component.slots() {
            let version = self.versions.iter().find(|version| version.digest == slot.tree).unwrap();
            version.assert_in(&slot.path);
        }
    }

    fn inject_crash_and_full_disk<E: Debug>(&self, act: impl Fn(&Component) -> Result<(), E>) {
        self.fail_at_each_step(Failure::Crash, &act);
        self.fail_at_each_step(Failure::Full, &act);
    }
}

#[test]
fn staging_by_chunks_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    scenario
        .inject_crash_and_full_disk(|component| scenario.versions[2].stage_by_chunks(component).map(drop));
}

#[test]
fn staging_by_delta_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    let [one, _, three] = &scenario.versions;
    scenario.inject_crash_and_full_disk(|component| {
        three.stage_by_delta(component, &one.digest, &scenario.delta).map(drop)
    });
}

#[test]
fn switching_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    let [one, two, _] = &scenario.versions;
    scenario.inject_crash_and_full_disk(|component| {
        component.activate(&two.digest)?;
        let links = [component.active(), component.previous()].map(|slot| slot.unwrap().tree);
        assert_eq!(links, [two.digest, one.digest]);
        Ok::<_, SlotError>(())
    });
    scenario.inject_crash_and_full_disk(|component| {
        component.activate(&two.digest)?;
        let back = component.revert()?;
        assert_eq!(back.tree, one.digest);
        Ok::<_, SlotError>(())
    });
}

#[test]
fn removing_slots_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    scenario.inject_crash_and_full_disk(|component| component.remove_unused(&[], Instant::now()).map(drop));
}

#[test]
fn replacing_a_damaged_slot_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    let one = &scenario.versions[0];
    scenario.fail_at_each_step(Failure::Crash, |component| {
        let path = component.active().unwrap().path;
        fs::write(path.join("stranger"), "").unwrap();
        assert!(component.verify(&one.digest).is_err());
        let done = one.stage_by_chunks(component).map(drop);
        let _ = fs::remove_file(path.join("stranger"));
        done
    });
}

#[test]
fn opening_survives_failure_at_any_step() {
    let scenario = CrashScenario::new();
    let slots = scenario.dir.path().join("components/web/slots");
    scenario.inject_crash_and_full_disk(|_| {
        fs::create_dir_all(slots.join("staging-0123456789abcdef")).unwrap();
        fs::create_dir_all(slots.join("0123456789abcdef")).unwrap();
        let opened =
            Slots::open(&scenario.dir.path().join("components")).and_then(|slots| slots.component("web"));
        opened.map(|component| scenario.check(&component))
    });
}

#[test]
fn everything_is_synced_before_it_becomes_visible() {
    let scenario = CrashScenario::new();
    let component = open(&scenario.dir);
    let three = &scenario.versions[2];
    let (staged, trace) = with_failure(None, || three.stage_by_chunks(&component).unwrap());
    let slots = scenario.dir.path().join("components/web/slots");
    let short = &three.digest.to_string()[..16];
    let staging = slots.join(format!("staging-{short}"));
    let index = slots.join(format!("{short}.tree"));
    let at = |wanted: &(DiskStep, PathBuf)| {
        trace.iter().position(|step| step == wanted).unwrap_or_else(|| panic!("{wanted:?} is missing"))
    };
    let shown = at(&(DiskStep::Rename, staged.path.clone()));
    for entry in three.tree.entries() {
        let path = staging.join(&entry.path);
        match entry.kind {
            groundswell_delta::EntryKind::File { .. } => assert!(at(&(DiskStep::Sync, path)) < shown),
            groundswell_delta::EntryKind::Directory => assert!(at(&(DiskStep::SyncDirectory, path)) < shown),
            groundswell_delta::EntryKind::Symlink { .. } => {}
        }
    }
    assert!(at(&(DiskStep::SyncDirectory, staging)) < shown);
    let marked = at(&(DiskStep::Rename, index));
    assert_eq!(trace[shown + 1], (DiskStep::SyncDirectory, slots.clone()));
    assert!(shown + 1 < marked);
    assert_eq!(trace[marked + 1], (DiskStep::SyncDirectory, slots));

    let (_, trace) = with_failure(None, || component.activate(&three.digest).unwrap());
    let directory = scenario.dir.path().join("components/web");
    let order: Vec<&(DiskStep, PathBuf)> = trace.iter().filter(|(step, _)| *step != DiskStep::Link).collect();
    let rename = |link: &str| (DiskStep::Rename, directory.join(link));
    let sync = (DiskStep::SyncDirectory, directory.clone());
    assert_eq!(order, [&rename("previous"), &sync, &rename("active"), &sync]);
}
