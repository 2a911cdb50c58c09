//! Tests what a client believes of an agent before it signs a command.

use groundswell_api::command::CommandTarget;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::testing::{Keys, first_policy, released, small_fleet};

use super::testing::TestServer;

#[tokio::test]
async fn agent_without_signed_documents_is_trusted_only_on_request() {
    let (keys, bundle) = small_fleet();
    let (claimed, manifest) = released(&bundle, "web", &keys.release);
    let server = TestServer::new().await;
    *server.fake.facts.lock().expect("facts") = bundle.facts();
    let look_up = async |own| CommandTarget::look_up(&server.client, &claimed, own).await;
    let refused = look_up(Some(&bundle)).await.expect_err("it shows nothing");
    assert!(refused.todo.contains("--trust-agent"), "{refused:?}");
    assert_eq!(look_up(None).await.expect("its word").vouched, None);

    let census = bundle.census_fact().expect("a census").signed.clone();
    *server.fake.release.lock().expect("a release") = vec![manifest, census];
    let subject = look_up(Some(&bundle)).await.expect("vouched for");
    assert_eq!((claimed.members, subject.rollout.members), (12, 3), "as people signed it");
    let mut renamed = claimed.clone();
    renamed.gates.rings = vec![groundswell_release::sample::ring("staging", 0, 3)];
    let refused = CommandTarget::look_up(&server.client, &renamed, Some(&bundle)).await.expect_err("a lie");
    assert!(refused.why.contains("other environments"), "{refused:?}");
    let other = FleetBundle::from_first_policy(first_policy(&Keys::new(5))).expect("founds");
    let refused = look_up(Some(&other)).await.expect_err("another fleet");
    assert!(refused.todo.contains("--dir"), "{refused:?}");
    server.stop().await;
}
