//! Backups to S3-compatible storage, and the way back from there.

use std::fs;
use std::io::Read;

use super::release_web;
use crate::support::s3::{Mock, Seaweed, address, command, run, says, send_from};
use crate::support::{Fleet, free_address, until};

/// Prints its state, and the length of its secret.
const SERVER: &str = "echo \"found [$(cat $STATE_DIRECTORY/orders)] ${#API_TOKEN}\"";
const STATE: &str = "[state]\nevery = '2s'\n[hooks]\nbackup = ['true']";
const JOIN: &str = "--component web.variables";
const OVERDUE: &str = "backup is overdue";

/// One machine sends by itself, is lost with the fleet directory, and comes back with its state and its secret.
fn lose_all_and_restore(fleet: &mut Fleet, to: &str) {
    fleet.join("a", JOIN);
    fleet.admit(&["a"]);
    release_web(fleet, "1", SERVER, STATE);
    fleet.write("a/data/state/web/orders", "three hats");
    let now = Some(fleet.status("a").now_unix_ms);
    send_from(fleet, "a", to, "wrong");
    fleet.ok("env set web API_TOKEN=first-token --plan plan.toml @a");
    fleet
        .until_status("a", "a copy", |status| status.membership.copies.iter().any(|copy| copy.unix_ms > now));
    fleet.until_prints("status @a", "the storage does not let");
    fleet.write("a/s3.id", "good");
    fleet.until_prints("status @a", "last sent to S3");
    fleet.until_output("status @a", |text| !text.contains(OVERDUE));
    says(
        fleet,
        &format!("restore {to} --at now --scratch . --yes @a"),
        6,
        "swell snapshot restore web --at now",
    );

    fleet.destroy("a");
    fs::rename(fleet.path("fleet"), fleet.path("safe")).unwrap();
    let restore = format!("restore {to} --scratch .");
    says(fleet, &format!("{restore} --recovery-key safe/keys/root.key"), 3, "not encrypted for");
    says(fleet, &format!("{restore} --recovery-key safe/keys/recovery.key"), 0, "no machine was changed");
    fs::rename(fleet.path("safe/keys"), fleet.path("fleet/keys")).unwrap();
    fleet.new_token("");
    fleet.join("a", JOIN);
    send_from(fleet, "a", to, "good");
    fleet.until_waiting(1);
    says(fleet, &format!("{restore} --yes @a"), 0, "state of web");
    fleet.until_prints("logs web @a", "found [three hats] 11");
}

#[test]
fn a_fleet_comes_back_from_a_bucket() {
    let mock = Mock::start();
    lose_all_and_restore(&mut Fleet::founded(), &address(mock.address));
    for object in mock.stored().objects.values() {
        assert!(!String::from_utf8_lossy(object).contains("STATE_DIRECTORY"));
    }
}

#[test]
#[ignore = "needs seaweedfs"]
fn a_fleet_comes_back_from_seaweedfs_which_lets_nobody_delete() {
    let mut fleet = Fleet::founded();
    let weed = Seaweed::start(&fleet);
    let to = address(weed.address);
    lose_all_and_restore(&mut fleet, &to);
    until("a refused removal", || {
        run(&fleet, &format!("backup {to} @a")).1.contains("not let this key delete")
    });
    says(&fleet, &format!("drill {to} --scratch ."), 0, "passed");
    says(&fleet, &format!("backup {} @a", to.replace("shop", "none")), 4, "no such bucket");
}

