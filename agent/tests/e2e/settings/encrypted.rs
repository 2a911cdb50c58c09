//! An encrypted release: carried by a member that cannot read it.

use data_encoding::BASE64;
use groundswell_api::calls::{CallErrorKind, Caller, request};
use groundswell_release::encryption::envelope::Envelope;
use groundswell_release::encryption::release::KEYS_FILE;

use super::steps::files_with;
use crate::support::{Fleet, block_on, component, read, until};

#[test]
fn only_its_audience_reads_an_encrypted_release() {
    let mut fleet = Fleet::running(4, &component("web"));
    let audience: Vec<String> = fleet.machines()[1..].iter().map(|one| one.node().to_string()).collect();
    fleet.change_census(&format!("enrol {} --labels class=vault", audience.join(" ")));
    let filler: String = (0..200_000_u32).map(|line| format!("{line}\n")).collect();
    fleet.write("web/component.toml", "run = ['sh', 'server']");
    fleet.write("web/server", "exec sleep 600");
    fleet.write("web/hidden-name", format!("{filler}private words 1"));
    assert!(fleet.release_web("1.0", " --class vault --encrypt").contains("all files, for 3 machines"));
    assert!(read(fleet.current(1, "web").join("hidden-name")).ends_with("private words 1"));
    assert!(fleet.pid(1).is_some());
    for carrier in [fleet.machine(0).data(""), fleet.path("web-1.0.release")] {
        assert!(
            files_with(&carrier, "private words").is_empty()
                && files_with(&carrier, "hidden-name").is_empty()
        );
    }

    let keys = std::fs::read(fleet.current(1, "web").with_file_name("active").join(KEYS_FILE)).expect("keys");
    let envelope = Envelope::parse(&keys).expect("an envelope");
    assert_eq!(envelope.binding.header.owner().expect("an owner").as_str(), "web");
    let holder = fleet.machine(1).node();
    let ask = request::Key {
        header: envelope.binding.text.clone(),
        sealed: envelope.sealed_for(&holder).map(|key| BASE64.encode(key)),
    };
    let refusal = block_on(fleet.client(0).ask(holder, &ask)).expect_err("no key for the carrier");
    assert_eq!(refusal.kind(), CallErrorKind::Refused);
    block_on(fleet.client(2).ask(holder, &ask)).expect("a key for the audience");

    fleet.write("web/hidden-name", format!("{filler}private words 2"));
    let plain = "release build --component web --release-version 2.0 --tree web --from web-1.0.release";
    fleet.says(&format!("{plain} --class vault"), 6, &["add --encrypt"]);
    let built = fleet.release_web("2.0", " --class vault --encrypt --from web-1.0.release");
    let percent =
        built.split_once(" % of full").and_then(|(before, _)| before.rsplit('(').next()?.parse::<u32>().ok());
    assert!(percent.is_some_and(|percent| percent < 25), "{built}");

    let late = fleet.enrol_late(" --labels class=vault", &component("web"));
    let has_it = || read(fleet.current(late, "web").join("hidden-name")).ends_with("words 2");
    until("a late member has decrypted it", has_it);
}
