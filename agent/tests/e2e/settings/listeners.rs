//! Large and many requests to each listener of an agent whose memory is capped.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use groundswell_api::calls::{Call, Caller, Request, Transport, message};
use groundswell_config::addresses::Multiaddr;
use groundswell_network::link::{Dialer, send_join_request};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use serde_json::json;

use super::steps::{http, web_and_site};
use crate::support::{Fleet, block_on, free_address, read, until};

/// Beyond what the agent has when it is idle.
const CAP: u64 = 768 << 20;

fn memory(pid: u32, field: &str) -> u64 {
    let status = read(format!("/proc/{pid}/status"));
    let kibibytes = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
    kibibytes.expect("an agent that still runs").parse::<u64>().expect("a number") << 10
}

/// Connections that have sent `bytes`, as far as those were taken, and then wait.
fn crowd(at: SocketAddr, count: usize, bytes: &[u8]) -> Vec<TcpStream> {
    let connect = |_| {
        let mut stream = TcpStream::connect_timeout(&at, Duration::from_secs(30)).expect("a connection");
        stream.set_write_timeout(Some(Duration::from_millis(20))).expect("a time limit");
        let _ = stream.write_all(bytes);
        stream
    };
    (0..count).map(connect).collect()
}

/// All but the last byte of its body.
fn unfinished(request: &str, bytes: usize) -> Vec<u8> {
    let head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {bytes}\r\n\r\n");
    (head + &" ".repeat(bytes - 1)).into_bytes()
}

#[test]
#[ignore = "long"]
fn no_listener_lets_an_agent_outgrow_its_memory() {
    let most = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most }).expect("descriptors");
    let [metrics, web] = [free_address(), free_address()];
    let fleet = Fleet::running_with(2, |machine| {
        if machine.name() != "n01" {
            return web_and_site();
        }
        format!("flags = '{}'\nmetrics = '{metrics}'\nweb = '{web}'{}", machine.service(), web_and_site())
    });
    let joined =
        json!({"reduce": [{"var": "groups"}, {"cat": [{"var": "accumulator"}, {"var": "current"}]}, ""]});
    let flag = json!({"state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "off",
        "targeting": {"if": [{"in": ["staff", joined]}, "on"]}});
    fleet.write("site/component.toml", "kind = 'config'");
    fleet.write("site/flags.flagd.json", json!({"flags": {"new": flag}}).to_string());
    fleet.ok("flag set other on --new --wait");

    let machine = fleet.machine(0);
    let pid = machine.pid().expect("an agent");
    let flags = machine.service();
    let cap = Some(memory(pid, "VmData:") + CAP);
    prlimit(Pid::from_raw(pid.cast_signed()), Resource::Data, Rlimit { current: cap, maximum: cap })
        .expect("a cap");
    let report = |after: &str| println!("{after}: at most {} MiB", memory(pid, "VmHWM:") >> 20);
    report("idle");
    let ask = |groups: usize| {
        let context = json!({"context": {"groups": vec!["staff"; groups]}}).to_string();
        http(flags, "POST /ofrep/v1/evaluate/flags/new", &context).expect("an answer")
    };
    assert!(ask(30_000).1.contains("shorter lists"));
    report("a rule that grows with its context");

    let large = unfinished("POST /ofrep/v1/evaluate/flags", 256 << 10);
    let padded = " ".repeat(256 << 10);
    let large_gets =
        |status| http(flags, "POST /ofrep/v1/evaluate/flags", &padded).is_some_and(|found| found.0 == status);
    let mut waiting = crowd(flags, 2_500, &large);
    until("large requests are turned away", || {
        // Those that were turned away have left some room.
        waiting.extend(crowd(flags, 16, &large));
        large_gets(503)
    });
    assert!(ask(2).1.contains("true"), "small ones are still answered");
    drop(waiting);
    until("there is room again", || large_gets(200));
    report("flags");

    let endless_head = format!("GET /metrics HTTP/1.1\r\nCookie: {}", "x".repeat(1 << 20));
    for at in [flags, metrics, web] {
        for mut stream in crowd(at, 100, endless_head.as_bytes()) {
            let _ = stream.set_read_timeout(Some(Duration::from_secs(30))).and(stream.read(&mut [0]));
        }
    }
    drop(crowd(web, 300, &unfinished("POST /login", 1 << 20)));
    let peers = machine.peer_address().parse::<Multiaddr>().expect("an address");
    let request = vec![0; 4 << 20];
    let dialer = Dialer::default();
    let joins = (0..24).map(|seed| send_join_request(&dialer, peers.clone(), [seed; 32], &request));
    assert!(block_on(futures::future::join_all(joins)).iter().all(Result::is_err));
    report("metrics, page and strangers");

    // Few bytes of JSON can be very many values.
    let values = [br#"{"call":"routes","more":["#, &b"0,".repeat(6 << 20)[..], b"0]}"].concat();
    let values =
        [&u32::try_from(values.len()).expect("a length").to_le_bytes(), &values[..], &[0; 4]].concat();
    let refused = async {
        let mut answers = Transport::deliver(&machine.client(), machine.node(), values).await?;
        message::read_answer::<serde_json::Value>(&mut answers).await
    };
    // Directly, and through the other member.
    let padded = PaddedRoutes(vec![0; 48 << 20]);
    let clients = [machine.client(), machine.client(), machine.client(), fleet.client(1)];
    let calls = clients.iter().map(|client| client.ask(machine.node(), &padded));
    let (refused, answers) = block_on(futures::future::join(refused, futures::future::join_all(calls)));
    assert!(refused.as_ref().is_err_and(|error| error.to_string().contains("too large")), "{refused:?}");
    assert!(answers.iter().any(Result::is_ok), "{answers:?}");
    report("the control socket and calls");
    fleet.ok("status");
}

/// Asks for the routes, and sends bytes along that the agent must read and has no use for.
struct PaddedRoutes(Vec<u8>);

impl Request for PaddedRoutes {
    type Answer = serde_json::Value;

    fn to_call(&self) -> Call {
        Call::Routes
    }

    fn bytes(&self) -> &[u8] {
        &self.0
    }
}
