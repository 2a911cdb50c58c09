//! Releases that travel as files, to devices that reach no hub.

use rustix::process::Signal;

use super::devices::{OFTEN, noise, publish, until_done, with_devices};
use crate::support::Fleet;

#[test]
fn a_device_without_a_network_is_updated_from_a_stick() {
    let mut fleet = with_devices(&["k"], OFTEN);
    fleet.stop("k", Signal::TERM);
    let filler = noise(1, 600_000);
    for version in ["1", "2"] {
        publish(&fleet, version, &format!("{filler}{version}"));
        until_done(&fleet, version);
        fleet.ok(&format!("release export web --out {version}.swell @a"));
    }
    fleet.write("web-3/server", "#!/bin/sh\nexec sleep 600 # 3\n");
    fleet.write("web-3/filler", format!("{filler}3"));
    fleet.write("web-3/component.toml", "run = ['./server']");
    fleet.ok("release build --component web --release-version 3 --tree web-3 --plan plan.toml --from web-2.release --out 3.release @a");
    fleet.ok("release sign 3.release --key fleet/keys/release.key");
    fleet.says("release export 3.release @a", 6, &["--approve"]);
    fleet.stop("a", Signal::TERM);
    fleet.ok("release export 3.release --approve --delta --out 3.swell");
    assert!(fleet.path("3.swell").metadata().unwrap().len() < 20_000);

    fleet.machine("k").edit("data = ", "import_from = ['media']\ndata = ");
    fleet.start("k");
    fleet.says("release import 3.swell @k", 6, &["nor as a delta from nothing"]);
    let mut damaged = std::fs::read(fleet.path("2.swell")).unwrap();
    *damaged.last_mut().unwrap() ^= 1;
    std::fs::write(fleet.path("damaged.swell"), damaged).unwrap();
    fleet.says("release import damaged.swell @k", 3, &["it is damaged"]);
    fleet.ok("release import 2.swell @k");
    // The trial goes on without the file, and without a hub.
    fleet.stop("k", Signal::KILL);
    fleet.start("k");
    fleet.until_confirmed("web", "2");
    fleet.says("release import 1.swell @k", 6, &["is older than 2"]);
    assert!(fleet.ok("release import 2.swell @k").contains("runs here already"));

    std::fs::create_dir_all(fleet.path("k/media/STICK")).unwrap();
    std::fs::copy(fleet.path("3.swell"), fleet.path("k/media/STICK/UPDATE.SWELL")).unwrap();
    fleet.until_confirmed("web", "3");
    assert!(fleet.ok("status @k").contains("web 3 is imported"));

    Fleet::joined(&["a"]).says(
        &format!("release import {} @a", fleet.path("2.swell").display()),
        6,
        &["it is for fleet"],
    );
}

#[test]
fn an_approved_file_for_others_reaches_nobody_and_its_sequence_is_not_used_again() {
    let fleet = with_devices(&["k"], OFTEN);
    fleet.write("web/server", "#!/bin/sh\nexec sleep 600\n");
    fleet.write("web/component.toml", "run = ['./server']");
    let build = "release build --component web --tree web --class kiosk";
    fleet.ok(&format!("{build} --release-version 1 --out 1.release @a"));
    fleet.ok("release sign 1.release --key fleet/keys/release.key");
    fleet.says("release export 1.release --approve --out stick/", 3, &["there is no directory"]);
    fleet.ok("release export 1.release --approve --out 1.swell");
    fleet.says("release import 1.swell @a", 6, &["is for other labels"]);
    assert_eq!(fleet.status("a").node.rollouts.len(), 0);
    assert!(fleet.ok(&format!("{build} --release-version 2 --out 2.release @a")).contains("sequence 2"));
    fleet.ok("fleet backup saved @a");
    fleet.says("fleet restore saved --dir again --dry-run", 0, &["again would get", "nothing was changed"]);
    assert!(!fleet.path("again").exists());
    fleet.ok("fleet restore saved --dir again");
    assert_eq!(fleet.read("again/exported.json"), fleet.read("fleet/exported.json"));
}

#[test]
fn a_file_that_came_too_early_is_tried_again_and_a_sequence_that_is_used_twice_is_shown() {
    let mut fleet = with_devices(&["k"], OFTEN);
    fleet.stop("k", Signal::TERM);
    fleet.machine("k").edit("data = ", "import_from = ['media']\ndata = ");
    fleet.write("plan.toml", "trial_s = 2\nbake_s = 0");
    let build = |version: &str, more: &str| {
        fleet.write(&format!("{version}/server"), format!("#!/bin/sh\nexec sleep 600 # {version}\n"));
        fleet.write(&format!("{version}/filler"), &(noise(1, 600_000) + version));
        fleet.write(&format!("{version}/component.toml"), "run = ['./server']");
        fleet.ok(&format!("release build --component web --release-version {version} --tree {version} --plan plan.toml --class kiosk --out {version}.release {more} @a"));
        fleet.ok(&format!("release sign {version}.release --key fleet/keys/release.key"));
    };
    build("1", "");
    fleet.ok("release export 1.release --approve --out 1.swell");
    build("2", "--from 1.release");
    // Nothing knows of 2 yet, so this gets its sequence.
    build("other", "");
    fleet.write("k/media/note.txt", "");
    fleet.ok("release export 2.release --approve --delta --out k/media/2.swell");
    fleet.stop("a", Signal::TERM);
    fleet.start("k");
    fleet.until_prints("status @k", "nor as a delta from nothing");
    fleet.ok("release import 1.swell @k");
    fleet.until_confirmed("web", "2");

    fleet.stop("k", Signal::TERM);
    fleet.start("a");
    fleet.ok("release publish other.release @a");
    fleet.start("k");
    fleet.until_prints("status @k", "another release has its sequence");
    fleet.until_prints("status @a", "two releases with one sequence");
}
