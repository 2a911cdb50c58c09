//! Messages from real agents to servers on loopback.

use groundswell_protocol::node::record::Ending;

use crate::fixture::{QUICK, SLEEPS, Story, read, until};
use crate::receivers::{Behaviour, HttpServer, Received, smtp_server};

fn titles(server: &HttpServer) -> Vec<String> {
    let taken = server.received("/hook", Behaviour::Takes);
    taken.iter().map(|one| one.json()["title"].as_str().expect("a title").to_owned()).collect()
}

/// Until every machine has queued so many messages for each receiver, and has none left.
async fn until_settled(story: &Story, counts: &[u64]) {
    until(&format!("{counts:?} messages on each machine"), async || {
        let mut all = story.fleet.statuses().await.into_iter().flatten();
        all.all(|status| {
            status
                .receivers
                .iter()
                .map(|one| (one.sent + one.sent_by_others, one.waiting))
                .eq(counts.iter().map(|count| (*count, 0)))
        })
        .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_receiver_gets_one_message_for_an_event() {
    let (server, (smtp, mails), notes) =
        (HttpServer::start().await, smtp_server().await, tempfile::tempdir().expect("a folder"));
    let (at, token, said) = (server.address, notes.path().join("token"), notes.path().join("said"));
    std::fs::write(&token, "\u{feff}Bearer sesame\r\n").expect("written");
    let receivers = format!(
        "[[receiver]]\nwebhook = 'http://{at}/hook'\nheaders.Authorization = 'file:{}'
        [[receiver]]\nslack = 'http://{at}/slack'
        [[receiver]]\npagerduty = 'routing'\nurl = 'http://{at}/pager'
        [[receiver]]\nemail = 'gone@example.org, ops@example.org'\nfrom = 'swell@example.org'\nsmtp = 'smtp+plain://{smtp}'\nseverity = 'critical'
        [[receiver]]\nrun = ['sh', '-c', 'echo \"$SWELL_MESSAGE_TEXT\" >> {}']\nevents = 'started'",
        token.display(),
        said.display()
    );
    let mut story = Story::begin(3, "", &receivers).await;
    // The policy of these fleets lasts a day.
    until_settled(&story, &[1, 1, 1, 1, 0]).await;
    story.release("1", SLEEPS, "$(false)<!channel>", Ending::Done).await;
    until_settled(&story, &[3, 3, 1, 1, 1]).await;
    story.release("2", "sleep 1; exit 1", "bad", Ending::Stopped).await;
    until_settled(&story, &[5, 5, 2, 2, 2]).await;
    story.fleet.machine(0).kill();
    story.start_again(0).await;
    story.release("3", SLEEPS, "fix", Ending::Done).await;
    until_settled(&story, &[8, 7, 3, 2, 3]).await;

    let mut told = titles(&server);
    assert!(told.remove(0).starts_with("The fleet's policy expires in 2"));
    told.sort();
    let expected = [
        "Resolved: web 2 was rolled back",
        "web 1 has finished",
        "web 1 has started",
        "web 2 has started",
        "web 2 was rolled back",
    ];
    assert_eq!(told, [&expected[..], &["web 3 has finished", "web 3 has started"]].concat());
    assert_eq!(server.received("/hook", Behaviour::Takes)[0].headers["authorization"], "Bearer sesame");
    let slack = server.received("/slack", Behaviour::Takes);
    assert!(
        slack.len() == 7 && slack[1].json()["text"].as_str().unwrap().contains("&lt;!channel&gt;"),
        "{slack:?}"
    );
    let pager: Vec<_> = server.received("/pager", Behaviour::Takes).iter().map(Received::json).collect();
    assert_eq!(
        pager.iter().map(|one| one["event_action"].as_str().unwrap()).collect::<Vec<_>>(),
        ["trigger", "trigger", "resolve"]
    );
    assert_eq!(pager[1]["dedup_key"], pager[2]["dedup_key"]);
    let mails = mails.lock().unwrap().clone();
    assert!(
        mails.len() == 2 && mails[1].contains("web 2 was rolled back") && mails[1].contains("MIME-Version"),
        "{mails:?}"
    );
    assert!(
        read(&said).contains("Note: $(false)<!channel>") && read(&said).matches("Note:").count() == 3,
        "{}",
        read(&said)
    );
    story.swell("rollback web 1 --key FLEET/keys/release.key --waves --yes");
    until("the rollback", async || {
        titles(&server).contains(&"Resolved: web is being rolled back to 1".to_owned()).then_some(())
    })
    .await;
    assert!(story.swell("history report --bundle FLEET").contains(">rolled back<"));
    let tested = String::from_utf8_lossy(&story.run("notifications test").stdout).into_owned();
    assert!(
        tested.matches("delivered").count() == 4 && tested.contains("only some: gone@example.org"),
        "{tested}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_machine_sends_when_the_sender_dies_and_tells_of_its_loss() {
    let server = HttpServer::start().await;
    let receivers = format!(
        "[notifications]\nlost_after = '5s'\n[[receiver]]\nwebhook = 'http://{}/hook'\nevents = ['finished', 'machine_lost']",
        server.address
    );
    let mut story = Story::begin(4, "", &receivers).await;
    server.behave(Behaviour::Hangs);
    story.publish("1", SLEEPS, QUICK, "first");
    let hanging =
        until("a request that hangs", async || server.received("/hook", Behaviour::Hangs).pop()).await;
    let sender =
        story.fleet.index_of(&hanging.json()["sender"].as_str().unwrap().parse().unwrap()).expect("a member");
    story.fleet.machine(sender).kill();
    server.behave(Behaviour::Takes);
    until_settled(&story, &[2]).await;
    story.start_again(sender).await;
    until("the end of the loss", async || (titles(&server).len() >= 3).then_some(())).await;
    until("empty queues", async || {
        story.fleet.statuses().await.iter().flatten().all(|one| one.receivers[0].waiting == 0).then_some(())
    })
    .await;
    let mut told = titles(&server);
    told.sort();
    assert_eq!(told, ["1 of 4 machines is lost", "Resolved: 1 of 4 machines is lost", "web 1 has finished"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_cannot_be_delivered_is_shown_outlasts_a_restart_and_comes_in_order() {
    let server = HttpServer::start().await;
    server.behave(Behaviour::Fails);
    let mut story = Story::begin(
        1,
        "",
        &format!(
            "[[receiver]]\nwebhook = 'http://{}/hook?key=sesame'\nevents = 'started, finished'",
            server.address
        ),
    )
    .await;
    story.release("1", SLEEPS, "first", Ending::Done).await;
    let saved = story.fleet.machines()[0].data().join("notifications.json");
    until("both on the disk", async || {
        (read(&saved).contains("has finished") && read(&saved).contains("500")).then_some(())
    })
    .await;
    story.fleet.machine(0).kill();
    story.start_again(0).await;
    let shown = story.run("notifications");
    let text = format!(
        "{}{}{}",
        String::from_utf8_lossy(&shown.stdout),
        story.swell("status"),
        read(story.fleet.machines()[0].log())
    );
    assert_eq!(shown.status.code(), Some(1));
    assert!(
        text.contains("web 1 has started")
            && text.contains("alarm   the receiver webhook")
            && !text.contains("sesame"),
        "{text}"
    );
    server.behave(Behaviour::Takes);
    story.swell("reload");
    until_settled(&story, &[2]).await;
    assert_eq!(titles(&server), ["web 1 has started", "web 1 has finished"]);
}
