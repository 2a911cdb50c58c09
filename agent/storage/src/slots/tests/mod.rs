//! Tests of staging, switching, removing and reopening slots.

mod bulk;
mod changed;
mod crashes;
mod files;
pub(super) mod injection;
mod sharing;
mod version;

use std::assert_matches;
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use groundswell_delta::{CHUNK_BYTES_MAX, TREE_BYTES_MAX};
use groundswell_protocol::node::DriverError;
use tempfile::tempdir;

use super::*;
use version::{TestEntry, Version, names, noise, open};

fn is_base_damaged(error: &StageError) -> bool {
    matches!(error, StageError::Build(error) if error.fault() == groundswell_delta::Fault::Old)
}

#[test]
fn staging_by_chunks_or_delta_reproduces_the_release() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let two = Version::numbered(2);

    let staged = one.stage_by_chunks(&component).unwrap();
    assert!(!staged.already_staged);
    one.assert_in(&staged.path);
    component.verify(&one.digest).unwrap();
    assert!(one.stage_with(&component, &|_| panic!("it is here")).unwrap().already_staged);

    let staged = two.stage_by_delta(&component, &one.digest, &two.delta_from(&one)).unwrap();
    two.assert_in(&staged.path);
    assert_eq!(component.tree(&two.digest).unwrap(), two.tree);
    let mode = |path: &str| fs::metadata(staged.path.join(path)).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("bin/server"), mode("share/data"), mode("etc")), (0o755, 0o644, 0o755));
    assert_eq!(names(&dir).len(), 4);
}

#[test]
fn delta_chain_leaves_no_intermediate_versions() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let [one, two, three] = [1, 2, 3].map(Version::numbered);
    one.stage_by_chunks(&component).unwrap();
    let first = two.delta_from(&one);
    let second = three.delta_from(&two);

    let stage = |steps: &[(&Version, &[u8])]| three.stage_by_deltas(&component, &one.digest, steps);
    let error = stage(&[(&three, &second), (&two, &first)]).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::BadBytes(_), "{error}");
    assert!(stage(&[(&two, &first)]).is_err(), "it ends at another version");
    assert_eq!(names(&dir).len(), 2);

    let staged = stage(&[(&two, &first), (&three, &second)]).unwrap();
    three.assert_in(&staged.path);
    component.verify(&three.digest).unwrap();
    assert_eq!(names(&dir).len(), 4);
}

#[test]
fn a_slot_that_was_deleted_by_hand_is_built_again() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    fs::remove_dir_all(one.stage_by_chunks(&component).unwrap().path).unwrap();
    assert!(!component.has(&one.digest));
    one.assert_in(&one.stage_by_chunks(&component).unwrap().path);
}

#[test]
fn local_chunks_are_not_requested() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let two = Version::numbered(2);
    assert_eq!(component.missing_chunks(&one.tree).len(), one.chunks.len());
    one.stage_by_chunks(&component).unwrap();
    assert_eq!(component.missing_chunks(&one.tree), []);

    let missing: Vec<Digest> =
        component.missing_chunks(&two.tree).iter().map(|chunk| Digest(*chunk.digest.as_bytes())).collect();
    assert!((1..=3).contains(&missing.len()), "{missing:?}");
    two.stage_with(&component, &|digest| {
        assert!(missing.contains(digest), "asked for {digest}, which is here");
        Ok(two.chunks.get(digest).cloned())
    })
    .unwrap();
}

#[test]
fn chunks_are_served_from_slots_until_found_corrupt() {
    let dir = tempdir().unwrap();
    let slots = Slots::open(&dir.path().join("components")).unwrap();
    let component = slots.component("web").unwrap();
    let one = Version::numbered(1);
    let staged = one.stage_by_chunks(&component).unwrap();
    for (digest, bytes) in &one.chunks {
        let location = slots.locate_chunk(digest).unwrap();
        let file = fs::read(&location.path).unwrap();
        let offset = usize::try_from(location.offset).unwrap();
        assert_eq!(file[offset..offset + location.bytes as usize], bytes[..]);
        assert_eq!(slots.read_chunk(digest).as_ref(), Some(bytes));
    }
    assert_eq!(slots.read_index(&one.digest), Some(one.index.clone()));
    assert_eq!(slots.read_index(&Digest([7; 32])), None);

    fs::write(staged.path.join("share/data"), noise(3, 200_000)).unwrap();
    let corrupt: Vec<_> = one.chunks.keys().filter(|digest| slots.read_chunk(digest).is_none()).collect();
    assert!(!corrupt.is_empty() && corrupt.len() < one.chunks.len());
    assert!(corrupt.iter().all(|digest| slots.locate_chunk(digest).is_none()));
    assert_eq!(component.missing_chunks(&one.tree).len(), corrupt.len());
}

