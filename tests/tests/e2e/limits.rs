//! Release limits in the root-signed policy: a release key alone cannot widen waves or run services as other users.

use std::fs;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use groundswell_lab::demo::publisher::build_unsigned;
use groundswell_protocol::facts::{Fact, RolloutId, Statement};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::trust::manifest::{Manifest, ReleaseOrder};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees;

/// Makes the next policy with these limits, and waits until every agent has it.
async fn set_limits(cluster: &Cluster, limits: &str) {
    let knows_all = async || {
        cluster.status(0).await.is_some_and(|all| all.node.members.iter().all(|one| one.agent.is_some()))
    };
    cluster.wait_until("the first agent knows what the others run", knows_all).await;
    let file = cluster.path().join("limits.toml");
    fs::write(&file, limits).expect("written");
    let output = Command::new(swell())
        .args(["fleet", "rotate", "--limits"])
        .arg(file)
        .arg("--dir")
        .arg(cluster.fleet.directory().path())
        .arg("--socket")
        .arg(cluster.fleet.machines()[0].socket())
        .output()
        .expect("swell runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster
        .wait_until("everybody has the new policy", async || {
            for index in cluster.all_nodes() {
                if cluster.status(index).await.is_none_or(|status| status.node.policy != 2) {
                    return false;
                }
            }
            true
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_outside_the_limits_is_not_built_and_starts_nowhere() {
    let cluster = Cluster::start(3).await;
    let done = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    set_limits(&cluster, "ladder = [{ nodes = 1 }]\ntrial_s = 1\n").await;

    let hasty = Plan { ladder: vec![Rung::Permille(1_000)], ..trees::plan() };
    let mut draft = cluster.draft("2.0", 2);
    draft.plan = hasty.clone();
    let why = build_unsigned(cluster.fleet.directory(), &draft).expect_err("a wave that is too large").why;
    assert!(why.contains("policy 2") && why.contains("opens 3, and the policy allows 1"), "{why}");

    // Sign directly, as someone with a stolen key would, skipping the checks of `swell release build`.
    let key = keys::read(&cluster.fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let order = ReleaseOrder { epoch: 0, sequence: 2 };
    let manifest =
        Manifest { order, version: "hasty".to_owned(), plan: hasty, ..done.manifest().as_ref().clone() };
    let fact = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(manifest)), &[&key]);
    let rollout = RolloutId(fact.id);
    cluster.client(0).submit(&fact.signed).await.expect("a valid release");
    cluster
        .wait_until("everybody holds it back", async || {
            for index in cluster.all_nodes() {
                let known = cluster.rollout(index, rollout).await;
                if known.is_none_or(|known| known.hold != Hold::OutsideLimits) {
                    return false;
                }
            }
            true
        })
        .await;
    cluster
        .assert_holds_for(Duration::from_secs(2), "nobody opens it", async || {
            let known = cluster.rollout(0, rollout).await;
            known.is_some_and(|known| known.open == 0) && cluster.active_version(0).as_deref() == Some("1.0")
        })
        .await;

    // The held release does not block later ones.
    cluster.release("3.0", 3, &[], trees::plan()).await;
    cluster.wait_confirmed("3.0", &cluster.all_nodes()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_component_whose_user_is_not_allowed_is_not_updated() {
    let cluster = Cluster::start(3).await;
    cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;
    set_limits(&cluster, "users = [\"somebody-else\"]\n").await;
    cluster.release("2.0", 2, &[], trees::plan()).await;
    cluster
        .wait_until("the canary reports why it waits", async || {
            for index in cluster.all_nodes() {
                let Some(status) = cluster.status(index).await else { continue };
                if format!("{:?}", status.node).contains("policy allows somebody-else") {
                    return true;
                }
            }
            false
        })
        .await;
    assert!(
        cluster.all_nodes().into_iter().all(|index| cluster.active_version(index).as_deref() == Some("1.0"))
    );
}
