//! Operators' mistakes: the fleet keeps what it has, and the message names the cause.

use std::process::Command;

use crate::fixture::{Story, read};
use crate::steps::SETTINGS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_and_a_second_operator_change_nothing_unseen() {
    let story = Story::begin(3, "", SETTINGS).await;
    story.write("site/component.toml", "kind = 'config'");
    story.write("site/app.yaml", "# kept\r\npool: 1\r\nname: a\r\n");
    story.swell("secret set db --generate --dir FLEET");
    story.swell("config set pool 2 --zone local --wait --dir FLEET");
    let served = || read(story.current(2, "site").join("app.yaml"));
    assert_eq!(served(), "# kept\npool: 2\nname: a\n");

    assert!(
        Command::new("cp")
            .arg("-r")
            .args([story.path("site"), story.path("copy")])
            .status()
            .expect("cp")
            .success()
    );
    story.swell("config set name b --tree site --wait --dir FLEET");
    let said = story.refused("config set name c --tree copy --publish --dir FLEET", 6);
    assert!(said.contains("the fleet has site 2, and this folder was last published as 1"), "{said}");
    assert!(story.swell("config diff --tree copy --dir FLEET").contains("name: \"b\" → \"a\""));

    story.write("large", &"x".repeat(10_000_000));
    assert!(story.refused("secret set db --file large --tree site --dir FLEET", 3).contains("at most 1 MiB"));
    story.swell("secret rekey --to next.key --tree site --dir FLEET");
    assert!(story.refused("config publish --tree site --dir FLEET", 6).contains("rotated away"));
    story.write("site/more.yaml", "a:\n\tb: 1\n");
    assert!(
        story
            .refused("config publish --tree site --secrets-key next.key --dir FLEET", 3)
            .contains("with a tab")
    );
    assert!(story.refused("config check --tree site --dir FLEET", 1).contains("more.yaml: line 2"));
    assert_eq!(served(), "# kept\npool: 2\nname: \"b\"\n");
    let shown = story.swell(&format!(
        "config show app.yaml --tree copy --for {} --dir FLEET",
        story.fleet.machines()[0].node().short()
    ));
    assert_eq!(shown, "# kept\npool: 2\nname: a\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_folder_keeps_its_audience_and_none_is_guessed() {
    let story = Story::begin(2, "", SETTINGS).await;
    let socket = story.fleet.machines()[0].socket();
    let node = story.fleet.machines()[0].node();
    story.swell(&format!("fleet enrol {node} --ring staging --dir FLEET --socket {}", socket.display()));
    for folder in ["site", "staging"] {
        story.write(&format!("{folder}/component.toml"), "kind = 'config'");
        story.write(&format!("{folder}/app.yaml"), &format!("name: {folder}\n"));
    }
    let of_staging = "--tree staging --component site --wait --dir FLEET";
    story.swell("config publish --tree site --wait --dir FLEET");
    story.swell(&format!("config publish --ring staging --replace {of_staging}"));
    story.swell(&format!("config set name next {of_staging}"));
    let served = |machine| read(story.current(machine, "site").join("app.yaml"));
    assert!(served(0).contains("next") && served(1).contains("site"));
    let said = story.refused("config set name other --tree site --publish --replace --dir FLEET", 6);
    assert!(said.contains("3 for ring staging; 1 for all machines"), "{said}");
}