#[test]
fn a_slot_that_was_changed_is_found_and_replaced_while_it_is_active() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let staged = one.stage_by_chunks(&component).unwrap();
    component.activate(&one.digest).unwrap();
    fs::write(staged.path.join("share/data"), noise(3, 200_000)).unwrap();

    let error = component.verify(&one.digest).unwrap_err();
    assert!(error.to_string().contains("share/data"), "{error}");
    assert!(!component.has(&one.digest));
    one.stage_by_chunks(&component).unwrap();
    one.assert_in(&component.active().unwrap().path);
    assert_eq!(names(&dir).len(), 2);
}

#[test]
fn bad_input_gives_a_classified_error_and_no_slot() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let two = Version::numbered(2);
    let three = Version::numbered(3);
    let corrupt = |digest: &Digest| {
        let mut bytes = one.chunks[digest].clone();
        bytes[0] ^= 1;
        Ok(Some(bytes))
    };
    let error = one.stage_with(&component, &corrupt).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::BadBytes(_), "{error}");
    let error = one.stage_with(&component, &|_| Ok(Some(vec![0; CHUNK_BYTES_MAX + 1]))).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::BadBytes(_), "{error}");
    let error = one.stage_with(&component, &|_| Ok(None)).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::Unreachable(_), "{error}");
    let error = one.stage_with(&component, &|_| Err(io::ErrorKind::PermissionDenied.into())).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::Unreachable(_), "{error}");

    let error = two.stage_by_delta(&component, &one.digest, &two.delta_from(&one)).unwrap_err();
    assert_matches!(error, StageError::BaseMissing(_));
    assert_eq!(names(&dir), [""; 0]);

    one.stage_by_chunks(&component).unwrap();
    let from_two = three.delta_from(&two);
    let error = three.stage_by_delta(&component, &one.digest, &from_two).unwrap_err();
    assert!(
        matches!(error.to_driver_error(), DriverError::BadBytes(_)) && !is_base_damaged(&error),
        "{error}"
    );
    let mut delta = two.delta_from(&one);
    delta.truncate(delta.len() - 1);
    let error = two.stage_by_delta(&component, &one.digest, &delta).unwrap_err();
    assert_matches!(error.to_driver_error(), DriverError::BadBytes(_), "{error}");
    assert_eq!(names(&dir).len(), 2);

    let path = component.slots()[0].path.join("share/data");
    fs::write(path, noise(3, 200_000)).unwrap();
    let error = two.stage_by_delta(&component, &one.digest, &two.delta_from(&one)).unwrap_err();
    assert!(is_base_damaged(&error), "{error}");
    assert!(!component.has(&two.digest) && !component.has(&three.digest));
    assert_eq!(names(&dir).len(), 2);
}

#[test]
fn oversized_version_or_bad_index_is_rejected_before_writing() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let stage = |tree: &Digest, bytes, index: &[u8]| {
        let source = StagingSource::Chunks { index, blobs: &|_| panic!("nothing may be built") };
        component.stage(tree, bytes, source, &|_| ControlFlow::Continue(())).unwrap_err()
    };
    let error = stage(&one.digest, one.tree.bytes() - 1, &one.index);
    assert_matches!(error, StageError::Size { .. });
    let disk = rustix::fs::statvfs(dir.path()).unwrap();
    let free = disk.f_bavail * disk.f_frsize;
    if free <= TREE_BYTES_MAX {
        let error = stage(&one.digest, free, &one.index);
        assert_matches!(error.to_driver_error(), DriverError::NoSpace(_), "{error}");
    }
    let error = stage(&one.digest, u64::MAX, &one.index);
    assert_matches!(error, StageError::Size { .. });
    let error = stage(&Digest([7; 32]), 1 << 20, &one.index);
    assert_matches!(error, StageError::OtherIndex { .. });
    let error = stage(&Digest::of(b"no tree"), 1 << 20, b"no tree");
    assert_matches!(error, StageError::Index(_));
    assert_eq!(names(&dir), [""; 0]);
}

