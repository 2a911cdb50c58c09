//! Names and own labels travel in the inventory, and releases go by them.

use serde_json::Value;

use crate::fixture::{Story, read, until};
use crate::project::begin;

const DEPLOY: &str = "deploy jobs --yes --plan quick.toml";

fn runs(story: &Story, machine: usize) -> String {
    read(story.data(machine, "state/jobs/runs"))
}

async fn until_it_runs(story: &Story, machine: usize, expected: &str) {
    until(expected, async || (runs(story, machine) == expected).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_goes_to_own_labels_and_to_a_machine_that_gets_them_while_it_is_off() {
    let mut story = begin(4).await;
    let [first, second, third] = [0, 1, 2].map(|machine| story.fleet.machines()[machine].node());
    story.write(&[
        (
            "jobs/component.toml",
            "name = 'jobs'\nconfig = ['secrets']\nenvironment.WORD = '${secret:word}'\n\
             run = ['sh', '-c', 'echo -n $SWELL_VERSION $WORD > $STATE_DIRECTORY/runs; exec sleep 600']",
        ),
        ("jobs/secrets/component.toml", "kind = 'config'"),
        ("word", "hushed"),
    ]);
    story.exits(0, "secret set word --file word --tree jobs/secrets");
    story.says(4, &format!("{DEPLOY} --label team=shop"), "none has the label team");
    story.says(
        0,
        &format!("fleet enrol {first} --name till --labels Team=shop,gpu=a"),
        "till has the own labels gpu=a,team=shop",
    );
    story.says(2, &format!("fleet enrol {second} --name Till"), "several machines");
    story.exits(0, &format!("fleet enrol {second} --labels team=mail"));
    story.says(0, &format!("{DEPLOY} --label team=shop --release-version 1"), "till has passed");
    story.exits(0, &format!("{DEPLOY} --label team=mail --release-version m"));
    assert_eq!([0, 1, 2, 3].map(|machine| runs(&story, machine)), ["1 hushed", "m hushed", "", ""]);

    story.fleet.machine(2).kill();
    story.exits(0, &format!("fleet enrol {third} --labels team=shop"));
    story.write(&[("jobs/more", ""), ("quick.toml", &(read(story.path("quick.toml")) + "stage_s = 5"))]);
    story.says(0, &format!("{DEPLOY} --label team=shop --release-version 2"), "on 1 of 2 machines");
    story.start_again(2).await;
    until_it_runs(&story, 2, "2 hushed").await;
    story.says(2, "rollback jobs --yes", "has several releases");
    story.exits(0, "rollback jobs --label team=shop --yes");
    until_it_runs(&story, 2, "1 hushed").await;
    assert_eq!([1, 3].map(|machine| runs(&story, machine)), ["m hushed", ""]);

    // Another operator has only the bundle, and changes a label without losing the others.
    std::fs::remove_file(story.fleet.directory().path().join("fleet.inventory")).unwrap();
    story.says(0, "status", "till (");
    story.says(0, "fleet enrol till --labels gpu=", "till has the own labels team=shop\n");
    let shown: Value = serde_json::from_str(&story.exits(0, "fleet show --json")).unwrap();
    assert_eq!(
        shown["nodes"].as_array().unwrap().iter().filter(|one| one["labels"]["team"].is_string()).count(),
        3
    );
    story.exits(0, "history verify");
}
