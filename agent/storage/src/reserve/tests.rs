use std::process::Command;

use groundswell_release::disk::{read_json, write_json as write_as_released};

use super::*;
use crate::store::journal::{Journal, Write};

fn prepared() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    refill(data.path()).unwrap();
    data
}

/// Takes every free block and inode.
fn fill(data: &Path) {
    let mut runaway = File::options().create(true).append(true).open(data.join("runaway")).unwrap();
    while runaway.write_all(&[1; 4096]).is_ok() {}
    while tempfile::NamedTempFile::new_in(data).is_ok_and(|file| file.keep().is_ok()) {}
}

/// Repeats a test in a process whose temporary folder is a small disk. Returns `true` in that process.
fn is_on_small_disk(test: &str) -> bool {
    const MARK: &str = "GROUNDSWELL_ON_SMALL_DISK";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let folder = tempfile::tempdir().unwrap();
    let script =
        r#"mount -t tmpfs -o size=8m,nr_inodes=128 disk "$TMPDIR" && exec "$0" --include-ignored "$1""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", script]).arg(std::env::current_exe().unwrap()).arg(test);
    let output = command.env("TMPDIR", folder.path()).env(MARK, "1").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
    false
}

#[test]
fn a_record_stays_a_file_that_the_released_agent_reads_and_writes() {
    let data = prepared();
    let path = data.path().join("failover/1.json");
    for text in ["a long first value", "short", &"larger than a spare".repeat(4_000), "short again"] {
        write_json(data.path(), &path, &text).unwrap();
        assert_eq!(read_json::<String>(&path).unwrap().unwrap(), text);
    }
    write_as_released(&path, &"after a rollback", MODE).unwrap();
    write_json(data.path(), &path, &"after the next upgrade").unwrap();
    assert_eq!(read_json::<String>(&path).unwrap().unwrap(), "after the next upgrade");
}

#[test]
fn what_a_crash_left_in_a_spare_never_shows() {
    let data = prepared();
    let path = data.path().join("migrations.json");
    write_json(data.path(), &path, &1).unwrap();
    for (length, spare) in spare_paths(data.path()).enumerate() {
        fs::write(spare, vec![0; length * 5_000]).unwrap();
    }
    assert_eq!(read_json(&path).unwrap(), Some(1));
    for value in 2..40 {
        write_json(data.path(), &path, &value).unwrap();
        assert_eq!(read_json(&path).unwrap(), Some(value));
    }
}

#[test]
fn an_exact_record_has_no_padding_and_leaves_nothing_in_a_spare() {
    let data = prepared();
    let path = data.path().join("certificates/shop.example");
    for key in ["first key", "second"] {
        write_exact(data.path(), &path, key.as_bytes()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), key);
    }
    assert!(spare_paths(data.path()).all(|spare| fs::read_to_string(spare).unwrap().trim().is_empty()));
}

#[test]
#[ignore = "needs root"]
fn records_change_on_a_disk_without_blocks_or_inodes() {
    if !is_on_small_disk("records_change_on_a_disk_without_blocks_or_inodes") {
        return;
    }
    let folder = prepared();
    let data = folder.path();
    let path_of = |number: usize| data.join(format!("failover/{number}.json"));
    let released = 2 * SPARES;
    for number in 0..released {
        write_as_released(&path_of(number), &[0; 100].to_vec(), MODE).unwrap();
    }
    fill(data);
    assert!(write_as_released(&path_of(0), &0, MODE).is_err());

    let mut known = released;
    while write_json(data, &path_of(known), &0).is_ok() {
        known += 1;
    }
    assert_eq!(known - released, SPARES - 1);
    for term in 1..4 {
        for number in 0..known {
            fill(data);
            write_json(data, &path_of(number), &term).unwrap();
            assert_eq!(read_json(&path_of(number)).unwrap(), Some(term));
        }
    }
    assert!(refill(data).is_err());
}

#[test]
#[ignore = "needs root"]
fn the_journal_grows_shrinks_and_reopens_on_a_full_disk() {
    if !is_on_small_disk("the_journal_grows_shrinks_and_reopens_on_a_full_disk") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    let path = data.join("journal");
    drop(Journal::open(&path).unwrap());
    refill(data).unwrap();

    for value in [Some(vec![7; 500]), None, Some(vec![8; 500]), None] {
        fill(data);
        let journal = Journal::open(&path).unwrap();
        for vote in 0..1_000_u32 {
            journal.commit(&[Write { key: vote.to_be_bytes().to_vec(), value: value.clone() }]).unwrap();
            fill(data);
        }
        assert_eq!(journal.read_all().unwrap().len(), if value.is_some() { 1_000 } else { 0 });
    }
}
