//! Revoking a stolen release key with `swell fleet rotate`.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use groundswell_agent::control::client::ClientErrorKind;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys;
use groundswell_tests::binary::swell;
use groundswell_tests::field::Field;
use groundswell_tests::trees;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rotation_the_old_key_stops_nothing() {
    let mut field = Field::start(3).await;
    let done = field.release("1.0", 1, &[], trees::plan()).await;
    field.confirmed("1.0", &field.everybody()).await;

    let stolen = keys::read(&field.fleet.directory().key_path(RoleName::Release, 1)).expect("a key");
    let socket = field.fleet.machines()[0].socket();
    let output = Command::new(swell())
        .args(["fleet", "rotate", "--new", "release", "--json", "--remove"])
        .arg(format!("release={}", stolen.public()))
        .arg("--dir")
        .arg(field.fleet.directory().path())
        .arg("--socket")
        .arg(&socket)
        .output()
        .expect("swell runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    let answer: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    assert_eq!((&answer["policy"], &answer["advice"]), (&2.into(), &serde_json::json!([])), "{said}");
    field
        .until("everybody has the new policy", async || {
            for place in field.everybody() {
                if field.status(place).await.is_none_or(|status| status.node.policy != 2) {
                    return false;
                }
            }
            true
        })
        .await;

    let twin = Manifest { version: "stolen".to_owned(), ..done.manifest().as_ref().clone() };
    let twin = Fact::sign(done.fleet(), Statement::Manifest(Arc::new(twin)), &[&stolen]);
    for place in field.everybody() {
        let error = field.client(place).submit(&twin.signed).await.expect_err("the key is gone");
        assert_eq!(error.kind, ClientErrorKind::Refused, "{error}");
    }
    // A node that joins later still installs the done release signed by the old key.
    let late = field.join("late").await;
    field.confirmed("1.0", &[late]).await;
    field
        .throughout(Duration::from_secs(2), "1.0 runs", async || {
            field.everybody().into_iter().all(|place| field.active(place).as_deref() == Some("1.0"))
        })
        .await;
}
