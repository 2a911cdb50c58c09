//! Which permits member 0 accepts from member 1.

use groundswell_config::KeyHolder;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::limits::{Approval, ReleaseLimits};
use groundswell_protocol::trust::policy::{Policy, Role};

use super::*;
use crate::mailbox::respond;
use crate::testing::{TestMembers, fake_loop, web};

const HANDSHAKE: Digest = Digest([7; 32]);

fn sign(node: NodeId, keys: &[&KeyPair]) -> Signed {
    let purpose = Purpose::Forward("http".to_owned());
    let permit =
        AccessPermit { node, handshake: HANDSHAKE, component: web(), purpose, reason: String::new() };
    Signed::by(&permit, keys)
}

fn allows(policy: &Policy, run_keys: &[KeyHolder], keys: &[&KeyPair]) -> bool {
    let standing = Standing { keys: keys.iter().map(|key| key.public()).collect(), objection: None };
    permission::check(policy, run_keys, &standing).is_ok()
}

#[tokio::test]
async fn a_permit_counts_only_on_its_wire_and_machine_and_from_a_member() {
    let members = TestMembers::new(2);
    let config = Box::new(members.config(0, "run_keys = ['operator']"));
    let membership = members.membership(0, &config);
    let mailbox = fake_loop(move |request| {
        if let Request::Config(answer) = request {
            respond(answer, config.clone());
        }
    });
    let access = Access { peers: members.peers(0), mailbox, membership, statuses: Statuses::default() };
    let permit_for = |number| codec::encode(&sign(members.node(number), &[&members.keys.operator]));
    let caller = members.node(1);

    assert!(access.admit(caller, HANDSHAKE, &permit_for(0)).await.is_ok());
    assert!(access.admit(caller, Digest([8; 32]), &permit_for(0)).await.is_err());
    assert!(access.admit(caller, HANDSHAKE, &permit_for(1)).await.is_err());
    members.enrol_first(1);
    assert!(access.admit(caller, HANDSHAKE, &permit_for(0)).await.is_err());
}

#[test]
fn the_machine_and_the_policy_must_both_agree() {
    let members = TestMembers::new(1);
    let operator = &members.keys.operator;
    let person = &KeyPair::from_seed(&[99; 32]);
    let operators = [KeyHolder::Operator];
    let mut policy = Policy::clone(members.bundle().newest_policy());
    assert!(!allows(&policy, &[], &[operator]));
    assert!(allows(&policy, &operators, &[operator]));
    assert!(!allows(&policy, &operators, &[person]));
    assert!(allows(&policy, &[KeyHolder::Key(person.public())], &[person]));

    policy.limits = Some(ReleaseLimits { run: Some(false), ..ReleaseLimits::default() });
    assert!(!allows(&policy, &operators, &[operator]));
    let scan = Approval { name: "scan".to_owned(), keys: vec![person.public()], threshold: 1 };
    policy.limits = Some(ReleaseLimits { approvals: vec![scan], ..ReleaseLimits::default() });
    assert!(!allows(&policy, &operators, &[operator]));

    policy.limits = None;
    policy.roles.operator = Role::new(vec![operator.public(), person.public()], 2);
    assert!(!allows(&policy, &operators, &[operator, person]));
    policy.limits = Some(ReleaseLimits { run: Some(true), ..ReleaseLimits::default() });
    assert!(allows(&policy, &operators, &[operator, person]));
    assert!(!allows(&policy, &operators, &[operator]));
}
