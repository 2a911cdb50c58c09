//! Revoking a stolen release key with `swell fleet rotate`.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::client::ClientErrorKind;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;
use groundswell_tests::binary::swell;
use groundswell_tests::cluster::Cluster;
use groundswell_tests::trees;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rotation_the_old_key_stops_nothing() {
    let mut cluster = Cluster::start(3).await;
    let done = cluster.release("1.0", 1, &[], trees::plan()).await;
    cluster.wait_confirmed("1.0", &cluster.all_nodes()).await;

    let stolen = keys::read(&cluster.fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let socket = cluster.fleet.machines()[0].socket();
    let output = Command::new(swell())
        .args(["fleet", "rotate", "--new", "release", "--json", "--remove"])
        .arg(format!("release={}", stolen.public()))
        .arg("--dir")
        .arg(cluster.fleet.directory().path())
        .arg("--socket")
        .arg(&socket)
        .output()
        .expect("swell runs");
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    let answer: serde_json::Value = serde_json::from_str(&stdout).expect("JSON");
    assert_eq!((&answer["policy"], &answer["advice"]), (&2.into(), &serde_json::json!([])), "{stdout}");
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

    let duplicate = Manifest { version: "stolen".to_owned(), ..done.manifest().as_ref().clone() };
    let duplicate = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(duplicate)), &[&stolen]);
    for index in cluster.all_nodes() {
        let error = cluster.client(index).submit(&duplicate.signed).await.expect_err("the key is gone");
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    // A node that joins later still installs the done release signed by the old key.
    let late = cluster.join("late").await;
    cluster.wait_confirmed("1.0", &[late]).await;
    cluster
        .assert_holds_for(Duration::from_secs(2), "1.0 runs", async || {
            cluster
                .all_nodes()
                .into_iter()
                .all(|index| cluster.active_version(index).as_deref() == Some("1.0"))
        })
        .await;
}