#[test]
fn staging_can_be_cancelled() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    let blobs = |digest: &Digest| Ok(one.chunks.get(digest).cloned());
    let source = StagingSource::Chunks { index: &one.index, blobs: &blobs };
    let after_some = |bytes| if bytes > 100_000 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
    let error = component.stage(&one.digest, one.tree.bytes(), source, &after_some).unwrap_err();
    assert_matches!(error, StageError::Cancelled);
    assert_eq!(names(&dir), [""; 0]);
}

#[test]
fn a_tree_whose_short_name_is_taken_is_refused() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    one.stage_by_chunks(&component).unwrap();
    let mut alike = one.digest;
    alike.0[31] ^= 1;
    let source = StagingSource::Chunks { index: &one.index, blobs: &|_| Ok(None) };
    let error = component.stage(&alike, 1 << 20, source, &|_| ControlFlow::Continue(())).unwrap_err();
    assert_matches!(error, StageError::NameTaken { .. });
    assert!(!component.has(&alike));
    assert!(component.activate(&alike).is_err());
}

#[test]
fn activation_sets_previous_and_revert_is_idempotent() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let versions = [1, 2, 3].map(Version::numbered);
    let [one, two, three] = &versions;
    for version in &versions {
        version.stage_by_chunks(&component).unwrap();
    }
    let links = |component: &Component| {
        [component.active(), component.previous(), component.anchor()].map(|slot| slot.map(|slot| slot.tree))
    };
    assert_eq!(links(&component), [None, None, None]);
    assert_matches!(component.revert().unwrap_err(), SlotError::NothingToRevertTo { .. });
    assert_matches!(component.activate(&Digest([7; 32])).unwrap_err(), SlotError::NotHere { .. });

    for _ in 0..2 {
        let path = component.activate(&one.digest).unwrap();
        one.assert_in(&path);
        assert_eq!(links(&component), [Some(one.digest), None, None]);
    }
    component.set_anchor(&one.digest).unwrap();
    for _ in 0..2 {
        component.activate(&two.digest).unwrap();
        assert_eq!(links(&open(&dir)), [Some(two.digest), Some(one.digest), Some(one.digest)]);
    }
    component.activate(&three.digest).unwrap();
    for _ in 0..2 {
        assert_eq!(component.revert().unwrap().tree, two.digest);
        assert_eq!(links(&open(&dir)), [Some(two.digest), Some(two.digest), Some(one.digest)]);
    }
    component.revert_to(&one.digest).unwrap();
    assert_eq!(component.active().unwrap().tree, one.digest);
    component.deactivate().unwrap();
    component.deactivate().unwrap();
    assert_eq!(component.active(), None);
    assert_eq!(component.previous().unwrap().tree, two.digest);
}

#[test]
fn only_unlinked_and_unlisted_slots_are_removed() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let before = Instant::now();
    let versions = [1, 2, 3, 4, 5].map(Version::numbered);
    for version in &versions {
        version.stage_by_chunks(&component).unwrap();
    }
    let [anchor, previous, active, kept, free] = &versions;
    component.set_anchor(&anchor.digest).unwrap();
    component.activate(&previous.digest).unwrap();
    component.activate(&active.digest).unwrap();
    assert_eq!(component.remove_unused(&[], before).unwrap(), 0, "asked for before they were there");
    assert_eq!(component.remove_unused(&[kept.digest], Instant::now()).unwrap(), free.tree.bytes());
    assert_eq!(names(&dir).len(), 8);
    assert!(!component.has(&free.digest));
    for version in [anchor, previous, active, kept] {
        component.verify(&version.digest).unwrap();
    }
    assert_eq!(component.remove_unused(&[], Instant::now()).unwrap(), kept.tree.bytes());
    assert_eq!(component.remove_unused(&[], Instant::now()).unwrap(), 0);
    assert!(component.has(&anchor.digest));
}

