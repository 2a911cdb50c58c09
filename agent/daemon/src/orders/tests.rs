//! Orders that member 1 passes on to member 0, whose event loop the test plays.

use groundswell_api::calls::permit::Permit;
use groundswell_api::components::ActionOutcome;
use groundswell_api::output::WithOutput;
use groundswell_api::takeover::Decision;
use groundswell_components::jobs::OneOff;
use groundswell_protocol::identity::KeyPair;
use tokio::io::AsyncReadExt as _;

use super::*;
use crate::datasets::Datasets;
use crate::mailbox::respond;
use crate::process::Process;
use crate::startup::AgentOptions;
use crate::testing::{TestMembers, fake_loop, web};

fn start(members: &TestMembers, mailbox: Mailbox) -> Orders {
    let config = members.config(0, "");
    let membership = members.membership(0, &config);
    let process = Process::new(None, AgentOptions::default());
    let datasets = Datasets::open(&config.data, Arc::clone(&membership), members.peers(0), mailbox.clone());
    let copies = Copies::new(
        &config,
        &process,
        Statuses::default(),
        Arc::clone(&membership),
        datasets,
        members.peers(0),
        mailbox.clone(),
    );
    Orders::new(config.data, Statuses::default(), membership, copies, mailbox)
}

async fn give(orders: &Orders, members: &TestMembers, order: Order, key: &KeyPair) -> io::Result<Vec<u8>> {
    let permit = Permit { node: members.node(0), challenge: orders.challenge(members.node(1))?, order };
    let mut stream: PieceStream = Box::new(tokio::io::empty());
    orders.obey_permit(members.node(1), &Signed::by(&permit, &[key]), &mut stream).await
}

#[tokio::test]
async fn an_order_that_its_signer_may_not_give_has_no_effect() {
    let members = TestMembers::new(2);
    let config = Box::new(members.config(0, ""));
    let mailbox = fake_loop(move |request| {
        let Request::Config(answer) = request else { panic!("the order has reached the loop") };
        respond(answer, config.clone());
    });
    let orders = start(&members, mailbox);
    let project = Project { name: "shop".to_owned(), services: Vec::new() };
    let take_over = Order::TakeOver { project, decision: Decision::Take(Vec::new()) };
    for (order, key) in [
        (take_over.clone(), &members.keys.release),
        (take_over, &members.keys.operator),
        (Order::Vacate { component: web() }, &members.keys.release),
        (Order::TaskLines { component: web(), name: "mail".to_owned() }, &members.keys.release),
        (Order::LastLines { component: web() }, &members.keys.release),
        (
            Order::Act { component: web(), action: Action::Restore { snapshot: 1, replay: None } },
            &members.keys.operator,
        ),
    ] {
        let error = give(&orders, &members, order, key).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    }
}

#[tokio::test(start_paused = true)]
async fn an_order_is_recorded_first_and_ends_when_its_carrier_is_retired() {
    let members = TestMembers::new(2);
    let (mailbox, mut requests) = Mailbox::new();
    let orders = start(&members, mailbox);
    let event_loop = async {
        let Some(Request::Note(_, what, done)) = requests.recv().await else { panic!("it is not recorded") };
        assert!(what.ends_with("asked for a stop"), "{what}");
        respond(done, ());

        let unanswered = requests.recv().await;
        assert!(matches!(unanswered, Some(Request::Act(_, Action::Stop, _))));
        members.enrol_first(1);
        orders.membership.update(members.bundle().facts());
        unanswered
    };
    let stop = Order::Act { component: web(), action: Action::Stop };
    let (outcome, _) = tokio::join!(give(&orders, &members, stop, &members.keys.operator), event_loop);
    assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
}

const PRINTED: &str = "customer-4711";

/// Starts a machine on which every action and task prints [`PRINTED`].
fn start_printing(members: &TestMembers, settings: &str) -> Orders {
    let config = Box::new(members.config(0, settings));
    let mailbox = fake_loop(move |request| {
        let what = WithOutput::new("it ended".to_owned(), &[PRINTED.to_owned()], 1).to_string();
        match request {
            Request::Config(answer) => respond(answer, config.clone()),
            Request::Note(_, _, done) => respond(done, ()),
            Request::Act(_, Action::Start, answer) => {
                respond(answer, Ok(ActionOutcome { what, snapshot: None, snapshot_unix_ms: None }));
            }
            Request::Act(_, _, answer) => respond(answer, Err(ActionError::Failed(what))),
            Request::Run(_, OneOff::Task { output, .. }, answer) => {
                output.try_send(PRINTED.to_owned()).unwrap();
                respond(answer, Ok(()));
            }
            _ => panic!("another request"),
        }
    });
    start(members, mailbox)
}

/// Returns all that the member `caller` gets for an operator's order.
async fn answers(orders: &Orders, members: &TestMembers, caller: NodeId, order: Order) -> String {
    let permit = Permit { node: members.node(0), challenge: orders.challenge(caller).unwrap(), order };
    let (near, mut far) = tokio::io::duplex(4096);
    let mut stream: PieceStream = Box::new(near);
    let last = orders.obey_permit(caller, &Signed::by(&permit, &[&members.keys.operator]), &mut stream).await;
    drop(stream);

    let mut bytes = Vec::new();
    far.read_to_end(&mut bytes).await.unwrap();
    bytes.extend(last.unwrap_or_else(|error| message::failure(&error)));
    String::from_utf8_lossy_owned(bytes)
}

#[tokio::test]
async fn actions_and_tasks_show_output_only_to_those_who_may_read_logs() {
    let members = TestMembers::new(2);
    for (settings, caller, may_read) in
        [("", 1, false), ("log_readers = ['operator']", 1, true), ("", 0, true)]
    {
        let orders = start_printing(&members, settings);
        for (order, otherwise) in [
            (Order::Act { component: web(), action: Action::Restart }, "it ended"),
            (Order::Act { component: web(), action: Action::Start }, "it ended"),
            (Order::Task { component: web(), name: "count".to_owned() }, output::WITHHELD),
        ] {
            let said = answers(&orders, &members, members.node(caller), order).await;
            assert_eq!(said.contains(PRINTED), may_read, "{said}");
            assert!(may_read || said.contains(otherwise), "{said}");
        }
    }
}
