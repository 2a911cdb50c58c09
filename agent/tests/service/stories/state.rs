//! Snapshots and hooks, forward and back.

use super::{SLEEPS, Story, read};

/// Its migration appends to the file `rows` in the state. Every hook notes itself in the logs.
fn migrating(restores: bool, after_migration: &str) -> String {
    let mut text = format!("[state]\nrestore_on_rollback = {restores}\n[hooks]\ntimeout = '8s'\n");
    let migration = format!("echo $SWELL_VERSION >> $STATE_DIRECTORY/rows; {after_migration}");
    for (hook, more) in [
        ("before_switch", &*migration),
        ("after_switch", ""),
        ("before_rollback", ""),
        ("after_rollback", ""),
    ] {
        text += &format!(
            "{hook} = ['sh', '-c', 'echo {hook} $SWELL_FROM_VERSION-${{SWELL_TO_VERSION}} >> $LOGS_DIRECTORY/hooks; {more}']\n"
        );
    }
    text
}

fn rows(story: &Story) -> String {
    read(&story.data("state/web/rows")).replace('\n', " ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_comes_back_only_where_the_definition_says_so() {
    let story = Story::begin(1, "").await;
    story.release("web", "1", SLEEPS, &migrating(true, "")).await;
    for (version, restores, ending, why, left) in [
        ("2", true, "exit 3", "exit status: 3", "1 "),
        ("3", true, "sleep 600", "did not end within 8s", "1 "),
        ("4", false, "exit 4", "exit status: 4", "1 4 "),
    ] {
        story.publish("web", version, SLEEPS, &migrating(restores, ending));
        story.until_history(why).await;
        story.until_history(&format!("went back from {version} to 1")).await;
        story.until_web_runs("1").await;
        assert_eq!(rows(&story), left);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_runs_the_hooks_for_going_back_and_keeps_what_it_replaces() {
    let story = Story::begin(1, "").await;
    for version in ["1", "2"] {
        story.release("web", version, SLEEPS, &migrating(true, "")).await;
    }
    story.swell("rollback web 1 --key KEY --socket SOCKET --yes");
    story.until_confirmed("web", "1").await;
    assert_eq!(rows(&story), "1 ");
    let hooks = read(&story.data("logs/web/hooks"));
    assert_eq!(
        hooks.lines().skip(2).collect::<Vec<_>>(),
        ["before_switch 1-2", "after_switch 1-2", "before_rollback 2-1", "after_rollback 2-1"]
    );
    story.swell("snapshot restore web 2 --socket SOCKET --yes");
    assert_eq!(rows(&story), "1 2 ");
    story.until_web_runs("1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_killed_in_a_migration_keeps_the_snapshot_of_before() {
    let mut story = Story::begin(1, "").await;
    story.release("web", "1", SLEEPS, &migrating(true, "")).await;
    story.publish("web", "2", SLEEPS, &migrating(true, "mkdir $CACHE_DIRECTORY/once && sleep 600"));
    story.until("the migration", async || story.data("cache/web/once").exists().then_some(())).await;
    story.kill_and_start_agent().await;
    story.until_history("went back from 2 to 1").await;
    assert_eq!(rows(&story), "1 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_that_cannot_be_made_stops_the_switch_and_not_the_service() {
    let story = Story::begin(1, "").await;
    story.release("web", "1", SLEEPS, &migrating(true, "")).await;
    std::fs::write(story.data("snapshots"), "not a folder").expect("written");
    story.publish("web", "2", SLEEPS, &migrating(true, ""));
    story.until_history("no snapshot could be made").await;
    story.until_web_runs("1").await;
    assert_eq!(rows(&story), "1 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_is_aborted_in_its_migration_never_starts() {
    let story = Story::begin(1, "").await;
    story.release("web", "1", SLEEPS, &migrating(true, "")).await;
    let waits = migrating(true, "until test -e $CACHE_DIRECTORY/go; do sleep 0.1; done").replace("8s", "90s");
    story.publish("web", "2", "touch $CACHE_DIRECTORY/started; exec sleep 600", &waits);
    story.until_status("`before_switch` of 2 runs").await;
    story.swell("rollout abort web --key OPERATOR --socket SOCKET --yes");
    std::fs::write(story.data("cache/web/go"), "").expect("written");
    story.until_history("went back from 2 to 1").await;
    assert!(!story.data("cache/web/started").exists());
    assert_eq!(rows(&story), "1 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_without_the_snapshot_refuses_the_rollback() {
    let story = Story::begin(1, "").await;
    for version in ["1", "2"] {
        story.release("web", version, SLEEPS, &migrating(true, "")).await;
    }
    let pid = story.until_web_runs("2").await;
    story.swell("snapshot remove web 1 --force --socket SOCKET");
    story.swell("rollback web 1 --key KEY --socket SOCKET --yes");
    story.until_status("it would restore the state of 1").await;
    assert_eq!(story.until_web_runs("2").await, pid);
}
