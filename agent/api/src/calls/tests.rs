//! Pins the bytes of calls, and tests the rules for time and retries.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::lease::duty;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::sample::node;
use groundswell_release::signed::Signed;
use tokio::time::Instant;

use super::memory::MemoryNetwork;
use super::permit::{Order, Permit};
use super::*;
use crate::receivers::{Item, Step};
use crate::reports::{Findings, Period};

const DIGEST: Digest = Digest([0xab; 32]);

fn web() -> ComponentName {
    ComponentName::new("web").unwrap()
}

fn signed() -> Signed {
    let permit = Permit { node: node(1), challenge: DIGEST, order: Order::Vacate { component: web() } };
    Signed::by(&permit, &[&KeyPair::from_seed(&[1; 32])])
}

#[track_caller]
fn assert_json(request: &impl Request, expected: &str) {
    let expected = expected.replace("DIGEST", &"ab".repeat(32));
    let expected = expected.replace("SIGNED", &serde_json::to_string(&signed()).unwrap());
    assert_eq!(serde_json::to_string(&request.to_call()).unwrap(), expected);
}

#[test]
fn requests_have_the_json_that_released_agents_read() {
    let rollout = RolloutId(DIGEST);
    assert_json(&request::JoinRequests, r#"{"call":"waiting"}"#);
    assert_json(&request::AllJoinRequests, r#"{"call":"waiting"}"#);
    assert_json(&request::Heard { requests: Vec::new() }, r#"{"call":"heard","requests":[]}"#);
    assert_json(&request::Routes, r#"{"call":"routes"}"#);
    assert_json(&request::Challenge, r#"{"call":"challenge"}"#);
    assert_json(&request::Obey::<()>::permitted(signed()), r#"{"call":"permitted","permit":SIGNED}"#);
    assert_json(
        &request::Obey::<()>::direct(Order::Vacate { component: web() }),
        r#"{"call":"direct","order":{"vacate":{"component":"web"}}}"#,
    );
    assert_json(&request::Blobs { digests: vec![DIGEST] }, r#"{"call":"blobs","digests":["DIGEST"]}"#);
    assert_json(&upcoming::Upcoming { manifest: Vec::new() }, r#"{"call":"upcoming"}"#);
    let hashes = upcoming::FileHashes { file: DIGEST, values: Vec::new() };
    assert_json(&hashes, r#"{"call":"file_hashes","file":"DIGEST"}"#);
    assert_json(&request::Outcome { rollout }, r#"{"call":"outcome","rollout":"DIGEST"}"#);
    assert_json(
        &crate::jury::ViewRequest { rollout, known: vec![DIGEST] },
        r#"{"call":"juror_view","rollout":"DIGEST","known":["DIGEST"]}"#,
    );
    assert_json(&request::RecordAccess { permit: signed() }, r#"{"call":"record_access","permit":SIGNED}"#);
    assert_json(&request::Copies, r#"{"call":"copies"}"#);
    let frame = tar::TarFrame { transfer: Digest([0; 32]), number: 1, bytes: Vec::new() };
    assert_json(&frame, &format!(r#"{{"call":"tar_frame","transfer":"{}","number":1}}"#, frame.transfer));
    assert_json(
        &request::MoveCopy { head: signed(), step: CopyStep::Put, bytes: Vec::new() },
        r#"{"call":"copy","head":SIGNED,"step":"put"}"#,
    );
    assert_json(&request::State, r#"{"call":"state"}"#);
    assert_json(
        &request::Datasets { component: Some(web()), claims: vec![signed()] },
        r#"{"call":"datasets","component":"web","claims":[SIGNED]}"#,
    );
    assert_json(&request::Snapshots { component: web() }, r#"{"call":"snapshots","component":"web"}"#);
    assert_json(&request::StandbyCopies { group: GroupId(7) }, r#"{"call":"standby_copies","group":7}"#);
    assert_json(&request::Receivers, r#"{"call":"receivers"}"#);
    assert_json(
        &request::Witness { step: Step::Claim, items: vec![(Item { matter: DIGEST, revision: DIGEST }, 2)] },
        r#"{"call":"witness","step":"claim","items":[[{"matter":"DIGEST","revision":"DIGEST"},2]]}"#,
    );
    assert_json(
        &request::Key { header: "h".to_owned(), sealed: None },
        r#"{"call":"key","header":"h","sealed":null}"#,
    );
    assert_json(
        &request::Certificate {
            name: "n".to_owned(),
            directory: "d".to_owned(),
            known: DIGEST,
            sealed: None,
        },
        r#"{"call":"certificate","name":"n","directory":"d","known":"DIGEST","sealed":null}"#,
    );
    let migration = duty::Migration { component: web(), rollout, ring: "live".to_owned() };
    assert_json(
        &request::Migration { migration, token: 7, step: duty::Step::End(Ok(())), has_own_voters: false },
        concat!(
            r#"{"call":"migration","migration":{"component":"web","rollout":"DIGEST","ring":"live"},"#,
            r#""token":7,"step":{"end":{"Ok":null}}}"#
        ),
    );
    assert_json(&request::Upgrades { with_packages: true }, r#"{"call":"upgrades","with_packages":true}"#);
    assert_json(&request::Inspect, r#"{"call":"inspect"}"#);
    assert_json(&request::Platform, r#"{"call":"platform"}"#);
    assert_json(
        &request::Accepts { component: web(), definition: None, platforms: Vec::new() },
        r#"{"call":"accepts","component":"web","definition":null,"platforms":[]}"#,
    );
    let project = crate::takeover::Project { name: "shop".to_owned(), services: Vec::new() };
    assert_json(&project, r#"{"call":"compose","project":{"name":"shop","services":[]}}"#);
    assert_json(&request::SendsBackups { within_s: Some(9) }, r#"{"call":"sends_backups","within_s":9}"#);
    assert_json(&request::Offer, r#"{"call":"offer"}"#);
    assert_json(&request::HasState { component: web() }, r#"{"call":"has_state","component":"web"}"#);
    assert_json(&request::Placement, r#"{"call":"placement"}"#);
    assert_json(&request::Served { components: vec![web()] }, r#"{"call":"served","components":["web"]}"#);
    assert_json(&request::Report, r#"{"call":"report"}"#);
    assert_json(
        &request::Troubled { troubles: Vec::new(), clock: || 5 },
        r#"{"call":"troubled","troubles":{"unix_ms":5,"all":[]}}"#,
    );
    assert_json(
        &request::Found { findings: Findings::default() },
        r#"{"call":"found","findings":{"silent":{},"is_complete":false}}"#,
    );
    assert_json(&request::Troubles, r#"{"call":"troubles"}"#);
    assert_json(
        &request::Past { component: web(), period: Period::Day },
        r#"{"call":"past","component":"web","period":"24h"}"#,
    );
    assert_json(&request::AddHistory { records: Vec::new() }, r#"{"call":"add_history","records":[]}"#);
}

#[test]
fn findings_of_the_previous_agent_are_read() {
    let findings: Findings =
        serde_json::from_str(r#"{"silent":{},"outdated":[],"is_complete":true}"#).unwrap();
    assert!(findings.is_complete);
}

#[test]
fn messages_have_the_bytes_that_released_agents_read() {
    assert_eq!(message::encode(&Call::State, b"xy").unwrap(), b"\x10\0\0\0{\"call\":\"state\"}\x02\0\0\0xy");
    assert_eq!(request::HasState::answer(&true).unwrap(), b"\x0b\0\0\0{\"ok\":true}\0\0\0\0");
    let failure = |kind| message::failure(&io::Error::new(kind, "no"));
    assert_eq!(failure(io::ErrorKind::PermissionDenied), b"\x10\0\0\0{\"refused\":\"no\"}\0\0\0\0");
    assert_eq!(failure(io::ErrorKind::NotFound), b"\x12\0\0\0{\"not_found\":\"no\"}\0\0\0\0");
    assert_eq!(failure(io::ErrorKind::Other), b"\x0f\0\0\0{\"failed\":\"no\"}\0\0\0\0");
}

#[tokio::test]
async fn failures_get_a_kind_and_keep_their_text() {
    use io::ErrorKind::{NotFound, Other, PermissionDenied};
    for (sent, text, kind) in [
        (PermissionDenied, "the permit is used or too old", CallErrorKind::Refused),
        (NotFound, "it does not have the files", CallErrorKind::NotFound),
        (Other, "the disk is full", CallErrorKind::Failed),
    ] {
        let network = MemoryNetwork::default();
        network.serve(node(1), move |_| async move { Err(io::Error::new(sent, text)) });
        let error = network.transport(node(0)).ask(node(1), &request::Routes).await.unwrap_err();
        assert_eq!((error.kind(), error.to_string().as_str()), (kind, text));
        assert_eq!(io::Error::from(error).kind(), sent);
    }
}

#[tokio::test(start_paused = true)]
async fn many_members_are_asked_within_one_time_limit() {
    use CallErrorKind::{ConnectionLost, TimedOut, Unreachable};
    let network = MemoryNetwork::default();
    network.serve(node(1), |_| std::future::pending());
    network.serve(node(2), |_| std::future::pending());
    network.serve(node(3), |_| async { request::HasState::answer(&true) });
    network.serve(node(4), |_| async { Ok(Vec::new()) });
    let caller = network.transport(node(0));
    let nodes = [1, 2, 3, 4, 5].map(node);
    let request = request::HasState { component: web() };

    let began = Instant::now();
    let replies = caller.ask_each(&nodes, &request).await;
    assert_eq!(began.elapsed(), request::HasState::TIME_LIMIT);
    let replies = Vec::from_iter(replies.into_iter().map(|(_, reply)| reply.map_err(|error| error.kind())));
    assert_eq!(replies, [Err(TimedOut), Err(TimedOut), Ok(true), Err(ConnectionLost), Err(Unreachable)]);
    assert_eq!(caller.gather(&nodes, &request).await, [true]);
}

#[tokio::test(start_paused = true)]
async fn only_a_request_that_allows_it_is_repeated() {
    let network = MemoryNetwork::default();
    let attempts = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&attempts);
    network.serve(node(1), move |_| {
        counter.fetch_add(1, Ordering::Relaxed);
        async { Err(io::Error::other("not now")) }
    });
    let caller = network.transport(node(0));

    caller.ask(node(1), &request::Challenge).await.unwrap_err();
    assert_eq!(attempts.swap(0, Ordering::Relaxed), 1);
    caller.ask(node(1), &request::Troubled { troubles: Vec::new(), clock: || 0 }).await.unwrap_err();
    assert_eq!(attempts.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_failure_in_a_stream_names_its_member() {
    let refusal = async |text: String| {
        let network = MemoryNetwork::default();
        network.serve(node(1), move |_| std::future::ready(Err(message::refusal(text.clone()))));
        let order = request::Obey::<()>::permitted(signed());
        let mut answers = network.transport(node(0)).subscribe(node(1), &order).await.unwrap();
        answers.next().await.unwrap_err()
    };

    let error = refusal(format!("no link to node {}", node(1).short())).await;
    assert_eq!(error.text_with_name("web-1"), "no link to web-1");
}

/// Makes calls as a command does.
struct ForCommands(memory::MemoryTransport);

impl Transport for ForCommands {
    fn deliver(
        &self,
        node: groundswell_protocol::identity::NodeId,
        message: Vec<u8>,
    ) -> futures::future::BoxFuture<'_, io::Result<Answers>> {
        self.0.deliver(node, message)
    }

    fn is_for_commands(&self) -> bool {
        true
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_repeats_a_question_whose_answer_is_lost_but_no_order() {
    let network = MemoryNetwork::default();
    let attempts = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&attempts);
    network.serve(node(1), move |_| {
        let is_lost = counter.fetch_add(1, Ordering::Relaxed) < 2;
        async move { if is_lost { Ok(Vec::new()) } else { request::Challenge::answer(&DIGEST) } }
    });
    let caller = ForCommands(network.transport(node(0)));

    assert_eq!(caller.ask(node(1), &request::Challenge).await.unwrap(), DIGEST);
    attempts.store(0, Ordering::Relaxed);
    let error = caller.ask(node(1), &request::Obey::<Digest>::permitted(signed())).await.unwrap_err();
    assert!(error.is_interruption());
    assert_eq!(attempts.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn the_refusal_of_a_permit_from_before_a_restart_is_an_interruption() {
    let after_restart = permit::Challenges::default();
    let stale = after_restart.redeem(&signed(), node(1), node(0)).err().unwrap();
    for (refusal, is_interruption) in [(stale, true), (message::refusal("not this key"), false)] {
        let sent = message::failure(&refusal);
        let arrived = message::read_answer::<()>(&mut &sent[..]).await.unwrap_err();
        assert_eq!(CallError::from(arrived).is_interruption(), is_interruption);
    }
}
