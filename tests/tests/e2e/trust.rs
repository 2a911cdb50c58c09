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
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::keys;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees;

/// How long to watch for something that must not happen.
const OBSERVATION_TIME: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsigned_expired_and_older_manifests_have_no_effect() {
    let cluster = Cluster::start(3).await;
    cluster.release("1.0", 1, &[], trees::plan()).await;
    let done = cluster.release("2.0", 2, &[], trees::plan()).await;
    cluster.wait_confirmed("2.0", &cluster.all_nodes()).await;
    let fleet = done.fleet();

    // Signed by nobody, and by a key of another role.
    let directory = cluster.fleet.directory();
    let unsigned = build_unsigned(directory, &cluster.draft("3.0", 3)).expect("a release");
    let operator = keys::read(&directory.key_path(RoleName::Operator, 1)).expect("a key");
    let body = unsigned.signed().body.clone();
    for signatures in [Vec::new(), vec![sign_body(&body, &operator)]] {
        let error =
            cluster.client(0).submit(&SignedFact { body: body.clone(), signatures: signatures.into() }).await;
        assert_eq!(error.expect_err("too few keys").kind, ClientErrorKind::Refused);
    }

    let release_key = keys::read(&directory.key_path(RoleName::Release, 1)).expect("a key");
    let manifest = done.manifest().as_ref();
    let at = |sequence| ReleaseOrder { epoch: 0, sequence };
    let expired = Manifest { order: at(4), version: "4.0".to_owned(), expires: 1, ..manifest.clone() };
    let lower = Manifest { order: at(1), version: "0.9".to_owned(), ..manifest.clone() };
    let expired = submit(&cluster, fleet, expired, &release_key).await;
    let lower = submit(&cluster, fleet, lower, &release_key).await;

    cluster
        .wait_until("all agents hold the expired release", async || {
            for index in cluster.all_nodes() {
                if cluster.rollout(index, expired).await.is_none_or(|known| known.hold != Hold::Expired) {
                    return false;
                }
            }
            true
        })
        .await;
    cluster
        .assert_holds_for(OBSERVATION_TIME, "neither is opened and 2.0 runs", async || {
            for index in cluster.all_nodes() {
                for rollout in [expired, lower] {
                    if cluster.rollout(index, rollout).await.is_some_and(|known| known.open > 0) {
                        return false;
                    }
                }
                if cluster.active_version(index).as_deref() != Some("2.0") {
                    return false;
                }
            }
            true
        })
        .await;
}

/// Signs a manifest and submits it to agent 0, which may accept or refuse it.
async fn submit(
    cluster: &Cluster,
    fleet: groundswell_protocol::trust::policy::FleetId,
    manifest: Manifest,
    key: &KeyPair,
) -> RolloutId {
    let fact = Fact::sign(fleet, Statement::Manifest(Arc::new(manifest)), &[key]);
    if let Err(error) = cluster.client(0).submit(&fact.signed).await {
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    RolloutId(fact.id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_that_nobody_has_is_skipped() {
    let cluster = Cluster::start(3).await;
    let component = ComponentName::new("other").expect("a valid name");
    let out = cluster.path().join("release-other");
    let release = cluster.build(Draft { component, out, ..cluster.draft("1.0", 1) }).await;
    cluster.publish(&release, 1).await;
    cluster
        .wait_until("everybody skips it", async || {
            for index in cluster.all_nodes() {
                let known = cluster.rollout(index, release.rollout()).await;
                if known.is_none_or(|known| known.my_stage != Stage::Skipped) {
                    return false;
                }
            }
            true
        })
        .await;
    for index in cluster.all_nodes() {
        let known = cluster.rollout(index, release.rollout()).await.expect("known");
        assert_eq!(known.ending, None, "nobody was healthy, so it is not done");
        assert!(!cluster.fleet.machines()[index].data().join("components/other/active").exists());
    }
    // Configured components are unaffected.
    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unenrolled_peer_gets_no_link_and_no_facts() {
    let mut cluster = Cluster::start(3).await;
    let stranger = cluster.add_unenrolled("stranger");
    cluster.wait_until("the stranger runs", async || cluster.status(stranger).await.is_some()).await;
    cluster
        .assert_holds_for(
            OBSERVATION_TIME,
            "members link only to each other, and the stranger receives nothing",
            async || {
                let status = cluster.status(stranger).await;
                let outside = status.is_some_and(|status| {
                    status.node.signing == Signing::NotEnrolled
                        && status.node.members.iter().all(|member| member.silent_ms.is_none())
                });
                let mut inside = true;
                for index in 0..3 {
                    inside &= cluster.status(index).await.is_some_and(|status| status.counters.links == 2);
                }
                outside && inside
            },
        )
        .await;
    let key = cluster.fleet.machines()[stranger].key().clone();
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
    let fleet = cluster.fleet.directory().read_bundle().expect("a bundle").fleet();
    let fact = Fact::sign(fleet, Statement::Beacon(beacon), &[&key]);
    let error = cluster.client(0).submit(&fact.signed).await.expect_err("not a member");
    assert_eq!(error.kind, ClientErrorKind::Refused);

    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &[0, 1, 2]).await;
    assert_eq!(cluster.active_version(stranger), None);
    assert!(cluster.rollout(stranger, first_rollout(&cluster).await).await.is_none());
}

async fn first_rollout(cluster: &Cluster) -> RolloutId {
    let status = cluster.status(0).await.expect("an agent");
    status.node.rollouts.first().expect("a rollout").rollout
}
