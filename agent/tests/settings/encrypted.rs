//! An encrypted release: carried by a member that cannot read it.

use data_encoding::BASE64;
use groundswell_api::calls::{Call, Caller};
use groundswell_release::encryption::envelope::Envelope;
use groundswell_release::encryption::release::KEYS_FILE;

use crate::fixture::{Story, read, until};
use crate::steps::files_with;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_audience_reads_an_encrypted_release() {
    let mut story = Story::begin(4, "", "").await;
    let audience: Vec<String> =
        story.fleet.machines()[1..].iter().map(|one| one.node().to_string()).collect();
    story.change_census(&format!("enrol {} --class vault", audience.join(" ")));
    let filler: String = (0..200_000_u32).map(|line| format!("{line}\n")).collect();
    story.write("web/component.toml", "run = ['sh', 'server']");
    story.write("web/server", "exec sleep 600");
    story.write("web/hidden-name", &format!("{filler}private words 1"));
    assert!(story.release_web("1.0", " --class vault --encrypt").await.contains("all files, for 3 machines"));
    assert!(read(story.current(1, "web").join("hidden-name")).ends_with("private words 1"));
    assert!(story.pid(1).await.is_some());
    for carrier in [story.fleet.machines()[0].data(), story.path("web-1.0.release")] {
        assert!(
            files_with(&carrier, "private words").is_empty()
                && files_with(&carrier, "hidden-name").is_empty()
        );
    }

    let keys = std::fs::read(story.current(1, "web").with_file_name("active").join(KEYS_FILE)).expect("keys");
    let (envelope, holder) = (Envelope::parse(&keys).expect("an envelope"), story.fleet.machines()[1].node());
    let ask = Call::Key {
        header: envelope.binding.text.clone(),
        sealed: envelope.sealed_for(&holder).map(|key| BASE64.encode(key)),
    };
    let refusal =
        story.fleet.client(0).call::<String>(holder, ask.clone()).await.expect_err("no key for the carrier");
    assert_eq!(refusal.kind(), std::io::ErrorKind::PermissionDenied);
    story.fleet.client(2).call::<String>(holder, ask).await.expect("a key for the audience");

    story.write("web/hidden-name", &format!("{filler}private words 2"));
    let plain =
        "release build --component web --release-version 2.0 --tree web --from web-1.0.release --dir FLEET";
    assert!(story.refused(plain, 6).contains("add --encrypt"));
    let built = story.release_web("2.0", " --class vault --encrypt --from web-1.0.release").await;
    let percent =
        built.split_once(" % of full").and_then(|(before, _)| before.rsplit('(').next()?.parse::<u32>().ok());
    assert!(percent.is_some_and(|percent| percent < 25), "{built}");

    let late = story.join(" --class vault", |_| Default::default()).await;
    let has_it =
        async || read(story.current(late, "web").join("hidden-name")).ends_with("words 2").then_some(());
    until("a late member has decrypted it", has_it).await;
}
