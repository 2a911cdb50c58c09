//! What must not come back or get lost when settings change: old secrets, and their encryption.

use groundswell_lab::demo::machine::Machine;
use groundswell_protocol::node::record::Ending;
use groundswell_release::encryption::release::KEYS_FILE;

use crate::fixture::{Story, read, until};
use crate::steps::SETTINGS;

const BACK: &str = "rollback site --key FLEET/keys/release.key --yes";

/// Waits until the last machine has these values, and the first knows that their release is done.
async fn until_values(story: &Story, workers: u32, password: &str) {
    let expected = format!("WORKERS={workers}\nPASSWORD={password}\n");
    until(&expected, async || {
        let (last, client) = (story.fleet.machines().len() - 1, story.fleet.client(0));
        let newest = client.status().await.ok()?.node.rollouts.pop()?;
        let is_archived = client.releases(&newest.component).await.ok()?.last()?.completed;
        let has_them = read(story.current(last, "site").join("app.env")) == expected;
        (has_them && newest.ending == Some(Ending::Done) && is_archived).then_some(())
    })
    .await;
}

fn write_settings(story: &Story) {
    story.write("plan.toml", "waves = ['100%']\ntrial = '1 s'\nbake = '0 s'\nbeacon_ms = 500");
    story.write("site/component.toml", "kind = 'config'");
    story.write("site/app.env", "WORKERS=4\nPASSWORD=${secret:db}\n");
    story.write("value", "leaked");
    story.swell("secret set db --file value --dir FLEET");
}

async fn rotate_and_break(story: &Story) {
    story.write("value", "fresh");
    story.swell("secret set db --file value --dir FLEET");
    story.swell("config set WORKERS 400 --wait --replace --plan plan.toml --dir FLEET");
    until_values(story, 400, "fresh").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_keeps_the_newest_secrets() {
    let story = Story::begin_with(1, |_: &Machine| (String::new(), SETTINGS.to_owned())).await;
    write_settings(&story);
    story.swell("config publish --wait --plan plan.toml --dir FLEET");
    rotate_and_break(&story).await;
    story.swell(BACK);
    until_values(&story, 4, "fresh").await;
    assert!(story.swell(&format!("{BACK} 1")).contains("already"));
    assert!(story.refused(BACK, 4).contains("completed before 1"));
    story.swell(&format!("{BACK} 1 --old-secrets"));
    until_values(&story, 4, "leaked").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_settings_stay_so_through_an_agent_that_lacks_them() {
    let is_first = std::cell::Cell::new(true);
    let lines = |_: &Machine| (String::new(), if is_first.take() { "" } else { SETTINGS }.to_owned());
    let story = Story::begin_with(2, lines).await;
    story.change_census(&format!("enrol {} --class vault", story.fleet.machines()[1].node()));
    write_settings(&story);
    let build = "release build --component site --tree site --class vault --plan plan.toml --dir FLEET";
    story.swell(&format!("{build} --release-version 1 --encrypt"));
    story.swell("release sign site-1.release --key FLEET/keys/release.key --dir FLEET");
    story.swell("release publish site-1.release");
    until_values(&story, 4, "leaked").await;
    std::fs::remove_dir_all(story.path("site-1.release")).expect("removed");
    assert!(story.refused(&format!("{build} --release-version 2"), 6).contains("add --encrypt"));

    let is_encrypted = || story.current(1, "site").with_file_name("active").join(KEYS_FILE).exists();
    rotate_and_break(&story).await;
    assert!(is_encrypted());
    story.swell(BACK);
    until_values(&story, 4, "fresh").await;
    assert!(is_encrypted());
}
