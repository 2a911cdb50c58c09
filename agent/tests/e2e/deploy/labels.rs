//! Names and own labels travel in the inventory, and releases go by them.

use serde_json::Value;

use super::project::begin;
use crate::support::{Fleet, read, until};

const DEPLOY: &str = "deploy jobs --yes --plan quick.toml";

fn runs(fleet: &Fleet, machine: usize) -> String {
    read(fleet.machine(machine).data("cache/jobs/runs"))
}

fn until_it_runs(fleet: &Fleet, machine: usize, expected: &str) {
    until(expected, || runs(fleet, machine) == expected);
}

#[test]
#[ignore = "long"]
fn a_release_goes_to_own_labels_and_to_a_machine_that_gets_them_while_it_is_off() {
    let mut fleet = begin(4);
    let [first, second, third] = [0, 1, 2].map(|machine| fleet.machine(machine).node());
    fleet.write_all(&[
        (
            "jobs/component.toml",
            "name = 'jobs'\nconfig = ['secrets']\nenvironment.WORD = '${secret:word}'\n\
             run = ['sh', '-c', 'echo -n $SWELL_VERSION $WORD > $CACHE_DIRECTORY/runs; exec sleep 600']",
        ),
        ("jobs/secrets/component.toml", "kind = 'config'"),
        ("word", "hushed"),
    ]);
    fleet.exits("secret set word --file word --tree jobs/secrets", 0);
    fleet.says(&format!("{DEPLOY} --label team=shop"), 4, &["none has the label team"]);
    fleet.says(
        &format!("fleet enrol {first} --name till --labels Team=shop,gpu=a"),
        0,
        &["till has the custom labels gpu=a,team=shop"],
    );
    fleet.says(&format!("fleet enrol {second} --name Till"), 2, &["several machines"]);
    fleet.exits(&format!("fleet enrol {second} --labels team=mail"), 0);
    fleet.says(&format!("{DEPLOY} --label team=shop --release-version 1"), 0, &["till has passed"]);
    fleet.exits(&format!("{DEPLOY} --label team=mail --release-version m"), 0);
    assert_eq!([0, 1, 2, 3].map(|machine| runs(&fleet, machine)), ["1 hushed", "m hushed", "", ""]);

    fleet.kill(2);
    fleet.exits(&format!("fleet enrol {third} --labels team=shop"), 0);
    fleet.write_all(&[("jobs/more", ""), ("quick.toml", &(fleet.read("quick.toml") + "stage_s = 5"))]);
    fleet.says(&format!("{DEPLOY} --label team=shop --release-version 2"), 0, &["on 1 of 2 machines"]);
    fleet.start(2);
    fleet.until_ready();
    until_it_runs(&fleet, 2, "2 hushed");
    fleet.says("rollback jobs --yes", 2, &["has several releases"]);
    fleet.exits("rollback jobs --label team=shop --yes", 0);
    until_it_runs(&fleet, 2, "1 hushed");
    assert_eq!([1, 3].map(|machine| runs(&fleet, machine)), ["m hushed", ""]);

    // Another operator has only the bundle, and changes a label without losing the others.
    std::fs::remove_file(fleet.directory().path().join("fleet.inventory")).unwrap();
    fleet.says("status", 0, &["till ("]);
    fleet.says("fleet enrol till --labels gpu=", 0, &["till has the custom labels team=shop\n"]);
    let shown: Value = serde_json::from_str(&fleet.exits("fleet show --json", 0)).unwrap();
    assert_eq!(
        shown["nodes"].as_array().unwrap().iter().filter(|one| one["labels"]["team"].is_string()).count(),
        3
    );
    fleet.exits("history verify", 0);
}
