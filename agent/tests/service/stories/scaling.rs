//! Instances follow the load, and a recommendation says why they do not.

use groundswell_api::components::ComponentState;

use super::{SLEEPS, Story, http_service, read};
use crate::fixture::Load;

const BY_QUEUE: &str = "instances = { min = 1, max = 3 }
[scaling]
queue = { command = ['cat', '${STATE_DIRECTORY}/queue'], target = 10 }
up_after = '0s'
down_after = '1s'";

impl Story {
    fn set_queue(&self, length: i32) {
        std::fs::write(self.data("state/web/queue"), length.to_string()).expect("written");
    }

    async fn until_instances(&self, count: usize) {
        self.until_web("instances", |view| {
            view.instances.len() == count && view.state == ComponentState::Running
        })
        .await;
    }

    /// Returns the number of instances.
    async fn until_recommended(&self, words: &str) -> usize {
        let view =
            self.until_web(words, |view| view.recommendation.iter().any(|text| text.contains(words))).await;
        view.instances.len()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instances_follow_a_queue_without_losing_a_request() {
    let mut story = Story::begin(1, "").await;
    let (address, server, definition) = http_service();
    story.release("web", "1", &server, &format!("{definition}{BY_QUEUE}")).await;
    let load = Load::start(address, 1);
    story.set_queue(45);
    story
        .until_history("scaled from 1 to 3: its queue holds 45, and the target is 10 for each instance")
        .await;
    story.until_recommended("5 instances instead of 3 would fit").await;
    story.until_recommended("`instances` allows at most 3").await;

    std::fs::remove_file(story.data("state/web/queue")).expect("removed");
    story.kill_and_start_agent().await;
    let view = story.until_web("a reason", |view| !view.measuring.is_empty()).await;
    assert_eq!((view.instances.len(), view.recommendation), (3, None));
    story.set_queue(-1);
    story.until_web("no length", |view| view.measuring.iter().any(|text| text.contains("below 0"))).await;
    story.set_queue(0);
    story.until_history("scaled from 3 to 2").await;
    story.until_instances(1).await;
    assert_eq!(load.end().await.1, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_the_machine_and_a_trial_each_hold_it_back() {
    let mut story = Story::begin(1, "scaling.act = false").await;
    story.release("web", "1", SLEEPS, BY_QUEUE).await;
    story.set_queue(20);
    assert_eq!(story.until_recommended("act = false").await, 1);

    assert!(
        story
            .swell("component scale web 3 --socket SOCKET")
            .contains("until `swell component scale web auto`")
    );
    let config = story.data("../agent.toml");
    std::fs::write(&config, read(&config).replace("scaling.act = false", "")).expect("written");
    story.swell("reload --socket SOCKET");
    assert_eq!(story.until_recommended("an operator has set the number").await, 3);
    story.swell("component scale web AUTO --socket SOCKET");
    story.until_instances(2).await;

    story.plan = "trial_s = 6";
    story.publish("web", "2", SLEEPS, BY_QUEUE);
    story.until_history("switched from 1 to 2").await;
    story.set_queue(30);
    assert_eq!(story.until_recommended("on trial").await, 2);
    story.until_instances(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_opens_its_port_gets_only_a_recommendation() {
    let story = Story::begin(1, "scaling = { cpu = 0.01, up_after = '1s', warm_up = '2s' }").await;
    let ports = format!("ports.a = {{ address = '{}', opened_by = 'program' }}", http_service().0);
    story.release("web", "1", "while :; do :; done", &ports).await;
    assert_eq!(
        story
            .until_recommended("cores, and the target is 0.01 for each instance; but several instances need")
            .await,
        1
    );
}
