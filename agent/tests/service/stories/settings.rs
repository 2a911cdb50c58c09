//! Settings and secrets reach a service on either runner.

use super::{Story, read};

const SERVER: &str = r#"note() { echo "$(cat "$SWELL_CONFIG_DB/app.txt") $TOKEN $(cat "$CREDENTIALS_DIRECTORY/token")" > "$CACHE_DIRECTORY/seen"; }
take() { if grep -q fatal "$SWELL_CONFIG_DB/app.txt"; then exit 1; fi; note; }
trap take HUP; take; while :; do sleep 0.05; done"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_signalled_for_a_value_restarted_for_a_secret_and_saved_from_a_fatal_value() {
    let mut story = Story::begin(1, "").await;
    let folder = story.directory.path().to_owned();
    std::fs::create_dir(folder.join("db")).expect("a folder");
    let change = |story: &Story, file: &str, text: &str, command: &str| {
        std::fs::write(folder.join(file), text).expect("written");
        story.swell(&format!("{command} --dir FLEET --socket SOCKET"));
    };
    std::fs::write(folder.join("db/component.toml"), "kind = 'config'").expect("written");
    std::fs::write(folder.join("db/app.txt"), "one").expect("written");
    change(&story, "token", "a 'b\" $c", "secret set token --file token --wait");
    let definition = "config = ['db']\nreload = 'HUP'\nenvironment.TOKEN = '${secret:token}'";
    story.release("web", "1.0", SERVER, definition).await;
    let (pid, seen) = (story.until_web_runs("1.0").await, story.data("cache/web/seen"));
    assert_eq!(read(&seen), "one a 'b\" $c a 'b\" $c\n");

    story.kill_and_start_agent().await;
    change(&story, "db/app.txt", "two", "config publish --wait");
    assert!(read(&seen).starts_with("two ") && story.until_web_runs("1.0").await == pid);
    change(&story, "token", "next", "secret rotate token --file token --wait");
    assert_eq!(read(&seen), "two next next\n");

    std::fs::remove_file(&seen).expect("removed");
    change(&story, "db/app.txt", "fatal", "config publish");
    story.until_history("it did not take db").await;
    story.kill_and_start_agent().await;
    story.until("the old settings serve", async || (read(&seen) == "two next next\n").then_some(())).await;
}
