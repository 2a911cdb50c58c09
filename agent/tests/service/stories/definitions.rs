//! What a machine takes and refuses, needs, shares of traffic, and an operator's commands.

use groundswell_api::components::{Action, ComponentState};

use super::{SLEEPS, Story, http_service, read};
use crate::fixture::{Load, answers_of, is_running, request, served_version, until_gone};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_the_machine_forbids_or_lacks_is_refused_until_that_changes() {
    let story = Story::begin(1, "allow = { ports = [1] }").await;
    let (address, server, definition) = http_service();
    story.publish("db", "1", SLEEPS, "resources = { memory = '900 TB' }");
    story.until_status("MiB of memory").await;
    story.publish("web", "1", &server, &definition);
    story.until_status(&address.port().to_string()).await;
    assert_eq!(std::fs::read_dir(story.data("components/web/slots")).expect("slots").count(), 0);
    let config = story.data("../agent.toml");
    std::fs::write(&config, read(&config).replace("ports = [1]", "ports = ['1024-65535']")).expect("written");
    story.swell("reload --socket SOCKET");
    story.until_confirmed("web", "1").await;
    std::fs::write(&config, read(&config) + "\nports.htp = 1").expect("written");
    assert!(story.fleet.client(0).reload().await.unwrap_err().to_string().contains("no port `htp`"));
    assert_eq!(served_version(address).await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_need_is_installed_first_and_a_cycle_is_refused() {
    let story = Story::begin(1, "").await;
    story.release("db", "1.9", SLEEPS, "").await;
    story.publish("web", "1", SLEEPS, "needs = { db = '1.10' }");
    story.until_status("needs db 1.10 or later, and this machine has 1.9").await;
    story.release("db", "1.10", SLEEPS, "").await;
    story.until_confirmed("web", "1").await;
    story.publish_with(" --force", "db", "1.11", SLEEPS, "needs = { web = '1' }");
    story.until_status("db needs web needs db").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shares_rise_although_the_agent_is_killed_and_no_request_fails() {
    let mut story = Story::begin(1, "").await;
    let (address, server, definition) = http_service();
    story.release("web", "1", &server, &definition).await;
    let (old, load) = (story.until_web_runs("1").await, Load::start(address, 1));
    story.plan = "trial_s = 9\ntraffic = [5, 25, 100]";
    story.publish("web", "2", &server, &definition);
    let during = story.until_web("a share", |view| view.share == Some(25)).await;
    story.fleet.machine(0).kill();
    assert!((50..=150).contains(&answers_of("2", address, 400).await));
    story.fleet.start(0).expect("the next agent");
    story.until_confirmed("web", "2").await;
    assert_eq!(Some(story.until_web_runs("2").await), during.instances[0].pid);
    until_gone(old).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blue_green_shows_clients_no_bad_version_and_goes_back_to_the_same_process() {
    let mut story = Story::begin(1, "").await;
    let (address, server, definition) = http_service();
    story.release("web", "1", &server, &definition).await;
    let (blue, load) = (story.until_web_runs("1").await, Load::start(address, 1));
    story.plan = "trial_s = 4\ntraffic = 'blue-green'\nprobes = [{ http = { path = '/health' }, period_ms = 100, timeout_ms = 5000 }]";
    let bad = format!("printf '\\nfail_after_ms = 0' >> service.toml; {server}");
    story.publish("web", "2", &bad, &definition.replace("http = '/health'", "notify = true"));
    story.until_history("went back from 2 to 1").await;
    story.release("web", "3", &server, &definition).await;
    assert_eq!(answers_of("3", address, 20).await, 20);
    story.swell("rollback web 1 --key KEY --socket SOCKET --yes");
    assert_eq!(story.until_web_runs("1").await, blue);
    assert_eq!(load.end().await.1, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scale_and_stop_last_across_agents() {
    let mut story = Story::begin(1, "").await;
    let (address, server, definition) = http_service();
    story.release("web", "1", &server, &format!("{definition}instances = {{ min = 1, max = 3 }}")).await;
    let (first, load) = (story.until_web_runs("1").await, Load::start(address, 1));
    story.act("web", Action::Scale { instances: 3 }).await;
    story.act("web", Action::Restart).await;
    until_gone(first).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
    story.act("web", Action::Stop).await;
    story.kill_and_start_agent().await;
    story.until_web("stopped", |view| view.state == ComponentState::Stopped).await;
    assert!(request(address).await.is_err());
    story.act("web", Action::Start).await;
    let view = story
        .until_web("three", |view| view.instances.len() == 3 && view.state == ComponentState::Running)
        .await;

    let config = story.data("../agent.toml");
    std::fs::write(&config, read(&config).replace("'web'", "'other'")).expect("written");
    let pids = view.instances.iter().map(|instance| instance.pid.expect("a process"));
    assert!(pids.clone().all(is_running));
    story.kill_and_start_agent().await;
    futures::future::join_all(pids.map(until_gone)).await;
}
