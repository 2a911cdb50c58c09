//! Replicas are placed, drained, scaled and replaced, and DNS follows them.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use groundswell_lab::demo::machine::Machine;
use groundswell_protocol::placement::status::GroupStatus;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};

use crate::fixture::{Story, until};
use crate::project::{SERVER, begin, begin_with};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

/// The service has that port on another address.
fn dns_of(machine: &Machine) -> SocketAddr {
    ([127, 0, 0, 2], machine.service().port()).into()
}

fn ask(story: &Story, name: &str) -> Option<Message> {
    let (socket, mut query, mut answer) =
        (UdpSocket::bind("127.0.0.1:0").unwrap(), Message::query(), [0; 512]);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::SRV));
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket.send_to(&query.to_vec().unwrap(), dns_of(&story.fleet.machines()[0])).unwrap();
    let length = socket.recv(&mut answer).ok()?;
    Some(Message::from_vec(&answer[..length]).unwrap())
}

/// A line for each change of the instances of `web`.
fn watch(story: &Story) -> impl Iterator<Item = String> + use<> {
    let mut stream = UnixStream::connect(story.fleet.machines()[0].socket()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(b"GET /v1/instances/web?watch HTTP/1.1\r\nHost: agent\r\n\r\n").unwrap();
    BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with('{'))
}

async fn groups(story: &Story) -> Vec<GroupStatus> {
    story.fleet.client(0).status().await.map(|status| status.node.placement.groups).unwrap_or_default()
}

/// Until the status, DNS and the machines themselves agree on `count` replicas that say `text`. Returns their machines.
async fn until_served(story: &Story, count: usize, text: &str) -> BTreeSet<usize> {
    let machines = story.fleet.machines();
    until(&format!("{count} replicas that say {text}"), async || {
        let group = groups(story).await.pop().filter(GroupStatus::is_settled)?;
        let seated = group
            .replicas
            .iter()
            .filter_map(|one| machines.iter().position(|machine| machine.node() == one.node));
        let answers = ask(story, "_web._tcp.swell.internal.")?.answers;
        let named = answers.iter().filter_map(|record| match &record.data {
            RData::SRV(data) => machines.iter().position(|machine| machine.service().port() == data.port),
            _ => None,
        });
        let (seated, named): (BTreeSet<_>, BTreeSet<_>) = (seated.collect(), named.collect());
        let serve = seated.iter().all(|machine| story.get(*machine, "/").is_ok_and(|said| said == text));
        (seated.len() == count && named == seated && serve).then_some(seated)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_are_placed_drained_updated_scaled_and_replaced() {
    let mut story = begin_with(4, |machine| format!("dns = '{}'", dns_of(machine))).await;
    let definition = format!("{SERVER}replicas = {{ min = 2, max = 3 }}\n");
    story.write(&[
        ("web/text", "one"),
        ("web/component.toml", &format!("{definition}resources.memory = '900 TB'")),
    ]);
    assert!(!story.run(&format!("{DEPLOY} --dir FLEET")).status.success(), "it fits nowhere");
    story.write(&[("web/component.toml", &definition)]);
    story.exits(0, DEPLOY);
    let drained = until_served(&story, 2, "one").await.pop_last().unwrap();
    let code_for = async |name| until("an answer", async || ask(&story, name)).await.metadata.response_code;
    for name in ["shop.swell.internal.", "web.stagin.ring.swell.internal.", "_htp._tcp.web.swell.internal."] {
        assert_eq!(code_for(name).await, ResponseCode::NXDomain, "{name}");
    }
    assert_eq!(code_for("_http._tcp.web.production.ring.swell.internal.").await, ResponseCode::NoError);
    assert_eq!(code_for("example.org.").await, ResponseCode::Refused);

    let node = story.fleet.machines()[drained].node();
    let mut watched = watch(&story).map(|line| line.contains(&node.to_string()));
    assert_eq!(watched.next(), Some(true));
    story.exits(0, &format!("fleet drain {node}"));
    assert!(watched.any(|is_listed| !is_listed));
    assert!(!until_served(&story, 2, "one").await.contains(&drained));
    assert!(story.get(drained, "/").is_err());
    story.write(&[("web/text", "two")]);
    story.exits(0, DEPLOY);
    story.exits(0, &format!("fleet drain {node} --lift"));
    story.says(6, "component scale web --replicas 4", "allows 2 to 3");
    story.exits(0, "component scale web --replicas 3");

    let lost = until_served(&story, 3, "two").await.pop_last().unwrap();
    story.fleet.machine(lost).kill();
    story.exits(0, &format!("fleet drain {}", story.fleet.machines()[lost].node()));
    assert!(!until_served(&story, 3, "two").await.contains(&lost));
    story.start_again(lost).await;
    until("the end of what has outlived its agent", async || story.get(lost, "/").err()).await;
    story.exits(0, "history verify");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_hundred_components_spread_over_twelve_agents() {
    let story = begin(12).await;
    let began = Instant::now();
    for name in (0..100).map(|number| format!("job-{number}")) {
        let definition = format!("name = '{name}'\nreplicas = 3\nrun = ['sleep', '3600']");
        story.write(&[(&format!("{name}/component.toml"), &definition)]);
        story.exits(0, &format!("deploy {name} --yes --plan quick.toml --detach"));
    }
    println!("published in {:.1?}", began.elapsed());
    let are_placed = |all: &Vec<GroupStatus>| all.iter().filter(|group| group.is_settled()).count() == 100;
    let groups = until("300 replicas", async || Some(groups(&story).await).filter(are_placed)).await;
    let on = |machine: &Machine| {
        groups.iter().flat_map(|group| &group.replicas).filter(|one| one.node == machine.node()).count()
    };
    let counts: Vec<usize> = story.fleet.machines().iter().map(on).collect();
    println!("placed in {:.1?}: {counts:?}", began.elapsed());
    assert!(counts.iter().all(|count| (20..=30).contains(count)));
}