#[test]
fn components_do_not_mix_and_hostile_names_are_refused() {
    let dir = tempdir().unwrap();
    let slots = Slots::open(&dir.path().join("components")).unwrap();
    let web = slots.component("web").unwrap();
    let model = slots.component("model").unwrap();
    let one = Version::numbered(1);
    one.stage_by_chunks(&web).unwrap();
    web.activate(&one.digest).unwrap();
    assert!(!model.has(&one.digest) && model.active().is_none());
    assert!(model.activate(&one.digest).is_err());
    one.stage_by_chunks(&model).unwrap();
    model.remove_unused(&[], Instant::now()).unwrap();
    one.assert_in(&web.active().unwrap().path);

    let long = "a".repeat(65);
    for name in ["", ".", "..", "../web", "web/..", "/etc", "a b", "web\0", "Web", "-web", "ẅeb", &long] {
        let error = slots.component(name).unwrap_err();
        assert_matches!(error, SlotError::Name { .. }, "{name:?}: {error}");
    }
    let created = fs::read_dir(dir.path().join("components")).unwrap().count();
    assert_eq!(created, 2);
}

#[test]
fn opening_removes_incomplete_slots_and_reindexes_linked_ones() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let versions = [1, 2, 3].map(Version::numbered);
    let [one, two, three] = &versions;
    for version in &versions {
        version.stage_by_chunks(&component).unwrap();
    }
    component.activate(&one.digest).unwrap();
    let slots = dir.path().join("components/web/slots");
    let index = |version: &Version| slots.join(format!("{}.tree", &version.digest.to_string()[..16]));
    fs::write(index(one), b"rotten").unwrap();
    fs::remove_file(index(two)).unwrap();
    fs::copy(index(two).with_extension("").join("share/data"), index(three)).unwrap();
    fs::create_dir_all(slots.join("staging-0123456789abcdef/deep")).unwrap();
    fs::create_dir(slots.join("trash-0123456789abcdef-0")).unwrap();
    fs::write(slots.join("0123456789abcdef.tree"), &one.index).unwrap();
    fs::write(slots.join("lost+found"), "not ours").unwrap();
    std::os::unix::fs::symlink("slots/0123456789abcdef", dir.path().join("components/web/active.new"))
        .unwrap();

    let component = open(&dir);
    assert_eq!(component.active().unwrap().tree, one.digest);
    component.verify(&one.digest).unwrap();
    assert!(!component.has(&two.digest) && !component.has(&three.digest));
    let short = one.digest.to_string()[..16].to_owned();
    assert_eq!(names(&dir), [short.clone(), format!("{short}.tree"), "lost+found".to_owned()]);

    // With both index and files damaged, a linked slot is neither removed nor used.
    fs::write(index(one), b"rotten").unwrap();
    fs::write(index(one).with_extension("").join("share/data"), "changed").unwrap();
    let component = open(&dir);
    assert_eq!([component.active(), component.previous(), component.anchor()], [None, None, None]);
    assert!(index(one).with_extension("").join("bin/server").exists());
    one.stage_by_chunks(&component).unwrap();
    one.assert_in(&component.active().unwrap().path);
}

#[test]
fn link_that_points_to_no_slot_is_ignored() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let one = Version::numbered(1);
    one.stage_by_chunks(&component).unwrap();
    let link = dir.path().join("components/web/active");
    for target in ["/etc", "slots/../../../etc", "slots", "slots/0123456789abcdef", "slots/x"] {
        let _ = fs::remove_file(&link);
        std::os::unix::fs::symlink(target, &link).unwrap();
        assert_eq!(component.active(), None, "{target}");
    }
    component.activate(&one.digest).unwrap();
    assert_eq!(component.active().unwrap().tree, one.digest);
}

#[test]
fn an_empty_version_can_be_staged() {
    let dir = tempdir().unwrap();
    let component = open(&dir);
    let empty = Version::new(&[]);
    empty.stage_by_chunks(&component).unwrap();
    component.activate(&empty.digest).unwrap();
    let one = Version::new(&[("only", TestEntry::File(vec![1]))]);
    one.stage_by_delta(&component, &empty.digest, &one.delta_from(&empty)).unwrap();
    component.verify(&one.digest).unwrap();
}