#[test]
fn only_changes_are_sent_and_damage_is_named_and_mended() {
    let mock = Mock::start();
    let fleet = Fleet::joined(&["a"]);
    let backup = format!("backup {} @a", address(mock.address));
    let restore = format!("restore {} --dry-run --scratch . @a", address(mock.address));
    says(&fleet, &backup, 0, "no backup was made");
    release_web(&fleet, "1", "", "");
    until("its history", || fleet.read("a/data/history.jsonl").contains("\"done\""));
    says(&fleet, &format!("backup {} @a", address(free_address())), 5, "does not answer");

    mock.stored().refused = Some("PUT /shop/fleet/backups");
    says(&fleet, &backup, 6, "AccessDenied");
    says(&fleet, &restore, 4, "no finished backup");
    let packs = mock.names_with(".pack");
    mock.stored().refused = Some("DELETE");
    says(&fleet, &backup, 0, "saved in");
    assert_eq!(mock.names_with(".pack"), packs);

    // The backup before needs the same pack, so it is no way out.
    says(&fleet, &backup, 0, "saved in");
    *mock.stored().objects.get_mut(&packs[0]).unwrap().last_mut().unwrap() ^= 1;
    says(&fleet, &restore, 3, "missing or damaged");
    assert!(!run(&fleet, &restore).1.contains("--at"));
    mock.stored().objects.get_mut(&packs[0]).unwrap().pop();
    until("a refused removal", || run(&fleet, &backup).1.contains("were not removed"));
    // This pushes out the second backup that needs the pack.
    says(&fleet, &backup, 0, "saved in");
    mock.stored().refused = None;
    says(&fleet, &format!("{backup} --prune --keep-days 1"), 0, "removed");
    assert_eq!(mock.names_with("/backups/").len(), 24);
    assert!(mock.names_with(&packs[0]).is_empty());
    says(&fleet, &restore, 0, "nothing was changed");

    // The way out of a damaged newest backup is the time that its error names.
    let newest = mock.names_with("/backups/").pop().unwrap();
    mock.stored().objects.get_mut(&newest).unwrap().pop();
    let error = run(&fleet, &restore).1;
    let time = error.split_once("--at").unwrap().1.split_whitespace().next().unwrap();
    says(&fleet, &format!("{restore} --at {time}"), 0, &format!("reading the backup of {time}"));
    says(&fleet, &format!("{restore} --at 2020-01-31T12:00Z"), 4, "no finished backup");
}

#[test]
#[ignore = "long"]
fn a_sender_without_the_component_is_missed_until_another_takes_over() {
    let mock = Mock::start();
    let to = address(mock.address);
    let mut fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", "");
    fleet.prepare("b", "");
    fleet.machine("b").edit("'web'", "'other'");
    fleet.start("b");
    fleet.admit(&["b"]);
    send_from(&fleet, "b", &to, "good");
    until("a backup", || {
        !mock.names_with("-whole").is_empty() && fleet.path("a/data/backup-expected.json").exists()
    });
    fleet.destroy("b");
    fleet.kill("a");
    fleet.start("a");
    fleet.until_prints("status @a", OVERDUE);
    send_from(&fleet, "a", &to, "good");
    fleet.until_output("status @a", |text| !text.contains(OVERDUE));
}

#[test]
#[ignore = "long"]
fn an_upload_whose_answer_is_late_is_repeated() {
    let mock = Mock::start();
    let to = address(mock.address);
    let fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", "");
    mock.stored().stalls = true;
    says(&fleet, &format!("backup {to} @a"), 0, "saved in");
    assert_eq!(mock.stored().stalled.len(), 1);
    says(&fleet, &format!("restore {to} --dry-run --scratch . @a"), 0, "nothing was changed");
}

#[test]
#[ignore = "long"]
fn a_backup_is_whole_although_newer_copies_arrive_meanwhile() {
    let mock = Mock::start();
    let to = address(mock.address);
    let fleet = Fleet::joined(&["a", "b"]);
    release_web(&fleet, "1", "", STATE);
    let copy_state = |orders: &[u8]| {
        for machine in ["a", "b"] {
            fs::write(fleet.path(&format!("{machine}/data/state/web/orders")), orders).unwrap();
            let now = Some(fleet.status(machine).now_unix_ms);
            fleet.until_status(machine, "a copy", |status| {
                status.membership.copies.iter().any(|copy| copy.unix_ms > now)
            });
        }
    };

    // This is more than a pack, so the backup stalls within the first machine's copy.
    let mut orders = vec![0; 12 << 20];
    fs::File::open("/dev/urandom").unwrap().read_exact(&mut orders).unwrap();
    copy_state(&orders);
    mock.stored().stalls = true;
    let mut backup = command(&fleet, &format!("backup {to} @a"));
    let running = std::thread::spawn(move || backup.output().unwrap());
    until("a stalled upload", || !mock.stored().stalled.is_empty());
    copy_state(b"one hat");
    copy_state(b"two hats");
    mock.stored().stalled.clear();
    let output = running.join().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "long"]
