//! Manifests and peers that a fleet must refuse or ignore.

use std::sync::Arc;
use std::time::Duration;

use groundswell_api::client::ClientErrorKind;
use groundswell_lab::demo::publisher::{Draft, build_unsigned};
use groundswell_protocol::facts::fact::sign_body;
use groundswell_protocol::facts::{Beacon, Fact, Heads, RolloutId, SignedFact, Statement};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::keys;

use super::drafts::begin;
use super::trees;
use crate::support::{Fleet, assert_holds_for, block_on, until};

/// How long to watch for something that must not happen.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[test]
fn unsigned_expired_and_older_manifests_have_no_effect() {
    let fleet = begin(3);
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    let done = fleet.publish_tree("2.0", 2, &[], trees::plan());
    fleet.until_installed("2.0", &fleet.all());
    let id = done.fleet();

    // Signed by nobody, and by a key of another role.
    let directory = fleet.directory();
    let unsigned = build_unsigned(&directory, &fleet.draft("3.0", 3)).expect("a release");
    let operator = keys::read(&directory.key_path(RoleName::Operator, 1)).expect("a key");
    let body = unsigned.signed().body.clone();
    for signatures in [Vec::new(), vec![sign_body(&body, &operator)]] {
        let error = block_on(
            fleet.client(0).submit(&SignedFact { body: body.clone(), signatures: signatures.into() }),
        );
        assert_eq!(error.expect_err("too few keys").kind, ClientErrorKind::Refused);
    }

    let release_key = keys::read(&directory.key_path(RoleName::Release, 1)).expect("a key");
    let manifest = done.manifest().as_ref();
    let at = |sequence| ReleaseOrder { epoch: 0, sequence };
    let expired = Manifest { order: at(4), version: "4.0".to_owned(), expires: 1, ..manifest.clone() };
    let lower = Manifest { order: at(1), version: "0.9".to_owned(), ..manifest.clone() };
    let expired = submit(&fleet, id, expired, &release_key);
    let lower = submit(&fleet, id, lower, &release_key);

    until("all agents hold the expired release", || {
        for index in fleet.all() {
            if fleet.rollout(index, expired).is_none_or(|known| known.hold != Hold::Expired) {
                return false;
            }
        }
        true
    });
    assert_holds_for(OBSERVATION_TIME, "neither is opened and 2.0 runs", || {
        for index in fleet.all() {
            for rollout in [expired, lower] {
                if fleet.rollout(index, rollout).is_some_and(|known| known.open > 0) {
                    return false;
                }
            }
            if fleet.active_version(index).as_deref() != Some("2.0") {
                return false;
            }
        }
        true
    });
}

/// Signs a manifest and submits it to agent 0, which may accept or refuse it.
fn submit(fleet: &Fleet, id: FleetId, manifest: Manifest, key: &KeyPair) -> RolloutId {
    let fact = Fact::sign(id, Statement::Manifest(Arc::new(manifest)), &[key]);
    if let Err(error) = block_on(fleet.client(0).submit(&fact.signed)) {
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    RolloutId(fact.id)
}

#[test]
fn a_component_that_nobody_has_is_skipped() {
    let fleet = begin(3);
    let component = ComponentName::new("other").expect("a valid name");
    let out = fleet.path("release-other");
    let release = fleet.signed(&Draft { component, out, ..fleet.draft("1.0", 1) });
    fleet.publish_to(&release, 1);
    until("everybody skips it", || {
        fleet.all_see(&fleet.all(), release.rollout(), |known| known.my_stage == Stage::Skipped)
    });
    for index in fleet.all() {
        let known = fleet.rollout(index, release.rollout()).expect("known");
        assert_eq!(known.ending, None, "nobody was healthy, so it is not done");
        assert!(!fleet.machine(index).data("components/other/active").exists());
    }
    // Configured components are unaffected.
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());
}

#[test]
fn an_unenrolled_peer_gets_no_link_and_no_facts() {
    let mut fleet = begin(3);
    let stranger = fleet.add_stranger("stranger");

    assert_holds_for(
        OBSERVATION_TIME,
        "members link only to each other, and the stranger receives nothing",
        || {
            let status = fleet.machine(stranger).status();
            let outside = status.is_some_and(|status| {
                status.node.signing == Signing::NotEnrolled
                    && status.node.members.iter().all(|member| member.silent_ms.is_none())
            });
            let mut inside = true;
            for index in 0..3 {
                inside &= fleet.machine(index).status().is_some_and(|status| status.counters.links == 2);
            }
            outside && inside
        },
    );
    let key = fleet.machine(stranger).key();
    let beacon = Beacon {
        rests: false,
        node: key.public(),
        boot: 1,
        incarnation: 1,
        count: 1,
        heads: Heads::default(),
        active: Vec::new(),
        installed: Vec::new(),
        addresses: Vec::new(),
        needs_agent: AgentVersion::FIRST,
        clock: None,
        behind: Vec::new(),
    };
    let id = fleet.directory().read_bundle().expect("a bundle").fleet();
    let fact = Fact::sign(id, Statement::Beacon(beacon), &[&key]);
    let error = block_on(fleet.client(0).submit(&fact.signed)).expect_err("not a member");
    assert_eq!(error.kind, ClientErrorKind::Refused);

    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &[0, 1, 2]);
    assert_eq!(fleet.active_version(stranger), None);
    assert!(fleet.rollout(stranger, first_rollout(&fleet)).is_none());
}

fn first_rollout(fleet: &Fleet) -> RolloutId {
    let status = fleet.status(0);
    status.node.rollouts.first().expect("a rollout").rollout
}
