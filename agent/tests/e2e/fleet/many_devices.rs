//! Three real hubs, and more devices than they could link with. The devices are keys in this process: each opens a
//! connection of its own and checks in as an agent would, but installs nothing.

use std::time::{Duration, Instant};

use futures::future::join_all;
use groundswell_config::addresses::address_of_peer;
use groundswell_network::hubs::Hubs;
use groundswell_network::link::{Link, LinkSettings};
use groundswell_protocol::device::message::{CheckIn, Line, Message, Orders, Report, prefix};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::version::AgentVersion;
use groundswell_protocol::wire::frame::Frame;

use tokio::time::sleep;

use super::devices::publish;
use crate::support::Fleet;

const HUBS: [&str; 3] = ["a", "b", "c"];
/// 10,000 in a minute.
const BETWEEN_DEVICES: Duration = Duration::from_millis(6);

/// Of a device that has the fleet's documents, and no release.
fn check_in_frame(fleet: &Fleet) -> Vec<u8> {
    let bundle = fleet.directory().read_bundle().unwrap();
    let census = bundle.census().unwrap();
    let line = Line { every_s: 1_800, metered: true, ..Line::default() };
    let check_in = CheckIn {
        round: 1,
        report: Report { agent: AgentVersion::OWN, line, ..Report::default() },
        policy: census.policy,
        census: (census.policy, census.version),
        censuses: vec![prefix(&bundle.census_fact().unwrap().id)],
        inventory: u64::MAX,
        own: (0, 0),
        sketches: None,
        orders: Orders::Listed(Vec::new()),
        hubs: 0,
        held: Vec::new(),
        votes: Vec::new(),
    };
    Frame::Device(Message::CheckIn(Box::new(check_in))).encode()
}

/// `DEVICES=10000 cargo test --workspace --test e2e many_devices -- --nocapture` gives the figures.
#[test]
#[expect(clippy::print_stderr, reason = "the figures")]
#[ignore = "long"]
fn three_hubs_tell_every_device_of_a_release_when_all_return_at_once() {
    let count: u32 = std::env::var("DEVICES").map_or(500, |text| text.parse().unwrap());
    let fleet = Fleet::joined(&HUBS);
    let keys: Vec<KeyPair> =
        (0..count).map(|index| KeyPair::from_seed(&Digest::of(&index.to_le_bytes()).0)).collect();
    let ids: Vec<String> = keys.iter().map(|key| key.public().to_string()).collect();
    fleet.ok(&format!("fleet enrol {} --device @a", ids.join(" ")));
    publish(&fleet, "1", "");
    fleet.until_confirmed("web", "1");
    let frame = check_in_frame(&fleet);
    let addresses = HUBS.map(|hub| address_of_peer(&fleet.machine(hub).link.to_string()).unwrap());

    let began = Instant::now();
    let mut waits = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (link, ..) =
            Link::start(LinkSettings { is_device: true, ..LinkSettings::new([1; 32], "ab".repeat(32)) })
                .await
                .unwrap();
        let device = |(index, key): (u32, KeyPair)| {
            let mut named = addresses.to_vec();
            named.rotate_left(index as usize % HUBS.len());
            let hubs = Hubs::open(link.clone(), key, named, fleet.path("none"));
            let frame = frame.clone();
            tokio::spawn(async move {
                sleep(BETWEEN_DEVICES * index).await;
                let began = Instant::now();
                let mut pause = Duration::from_secs(4);
                loop {
                    if let Some((_, answer)) = hubs.check_in(&frame, |_| false).await.answer {
                        let Ok(Frame::Device(Message::Answer(answer))) = Frame::decode(&answer) else {
                            panic!()
                        };
                        assert!(answer.may_begin.len() == 1 && !answer.facts.is_empty(), "{answer:?}");
                        return began.elapsed();
                    }
                    assert!(pause < Duration::from_secs(300), "no hub answers");
                    sleep(pause).await;
                    pause *= 2;
                }
            })
        };
        join_all((0..).zip(keys).map(device)).await.into_iter().map(Result::unwrap).collect::<Vec<_>>()
    });
    waits.sort();
    let median = waits[waits.len() / 2];
    let longest = waits[waits.len() - 1];
    eprintln!(
        "{count} devices in {:.0?}; a check-in took {median:.0?}, and at most {longest:.1?}",
        began.elapsed()
    );
    for hub in HUBS {
        fleet.until_prints(&format!("status @{hub}"), &format!("devices {count} of {count} on"));
        let status = fleet.status(hub);
        assert_eq!(status.swarm.routes.len(), 2, "they have all hung up");
        eprintln!("{hub}: {} MB resident", status.counters.resident_bytes / 1_000_000);
    }
}
