//! A ring's check runs like a hook, beside everything else.

use groundswell_lab::demo::fleet::enrolment;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;

use super::{SLEEPS, Story, http_service, read};
use crate::fixture::{signal, until_gone};

/// The first machine is in the ring `staging`, and runs this script of the shell as its check.
async fn with_check(script: &str, limit: &str) -> Story {
    let mut story = Story::begin(2, "").await;
    let directory = story.fleet.directory();
    let mut bundle = directory.read_bundle().expect("a bundle");
    let staging = Enrolment { ring: "staging".to_owned(), ..enrolment(story.fleet.machines()[0].node()) };
    enrol(&mut bundle, &[staging], AgentVersion::FIRST, &directory.read_keys().expect("keys"))
        .expect("enrolled");
    bundle.write(&directory.bundle_path()).expect("written");
    story.fleet.client(0).submit(&bundle.census_fact().expect("a census").signed).await.expect("accepted");
    let check = format!("check = ['sh', '-c', '{script}'], check_timeout = '{limit}'");
    story.plan =
        format!("trial_s = 1\nrings = ['staging', 'production']\nring.staging = {{ {check} }}").leak();
    story
}

impl Story {
    async fn until_check_runs(&self) -> u32 {
        self.until("the check's child", async || read(&self.data("state/web/child")).trim().parse().ok())
            .await
    }
}

const HANGS: &str =
    r#"trap "" TERM; setsid sleep 600 & echo $! > $STATE_DIRECTORY/child; echo loading; wait"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_has_the_folder_variables_and_port_of_its_version() {
    let story = with_check("test -x server && echo checked $SWELL_VERSION $COLOUR $SWELL_PORT", "60s").await;
    let address = http_service().0;
    // Nobody opens it, so the two machines can share it.
    let port = format!("ports.http = {{ address = '{address}', opened_by = 'program' }}");
    story.release("web", "1", SLEEPS, &format!("{port}\nenvironment.COLOUR = 'green'")).await;
    story.until_history("the ring's check of 1 passed").await;
    let line = format!("checked 1 green {}", address.port());
    story.until(&line, async || story.swell("logs web --socket SOCKET").contains(&line).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_is_killed_at_its_limit_and_the_fleet_learns_why() {
    let story = with_check(HANGS, "2s").await;
    story.publish("web", "1", SLEEPS, "");
    until_gone(story.until_check_runs().await).await;
    let log = story.fleet.machines()[1].log();
    let note = "it did not end within 2s";
    story.until(note, async || read(&log).contains(note).then_some(())).await;
    assert!(!read(&log).contains("its last output: loading"), "output stays on its machine");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_and_a_revert_do_not_wait_for_a_check_and_end_it() {
    let mut story = with_check(HANGS, "10 min").await;
    let checked = std::mem::replace(&mut story.plan, "trial_s = 1");
    story.release("web", "1", SLEEPS, "").await;
    story.plan = checked;
    story.publish("web", "2", SLEEPS, "");
    let child = story.until_check_runs().await;
    signal(story.until_web_runs("2").await, rustix::process::Signal::KILL);
    story.until_web_runs("1").await;
    until_gone(child).await;
}
