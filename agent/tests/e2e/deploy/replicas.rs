//! Replicas are placed, drained, scaled and replaced, and DNS follows them.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use groundswell_protocol::placement::status::GroupStatus;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};

use super::project::{SERVER, begin, begin_with};
use crate::support::{Fleet, Machine, until};

const DEPLOY: &str = "deploy web --yes --plan quick.toml";

/// The service has that port on another address.
fn dns_of(machine: &Machine) -> SocketAddr {
    ([127, 0, 0, 2], machine.service().port()).into()
}

fn ask(fleet: &Fleet, name: &str) -> Option<Message> {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut query = Message::query();
    let mut answer = [0; 512];
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::SRV));
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket.send_to(&query.to_vec().unwrap(), dns_of(fleet.machine(0))).unwrap();
    let length = socket.recv(&mut answer).ok()?;
    Some(Message::from_vec(&answer[..length]).unwrap())
}

/// A line for each change of the instances of `web`.
fn watch(fleet: &Fleet) -> impl Iterator<Item = String> + use<> {
    let mut stream = UnixStream::connect(fleet.machine(0).socket()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(b"GET /v1/instances/web?watch HTTP/1.1\r\nHost: agent\r\n\r\n").unwrap();
    BufReader::new(stream).lines().map_while(Result::ok).filter(|line| line.starts_with('{'))
}

fn groups(fleet: &Fleet) -> Vec<GroupStatus> {
    fleet.machine(0).status().map(|status| status.node.placement.groups).unwrap_or_default()
}

/// Until the status, DNS and the machines themselves agree on `count` replicas that say `text`. Returns their machines.
fn until_served(fleet: &Fleet, count: usize, text: &str) -> BTreeSet<usize> {
    let machines = fleet.machines();
    until(&format!("{count} replicas that say {text}"), || {
        let group = groups(fleet).pop().filter(GroupStatus::is_settled)?;
        let seated = group
            .replicas
            .iter()
            .filter_map(|one| machines.iter().position(|machine| machine.node() == one.node));
        let answers = ask(fleet, "_web._tcp.swell.internal.")?.answers;
        let named = answers.iter().filter_map(|record| match &record.data {
            RData::SRV(data) => machines.iter().position(|machine| machine.service().port() == data.port),
            _ => None,
        });
        let seated: BTreeSet<_> = seated.collect();
        let named: BTreeSet<_> = named.collect();
        let serve = seated.iter().all(|machine| fleet.get(*machine, "/").is_ok_and(|said| said == text));
        (seated.len() == count && named == seated && serve).then_some(seated)
    })
}

#[test]
#[ignore = "long"]
fn replicas_are_placed_drained_updated_scaled_and_replaced() {
    let mut fleet = begin_with(4, |machine| format!("dns = '{}'", dns_of(machine)));
    let definition = format!("{SERVER}replicas = {{ min = 2, max = 3 }}\n");
    fleet.write_all(&[
        ("web/text", "one"),
        ("web/component.toml", &format!("{definition}resources.memory = '900 TB'")),
    ]);
    assert!(!fleet.run(DEPLOY).status.success(), "it fits nowhere");
    fleet.write("web/component.toml", &definition);
    fleet.exits(DEPLOY, 0);
    let drained = until_served(&fleet, 2, "one").pop_last().unwrap();
    let code_for = |name| until("an answer", || ask(&fleet, name)).metadata.response_code;
    for name in ["shop.swell.internal.", "web.stagin.ring.swell.internal.", "_htp._tcp.web.swell.internal."] {
        assert_eq!(code_for(name), ResponseCode::NXDomain, "{name}");
    }
    assert_eq!(code_for("_http._tcp.web.production.ring.swell.internal."), ResponseCode::NoError);
    assert_eq!(code_for("example.org."), ResponseCode::Refused);

    let node = fleet.machine(drained).node();
    let mut watched = watch(&fleet).map(|line| line.contains(&node.to_string()));
    assert_eq!(watched.next(), Some(true));
    fleet.exits(&format!("fleet drain {node}"), 0);
    assert!(watched.any(|is_listed| !is_listed));
    assert!(!until_served(&fleet, 2, "one").contains(&drained));
    assert!(fleet.get(drained, "/").is_err());
    fleet.write("web/text", "two");
    fleet.exits(DEPLOY, 0);
    fleet.exits(&format!("fleet drain {node} --lift"), 0);
    fleet.says("component scale web --replicas 4", 6, &["allows 2 to 3"]);
    fleet.exits("component scale web --replicas 3", 0);

    let lost = until_served(&fleet, 3, "two").pop_last().unwrap();
    fleet.kill(lost);
    fleet.exits(&format!("fleet drain {}", fleet.machine(lost).node()), 0);
    assert!(!until_served(&fleet, 3, "two").contains(&lost));
    fleet.start(lost);
    fleet.until_ready();
    until("the end of what has outlived its agent", || fleet.get(lost, "/").err());
    fleet.exits("history verify", 0);
}

#[test]
fn a_replica_that_has_moved_can_be_rolled_back() {
    let fleet = begin_with(3, |machine| format!("dns = '{}'", dns_of(machine)));
    fleet.write("web/component.toml", format!("{SERVER}replicas = 1\n"));
    for text in ["one", "two", "three"] {
        fleet.write("web/text", text);
        fleet.exits(&format!("{DEPLOY} --release-version {text}"), 0);
    }
    let first = until_served(&fleet, 1, "three").pop_last().unwrap();

    fleet.exits(&format!("fleet drain {}", fleet.machine(first).node()), 0);
    until("the end of the first replica", || fleet.get(first, "/").err());
    assert!(!until_served(&fleet, 1, "three").contains(&first));

    // The rollback alone would prove nothing, since an upload stays for a while.
    let clean = format!("component clean web --agent {}", fleet.machine(first).socket().display());
    let kept = until("a clean-up without an active version", || {
        let versions = fleet.json(&clean)["versions"].as_array()?.clone();
        versions.iter().all(|version| version["reason"] != "active").then_some(versions)
    });
    assert!(
        kept.iter().any(|version| version["version"] == "one" && version["removed"] == false),
        "{kept:?}"
    );

    fleet.exits("rollback web one --yes", 0);
    until_served(&fleet, 1, "one");
}

#[test]
#[ignore = "measurement"]
fn a_hundred_components_spread_over_twelve_agents() {
    let fleet = begin(12);
    let began = Instant::now();
    for name in (0..100).map(|number| format!("job-{number}")) {
        let definition = format!("name = '{name}'\nreplicas = 3\nrun = ['sleep', '3600']");
        fleet.write(&format!("{name}/component.toml"), &definition);
        fleet.exits(&format!("deploy {name} --yes --plan quick.toml --detach"), 0);
    }
    println!("published in {:.1?}", began.elapsed());
    let are_placed = |all: &Vec<GroupStatus>| all.iter().filter(|group| group.is_settled()).count() == 100;
    let groups = until("300 replicas", || Some(groups(&fleet)).filter(are_placed));
    let on = |machine: &Machine| {
        groups.iter().flat_map(|group| &group.replicas).filter(|one| one.node == machine.node()).count()
    };
    let counts: Vec<usize> = fleet.machines().iter().map(on).collect();
    println!("placed in {:.1?}: {counts:?}", began.elapsed());
    assert!(counts.iter().all(|count| (20..=30).contains(count)));
}
