//! Data directories across releases: failed versions are removed, and a service's state is preserved.

use std::path::PathBuf;

use groundswell_lab::demo::machine::ComponentSection;
use groundswell_protocol::node::event::Stage;
use groundswell_tests::field::{Field, component};
use groundswell_tests::trees::{self, BAD_FILE};

const BAD: [&str; 5] = ["2.0", "3.0", "4.0", "5.0", "6.0"];
/// Size of each version; a quarter of it is unique to that version.
const BYTES: usize = 4 << 20;
/// Allowed growth after five failures: enough for journal, history and logs, but less than one version's unique bytes.
const GROWTH_MAX: u64 = 512 << 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_releases_leave_no_bytes_and_take_nothing_that_a_program_stored() {
    let mut field = with_a_program(3, NOTE_VERSION);
    field.fleet.start_all().expect("agents");
    field.ready().await;
    let first = field.build(field.draft_of("1.0", 1, BYTES)).await;
    field.publish(&first, 0).await;
    field.confirmed("1.0", &field.everybody()).await;
    let before: Vec<u64> = field.everybody().into_iter().map(|place| bytes(&field, place)).collect();

    for (sequence, version) in (2..).zip(BAD) {
        let draft = field.draft_of(version, sequence, BYTES);
        std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
        let bad = field.build(draft).await;
        field.publish(&bad, 0).await;
        field.stopped(&bad, "1.0").await;
    }
    field
        .until("the data folders are hardly larger than before", async || {
            field.everybody().into_iter().all(|place| bytes(&field, place) < before[place] + GROWTH_MAX)
        })
        .await;

    let good = field.build(field.draft_of("7.0", 7, BYTES)).await;
    field.publish(&good, 0).await;
    field.confirmed("7.0", &field.everybody()).await;
    for place in field.everybody() {
        let stored = std::fs::read_to_string(stored(&field, place)).expect("what the program stored");
        let versions: Vec<&str> = stored.lines().collect();
        assert_eq!((versions.first(), versions.last()), (Some(&"1.0"), Some(&"7.0")), "{versions:?}");
    }
}

/// A service must not keep running on files that were replaced underneath it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_files_released_again_begin_anew_if_the_program_had_changed_them() {
    let mut field = with_a_program(2, "echo >> beside; wc -l < beside >> $STATE_DIRECTORY/versions");
    field.fleet.start_all().expect("agents");
    field.ready().await;
    for sequence in [1, 2] {
        let release = field.build(field.draft("1.0", sequence)).await;
        field.publish(&release, 0).await;
        field
            .until("it is confirmed", async || {
                for place in field.everybody() {
                    let known = field.rollout(place, release.rollout()).await;
                    if known.is_none_or(|known| known.my_stage != Stage::Confirmed) {
                        return false;
                    }
                }
                true
            })
            .await;
    }
    for place in field.everybody() {
        let begun = std::fs::read_to_string(stored(&field, place)).expect("what the program stored");
        assert_eq!(begun.split_whitespace().collect::<Vec<_>>(), ["1", "1"]);
    }
}

/// Appends the version to a file in the persistent state directory.
const NOTE_VERSION: &str = "cat version.txt >> $STATE_DIRECTORY/versions; echo >> $STATE_DIRECTORY/versions";

/// A cluster whose service runs `commands` and then sleeps.
fn with_a_program(nodes: usize, commands: &str) -> Field {
    let field = Field::found(nodes);
    let script = format!("{commands}; exec sleep 100000");
    let run = ["/bin/sh", "-c", &script].map(str::to_owned).to_vec();
    for machine in field.fleet.machines() {
        let program = ComponentSection { run: run.clone(), ..component() };
        let bundle = field.fleet.directory().bundle_path();
        let file = machine.agent_file(&bundle, field.fleet.bootstrap(), vec![program]);
        machine.configure(&file).expect("a configuration");
    }
    field
}

fn stored(field: &Field, place: usize) -> PathBuf {
    field.fleet.machines()[place].data().join("state").join(component().name).join("versions")
}

fn bytes(field: &Field, place: usize) -> u64 {
    trees::files(&field.fleet.machines()[place].data()).iter().map(|(_, bytes)| bytes).sum()
}
