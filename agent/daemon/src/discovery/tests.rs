//! Lookups on one member, while the test plays the others.

use std::future::ready;
use std::time::Duration;

use groundswell_api::calls::{Request as _, request};
use groundswell_api::discovery::{NamedPort, Served, ServedComponent};

use super::*;
use crate::mailbox::{Request, respond};
use crate::testing::{TestMembers, fake_loop, web};

fn start(members: &TestMembers) -> Discovery {
    let rings = members.peers(0).census().unwrap().rings.clone();
    let mailbox = fake_loop(move |request| match request {
        Request::RingsFor(component, answer) => respond(answer, (component == web()).then(|| rings.clone())),
        Request::Audiences(_, answer) => respond(answer, vec![Select::default()]),
        _ => {}
    });
    let discovery = Discovery::new(Statuses::default(), watch::channel(None).1, members.peers(0), mailbox);
    tokio::spawn(discovery.directory.clone().run());
    discovery
}

/// The member answers once and hangs up, so the directory keeps asking it.
fn serve_web(members: &TestMembers, number: u8, is_leaving: bool) {
    serve_web_of(members, number, is_leaving, None);
}

fn serve_web_of(members: &TestMembers, number: u8, is_leaving: bool, environment: Option<String>) {
    let ports = vec![NamedPort { name: "http".to_owned(), address: ([0, 0, 0, 0], 80).into() }];
    let served = Served {
        environment,
        addresses: vec![[192, 0, 2, number].into()],
        components: vec![ServedComponent { component: web(), version: "1".to_owned(), ports, is_leaving }],
    };
    members.network.serve(members.node(number), move |_| ready(request::Served::answer(&served)));
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_leaving_is_listed_only_once_the_ready_one_is_lost() {
    let members = TestMembers::new(3);
    serve_web(&members, 1, false);
    serve_web(&members, 2, true);
    let mut changes = start(&members).follow(web(), None);
    let mut next = async || {
        let found = changes.next().await.unwrap().instances;
        Vec::from_iter(found.iter().map(|instance| instance.ports[0].address.to_string()))
    };
    assert_eq!(next().await, ["192.0.2.1:80"]);
    members.network.disconnect(members.node(1));
    assert_eq!(next().await, ["192.0.2.2:80"]);
}

#[tokio::test(start_paused = true)]
async fn a_name_outlasts_a_slow_restart_of_the_only_instances_agent_but_not_its_loss() {
    let members = TestMembers::new(2);
    serve_web(&members, 1, false);
    let directory = start(&members).directory;
    let addresses = async || directory.resolve(&web(), None).await.unwrap().instances.len();
    assert_eq!(addresses().await, 1);

    members.network.disconnect(members.node(1));
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(directory.look_up(&web(), None).await.unwrap().instances, []);
    assert_eq!(addresses().await, 1);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(addresses().await, 0);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_has_just_started_waits_for_addresses_before_it_says_that_there_are_none() {
    let members = TestMembers::new(2);
    let directory = start(&members).directory;
    let answer = tokio::spawn(async move { directory.resolve(&web(), None).await.unwrap().instances.len() });
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    serve_web(&members, 1, false);
    assert_eq!(answer.await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_component_or_ring_has_no_answer() {
    let members = TestMembers::new(2);
    let discovery = start(&members);
    assert_eq!(discovery.follow(ComponentName::new("db").unwrap(), None).next().await, None);
    assert_eq!(discovery.follow(web(), Some("moon".to_owned())).next().await, None);
}

#[tokio::test(start_paused = true)]
async fn the_few_instances_of_a_large_fleet_are_found_without_any_link() {
    let members = TestMembers::new(200);
    for number in [3, 100, 199] {
        serve_web(&members, number, false);
    }
    let mut changes = start(&members).follow(web(), None);
    let all_found = async { while changes.next().await.unwrap().instances.len() < 3 {} };
    tokio::time::timeout(Duration::from_secs(60), all_found).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_member_that_still_runs_its_former_environments_instance_is_not_listed() {
    let members = TestMembers::new(3);
    serve_web(&members, 1, false);
    serve_web_of(&members, 2, false, Some("former".to_owned()));
    let found = start(&members).follow(web(), None).next().await.unwrap().instances;
    assert_eq!(Vec::from_iter(found.iter().map(|instance| instance.node)), [members.node(1)]);
}
