//! An owner and a holder that call each other in memory.

use std::time::Duration;

use groundswell_api::calls::{Call, message};
use groundswell_components::status::ComponentStatus;
use groundswell_protocol::identity::PublicKey;
use groundswell_state::snapshots::Reason;
use tokio::sync::watch;
use tokio::time::sleep;

use super::*;
use crate::mailbox::{Request, respond};
use crate::startup::AgentOptions;
use crate::testing::{TestMembers, fake_loop, web};

/// Starts a member that wants one copy of `web`, and holds those of others.
fn start(members: &TestMembers, number: u8, recovery_key: Option<PublicKey>) -> Arc<Copies> {
    let mut config = members.config(number, "");
    config.recovery_key = recovery_key;
    let status = watch::Sender::<ComponentStatus>::default();
    status.send_modify(|status| {
        status.copies = 1;
        status.has_schedule = true;
    });
    let statuses = Statuses::default();
    statuses.add(web(), status.subscribe());

    let in_effect = Box::new(config.clone());
    let mailbox = fake_loop(move |request| {
        if let Request::Config(answer) = request {
            respond(answer, in_effect.clone());
        }
    });
    let process = Process::new(None, AgentOptions::default());
    let membership = members.membership(number, &config);
    let datasets =
        Datasets::open(&config.data, Arc::clone(&membership), members.peers(number), mailbox.clone());
    let copies =
        Copies::new(&config, &process, statuses, membership, datasets, members.peers(number), mailbox);
    tokio::spawn(Arc::clone(&copies).keep_sending());

    let holder = Arc::clone(&copies);
    members.network.serve(members.node(number), move |incoming| {
        let Call::Copy { head, step } = incoming.call else { panic!("another call") };
        let request = request::MoveCopy { head, step, bytes: incoming.bytes };
        let holder = Arc::clone(&holder);
        async move { message::answer((), &holder.serve(incoming.caller, request).await?) }
    });
    copies
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_reaches_its_holder_once_that_is_up_and_only_from_its_owner() {
    let members = TestMembers::new(2);
    let owner = start(&members, 0, Some(members.keys.root.public()));
    let state = owner.data.join("state/web");
    fs::create_dir_all(&state).unwrap();
    fs::write(state.join("customers"), "Ada").unwrap();
    Snapshots::new(&owner.data, "web").create(&[state], "1", Reason::Manual).unwrap();
    sleep(Duration::from_secs(3)).await;
    assert!(owner.views()[0].is_failing);

    let holder = start(&members, 1, None);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(owner.views()[0].holders, [members.node(1)]);
    assert_eq!(owner.views()[0].problem, None);

    let head = holder.held().await.unwrap().remove(0);
    let step = |step| request::MoveCopy { head: head.clone(), step, bytes: Vec::new() };
    assert!(holder.serve(members.node(1), step(CopyStep::List)).await.is_ok());
    let refused = holder.serve(members.node(1), step(CopyStep::Commit)).await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
}

#[tokio::test(start_paused = true)]
async fn without_a_recovery_key_copies_count_as_failing() {
    let members = TestMembers::new(1);
    let owner = start(&members, 0, None);
    sleep(Duration::from_secs(1)).await;
    assert!(owner.views()[0].is_failing);
}
