//! Tests of the journal and its writer: limits, corruption, SIGKILL and a full disk.

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

fn put(key: &str, value: &str) -> Write {
    Write { key: key.into(), value: Some(value.into()) }
}

fn delete(key: &str) -> Write {
    Write { key: key.into(), value: None }
}

fn texts(journal: &Journal) -> Vec<(String, String)> {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    journal.read_all().unwrap().into_iter().map(|(key, value)| (text(key), text(value))).collect()
}

fn temp_journal_path() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("journal");
    (dir, path)
}

#[test]
fn committed_records_survive_reopening() {
    let (_dir, path) = temp_journal_path();
    let journal = Journal::open(&path).unwrap();
    journal.commit(&[put("b", "1"), put("a", "2"), put("c", "3")]).unwrap();
    journal.commit(&[delete("c"), put("b", "4"), delete("never there")]).unwrap();
    drop(journal);
    let journal = Journal::open(&path).unwrap();
    assert_eq!(texts(&journal), [("a".into(), "2".into()), ("b".into(), "4".into())]);
}

#[test]
fn records_beyond_their_bounds_are_refused_and_nothing_is_written() {
    let (_dir, path) = temp_journal_path();
    let journal = Journal::open(&path).unwrap();
    for (key, value) in [(KEY_BYTES_MAX + 1, 0), (1, VALUE_BYTES_MAX + 1)] {
        let large = Write { key: vec![7; key], value: Some(vec![7; value]) };
        let error = journal.commit(&[put("small", ""), large]).unwrap_err();
        assert_matches!(error, JournalError::TooLarge { .. });
    }
    assert_eq!(texts(&journal), []);
    let largest = Write { key: vec![7; KEY_BYTES_MAX], value: Some(vec![7; VALUE_BYTES_MAX]) };
    journal.commit(std::slice::from_ref(&largest)).unwrap();
    assert_eq!(journal.read_all().unwrap(), [(largest.key, largest.value.unwrap())]);
}

#[test]
fn opening_a_journal_in_use_fails() {
    let (_dir, path) = temp_journal_path();
    let _journal = Journal::open(&path).unwrap();
    let error = Journal::open(&path).unwrap_err();
    assert_matches!(error, JournalError::InUse { .. });
}

#[cfg(target_os = "linux")]
#[test]
fn an_open_journal_and_a_whole_file_lock_exclude_each_other() {
    let (_dir, path) = temp_journal_path();
    let journal = Journal::open(&path).unwrap();
    let other = File::open(&path).unwrap();
    assert!(other.try_lock_shared().is_err(), "launchers would not see the agent");

    drop(journal);
    other.try_lock().unwrap();
    let error = Journal::open(&path).unwrap_err();
    assert_matches!(error, JournalError::InUse { .. });
}

#[test]
fn a_newer_or_foreign_journal_is_refused_and_left_as_it_is() {
    let (_dir, path) = temp_journal_path();
    drop(Journal::open(&path).unwrap());
    let of_this_format = fs::read(&path).unwrap();
    let rewrite = |change: fn(&redb::WriteTransaction)| {
        fs::write(&path, &of_this_format).unwrap();
        let database = builder().open(&path).unwrap();
        let writing = database.begin_write().unwrap();
        change(&writing);
        writing.commit().unwrap();
        drop(database);
        let before = fs::read(&path).unwrap();
        let error = Journal::open(&path).unwrap_err();
        assert!(fs::read(&path).unwrap() == before, "opening changed the file");
        error
    };
    let newer = rewrite(|writing| {
        writing.open_table(ABOUT).unwrap().insert(FORMAT_KEY, FORMAT + 1).unwrap();
    });
    assert_matches!(newer, JournalError::Newer { found: 2, known: 1, .. });
    let foreign = rewrite(|writing| {
        writing.delete_table(ABOUT).unwrap();
    });
    assert_matches!(foreign, JournalError::Damaged { .. });
}

#[test]
fn an_interrupted_creation_leaves_no_journal_or_a_whole_one() {
    let (_dir, path) = temp_journal_path();
    fs::write(path.with_extension("new"), b"half of something").unwrap();
    let journal = Journal::open(&path).unwrap();
    assert_eq!(texts(&journal), []);
    assert!(!path.with_extension("new").exists());
}

#[test]
fn error_names_the_missing_directory() {
    let (_dir, path) = temp_journal_path();
    let error = Journal::open(&path.join("deeper")).unwrap_err().to_string();
    assert!(error.contains("deeper"), "{error}");
}

