//! Orders that member 1 passes on to member 0, whose event loop the test plays.

use groundswell_api::calls::permit::Permit;
use groundswell_protocol::identity::KeyPair;

use super::*;
use crate::mailbox::respond;
use crate::process::Process;
use crate::startup::AgentOptions;
use crate::testing::{TestMembers, fake_loop, web};

fn start(members: &TestMembers, mailbox: Mailbox) -> Orders {
    let config = members.config(0, "");
    let membership = members.membership(0, &config);
    let process = Process::new(None, AgentOptions::default());
    let copies = Copies::new(
        &config,
        &process,
        Statuses::default(),
        Arc::clone(&membership),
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
    for (order, key) in [
        (Order::Vacate { component: web() }, &members.keys.release),
        (Order::LastLines { component: web() }, &members.keys.release),
        (Order::Act { component: web(), action: Action::Restore { snapshot: 1 } }, &members.keys.operator),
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