fn the_little_that_is_needed_of_a_pack_moves_to_a_new_one() {
    let mock = Mock::start();
    let to = address(mock.address);
    let backup = format!("backup {to} @a");
    let restore = format!("restore {to} --dry-run --scratch . @a");
    let fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", STATE);
    let back_up_state = || {
        let now = Some(fleet.status("a").now_unix_ms);
        fleet.until_status("a", "a copy", |status| {
            status.membership.copies.iter().any(|copy| copy.unix_ms > now)
        });
        says(&fleet, &backup, 0, "saved in");
    };

    // The release's few files share a pack with state, which then goes.
    for number in 0..200 {
        fleet.write(&format!("a/data/state/web/many/{number}"), format!("order {number}"));
    }
    back_up_state();
    let packs = mock.names_with(".pack");
    let first = packs.iter().max_by_key(|name| mock.stored().objects[*name].len()).unwrap();
    fs::remove_dir_all(fleet.path("a/data/state/web/many")).unwrap();
    back_up_state();

    until("a backup that does without that pack", || {
        says(&fleet, &backup, 0, "saved in");
        let pack = mock.stored().objects.remove(first).unwrap();
        let exit = run(&fleet, &restore).0;
        mock.stored().objects.insert(first.clone(), pack);
        exit == Some(0)
    });
}

#[test]
fn what_has_arrived_of_an_unfinished_copy_is_neither_pruned_nor_sent_again() {
    const FILE_BYTES: usize = 50_000;
    let mock = Mock::start();
    let backup = format!("backup {} @a", address(mock.address));
    let fleet = Fleet::joined(&["a"]);
    release_web(&fleet, "1", "", "state.every = '0s'");
    // The release goes first, since its files would keep a pack that they share with the state.
    until("a backup", || run(&fleet, &backup).1.contains("saved in"));

    for digit in 0..10 {
        let mut noise = vec![0; FILE_BYTES];
        fs::File::open("/dev/urandom").unwrap().read_exact(&mut noise).unwrap();
        fleet.write(&format!("a/data/state/web/{digit}"), noise);
    }
    fleet.ok("snapshot create web @a");
    fleet.until_status("a", "a copy", |status| {
        status.membership.copies.iter().any(|copy| copy.unix_ms.is_some())
    });

    // Content travels in the order of its names, so the copy is cut off at its last file.
    let owner = fs::read_dir(fleet.path("a/data/copies")).unwrap().next().unwrap().unwrap().path();
    let objects = fs::read_dir(owner.join("web/objects")).unwrap().map(|entry| entry.unwrap().path());
    let last = objects.filter(|path| fs::read(path).unwrap().len() > FILE_BYTES).max().unwrap();
    fs::rename(&last, fleet.path("withheld")).unwrap();
    let large_packs = || {
        let mut packs = mock.names_with(".pack");
        packs.retain(|name| mock.stored().objects[name].len() > 5 * FILE_BYTES);
        packs
    };
    says(&fleet, &backup, 1, "the newest state of web");
    let arrived = large_packs();
    assert_eq!(arrived.len(), 1);
    says(&fleet, &backup, 1, "the newest state of web");
    assert_eq!(large_packs(), arrived);

    fs::rename(fleet.path("withheld"), &last).unwrap();
    says(&fleet, &backup, 0, "1 snapshot");
    assert_eq!(large_packs(), arrived);
}