/// The bytes of a journal full enough for random damage to hit records.
fn filled() -> &'static [u8] {
    static FILLED: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    FILLED.get_or_init(|| {
        let (_dir, path) = temp_journal_path();
        let journal = Journal::open(&path).unwrap();
        for round in 0..20 {
            let batch: Vec<Write> =
                (0..20).map(|n| put(&format!("{round}/{n}"), &"value ".repeat(n * round))).collect();
            journal.commit(&batch).unwrap();
        }
        drop(journal);
        fs::read(&path).unwrap()
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn damage_is_refused_or_harmless_and_never_changes_a_record(
        flips in proptest::collection::vec((any::<proptest::sample::Index>(), 1_u8..), 0..8),
        in_header in proptest::collection::vec((0_usize..512, 1_u8..), 0..3),
        cut in proptest::option::weighted(0.3, any::<proptest::sample::Index>()),
    ) {
        let (_dir, path) = temp_journal_path();
        let mut bytes = filled().to_vec();
        for (at, flip) in flips {
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
        }
        for (at, flip) in in_header {
            bytes[at] ^= flip;
        }
        if let Some(cut) = cut {
            bytes.truncate(cut.index(bytes.len()));
        }
        fs::write(&path, &bytes).unwrap();
        match Journal::open(&path) {
            Err(error) => {
                prop_assert!(matches!(error, JournalError::Damaged { .. }), "{}", error);
                prop_assert!(fs::read(&path).unwrap() == bytes, "the damaged file was changed: {}", error);
            }
            Ok(journal) => if let Ok(records) = journal.read_all() {
                prop_assert_eq!(records.len(), 400);
                for (key, value) in records {
                    let key = String::from_utf8(key).unwrap();
                    let (round, n) = key.split_once('/').unwrap();
                    let round: usize = round.parse().unwrap();
                    let n: usize = n.parse().unwrap();
                    prop_assert_eq!(value, "value ".repeat(n * round).into_bytes());
                }
            }
        }
    }
}

/// Passes the journal's directory to a [`child`].
const CHILD_DIRECTORY: &str = "JOURNAL_ROOM";

/// Reruns the named test in a child process, which can be killed or given a file size limit.
fn child(name: &str, dir: &Path, file_blocks_max: Option<u32>) -> Child {
    // With SIGXFSZ ignored, the child gets an error instead of being killed.
    let limit = file_blocks_max.map_or(String::new(), |blocks| format!("trap '' XFSZ; ulimit -f {blocks}; "));
    Command::new("sh")
        .arg("-c")
        .arg(format!("{limit}exec \"$0\" --exact store::journal::tests::{name} --nocapture"))
        .arg(std::env::current_exe().unwrap())
        .env(CHILD_DIRECTORY, dir)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

/// `None` unless this process is a [`child`].
fn child_journal_path() -> Option<PathBuf> {
    std::env::var_os(CHILD_DIRECTORY).map(|directory| PathBuf::from(directory).join("journal"))
}

/// The child's own output lines, without those of the test harness.
fn child_reports(child: &mut Child) -> impl Iterator<Item = String> + use<> {
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.map_while(Result::ok).filter_map(|line| line.strip_prefix("said ").map(str::to_owned))
}

fn commit_until_killed(path: &Path) {
    let journal = Journal::open(path).unwrap();
    let last = texts(&journal).last().map_or(0, |(_, value)| value.parse::<u64>().unwrap());
    for round in last + 1..u64::MAX {
        let batch: Vec<Write> = (0..8).map(|n| put(&format!("key {n}"), &round.to_string())).collect();
        journal.commit(&batch).unwrap();
        writeln!(io::stdout().lock(), "said {round}").unwrap();
    }
}

#[test]
fn acknowledged_batches_survive_sigkill_and_are_never_torn() {
    if let Some(path) = child_journal_path() {
        return commit_until_killed(&path);
    }
    let (directory, path) = temp_journal_path();
    let mut acknowledged = 0;
    for kill in 0..6 {
        let mut running =
            child("acknowledged_batches_survive_sigkill_and_are_never_torn", directory.path(), None);
        let mut reports = child_reports(&mut running);
        for _ in 0..=kill * 3 {
            acknowledged = reports.next().expect("the child goes on").parse::<u64>().unwrap();
        }
        running.kill().unwrap();
        assert_eq!(running.wait().unwrap().signal(), Some(9));
        acknowledged = reports.last().map_or(acknowledged, |last| last.parse().unwrap());

        let journal = Journal::open(&path).unwrap();
        let records = texts(&journal);
        assert_eq!(records.len(), 8);
        let round: u64 = records[0].1.parse().unwrap();
        assert!(records.iter().all(|(_, value)| *value == records[0].1), "a batch was torn: {records:?}");
        assert!((acknowledged..=acknowledged + 1).contains(&round), "{acknowledged} was lost: {round}");
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn write_on_a_full_disk(path: &Path) {
    let journal = Journal::open(path).unwrap();
    journal.commit(&[put("small", "kept")]).unwrap();
    let large = Write { key: b"large".to_vec(), value: Some(vec![7; VALUE_BYTES_MAX]) };
    for _ in 0..2 {
        let error = journal.commit(&[put("lost", ""), large.clone()]).unwrap_err();
        assert_matches!(error, JournalError::DiskFull { .. });
    }
    journal.commit(&[put("later", "kept")]).unwrap();
    assert_eq!(texts(&journal), [("later".into(), "kept".into()), ("small".into(), "kept".into())]);

    let (writer, mut outcomes) = Writer::start(journal).unwrap();
    writer.write(1, vec![large]);
    writer.write(2, vec![put("lost", "")]);
    let outcome = block_on(outcomes.next());
    let Some(WriteOutcome::Failed { first: 1, error: JournalError::DiskFull { .. } }) = outcome else {
        panic!("{outcome:?}");
    };
    writer.write(3, vec![put("later", "written")]);
    let outcome = block_on(outcomes.next());
    assert_matches!(outcome, Some(WriteOutcome::Persisted(3)));
    writeln!(io::stdout().lock(), "said done").unwrap();
}

#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged_and_writing_goes_on() {
    if let Some(path) = child_journal_path() {
        return write_on_a_full_disk(&path);
    }
    let (directory, path) = temp_journal_path();
    let mut running = child(
        "a_full_disk_loses_nothing_that_was_acknowledged_and_writing_goes_on",
        directory.path(),
        Some(6 << 10),
    );
    assert_eq!(child_reports(&mut running).last().as_deref(), Some("done"));
    assert!(running.wait().unwrap().success());
    assert_eq!(texts(&Journal::open(&path).unwrap()).len(), 2);
}

#[tokio::test]
async fn writes_queued_together_become_durable_in_fewer_commits_than_batches() {
    let (_dir, path) = temp_journal_path();
    let (writer, mut outcomes) = Writer::start(Journal::open(&path).unwrap()).unwrap();
    for id in 1..=1_000 {
        writer.write(id, vec![put(&format!("key {}", id % 100), &id.to_string())]);
    }
    writer.forget(b"key 7".to_vec());
    let mut reached = 0;
    let mut commits = 0;
    while reached < 1_000 {
        match outcomes.next().await {
            Some(WriteOutcome::Persisted(id)) => {
                assert!(id > reached, "{id} after {reached}");
                reached = id;
                commits += 1;
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(commits < 100, "{commits} commits");
    drop(writer);
    assert!(outcomes.next().await.is_none());
    let records: BTreeMap<_, _> = texts(&Journal::open(&path).unwrap()).into_iter().collect();
    assert_eq!(records.len(), 99);
    assert_eq!(records["key 99"], "999");
    assert!(!records.contains_key("key 7"));
}

#[tokio::test]
async fn writes_are_dropped_until_a_failure_has_been_received() {
    let (_dir, path) = temp_journal_path();
    let (writer, mut outcomes) = Writer::start(Journal::open(&path).unwrap()).unwrap();
    writer.write(1, vec![put("a", "1")]);
    assert_matches!(outcomes.next().await, Some(WriteOutcome::Persisted(1)));
    // A batch of three writes fails with the id of the first.
    writer
        .write(4, vec![put("a", "2"), put("a", "3"), Write { key: vec![0; KEY_BYTES_MAX + 1], value: None }]);
    writer.write(5, vec![put("a", "5")]);
    writer.forget(b"a".to_vec());
    match outcomes.next().await {
        Some(WriteOutcome::Failed { first: 2, error: JournalError::TooLarge { .. } }) => {}
        other => panic!("{other:?}"),
    }
    // The deletion is kept, and applied before later writes.
    writer.write(6, vec![put("b", "6")]);
    assert_matches!(outcomes.next().await, Some(WriteOutcome::Persisted(6)));
    drop(writer);
    assert_eq!(texts(&Journal::open(&path).unwrap()), [("b".into(), "6".into())]);
}

#[tokio::test]
async fn full_queue_fails_only_the_later_writes() {
    let (_dir, path) = temp_journal_path();
    let (writer, mut outcomes) = Writer::start(Journal::open(&path).unwrap()).unwrap();
    let batch = || vec![put("key", "value"); QUEUE_RECORDS_MAX / 2 + 1];
    let ids = 1..=40;
    ids.clone().for_each(|id| writer.write(id, batch()));
    let mut persisted = 0;
    let mut failed = None;
    while failed.is_none_or(|first| persisted + 1 < first) {
        match outcomes.next().await {
            Some(WriteOutcome::Persisted(to)) => persisted = to,
            Some(WriteOutcome::Failed { first, error: JournalError::Backlog { .. } }) => failed = Some(first),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(failed, Some(persisted + 1));
    assert!((1..40).contains(&persisted), "{persisted}");
}
