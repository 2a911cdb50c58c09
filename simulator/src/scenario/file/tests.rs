//! Tests that scenario files round-trip and that errors give the line, the word and a suggestion.

use super::super::{Act, Scenario, Selector, When, catalogue, random};
use super::{FileError, parse, write};

const HEAD: &str = r#"name = "small"
about = "for tests"
nodes = 10
limit = "15m"
goal = { completes = "2.0.0" }

[[release]]
version = "1.0.0"
sequence = 1

[[release]]
version = "2.0.0"
sequence = 2
"#;

fn read(tail: &str) -> Result<Scenario, Box<FileError>> {
    parse(&format!("{HEAD}{tail}"), "small.toml", None)
}

fn parse_error(tail: &str) -> FileError {
    *read(tail).expect_err(tail)
}

/// A step with a valid trigger.
fn step(text: &str) -> String {
    format!("[[step]]\nat = \"5s\"\n{text}\n")
}

#[test]
fn a_scenario_is_read_back_as_it_was_written() {
    for name in catalogue::names() {
        let scenario = catalogue::named(name, 100).expect("BUG: shipped scenarios are valid");
        let text = write(&scenario);
        assert_eq!(parse(&text, name, None).as_ref(), Ok(&scenario), "{text}");
    }
    for seed in 1..=50 {
        let scenario = random::generate(seed, &(4..=12));
        let text = write(&scenario);
        assert_eq!(parse(&text, "random", None).as_ref(), Ok(&scenario), "{text}");
    }
}

#[test]
fn shipped_scenarios_are_valid_and_named_after_their_files() {
    for (name, _) in catalogue::SHIPPED {
        match catalogue::find(name, None) {
            Some(Ok(scenario)) => {
                assert_eq!(scenario.name, *name);
                assert!(scenario.about.len() > 20, "{name} says what it shows");
            }
            Some(Err(fault)) => panic!("{fault}"),
            None => panic!("{name} is listed but not there"),
        }
    }
}

#[test]
fn fleet_size_can_be_overridden() {
    let text = format!("{HEAD}{}", step("crash = { who = 9 }"));
    assert_eq!(parse(&text, "small.toml", Some(50)).map(|s| s.nodes), Ok(50));
    let fault = parse(&text, "small.toml", Some(9)).expect_err("index 9 is out of range");
    assert_eq!((fault.line, fault.word.as_str(), fault.nearest.as_deref()), (Some(16), "9", Some("8")));
}

#[test]
fn every_and_times_repeat_a_step() {
    let scenario = read(&step("every = \"2s\"\ntimes = 3\nheal = true")).expect("valid");
    let times: Vec<When> = scenario.steps.iter().map(|step| step.when).collect();
    assert_eq!(times, [When::At(5_000), When::At(7_000), When::At(9_000)]);
    assert_eq!(parse_error("[[step]]\nafter = \"5s\"\ntimes = 3\nheal = true").word, "times");
    assert_eq!(parse_error(&step("every = \"2s\"\ntimes = 0\nheal = true")).word, "times");
}

#[test]
fn machines_are_selected_by_index_share_or_role() {
    for (word, who) in
        [("3", Selector::Node(3)), ("\"at 50%\"", Selector::At(500)), ("\"leader\"", Selector::Leader)]
    {
        let scenario = read(&step(&format!("crash = {{ who = {word} }}"))).expect("valid");
        assert_eq!(scenario.steps[0].act, Act::Crash { who, back_after: None });
    }
}

#[test]
fn unknown_word_gets_a_suggestion() {
    for (tail, line, word, near) in [
        ("nodez = 3", 14, "nodez", None),
        (&step("crahs = { who = 3 }"), 16, "crahs", Some("crash")),
        (&step("crash = { whom = 3 }"), 16, "whom", Some("who")),
        (&step("crash = { who = \"leeder\" }"), 16, "leeder", Some("leader")),
        (&step("command = { release = \"2.0.0\", order = \"puase\" }"), 16, "puase", Some("pause")),
        (
            "[[step]]\nrunnning = { release = \"2.0.0\", nodes = 1 }\nheal = true",
            15,
            "runnning",
            Some("running"),
        ),
        ("health = \"god\"", 14, "god", Some("good")),
        ("health = { fail-after = \"2s\" }", 14, "fail-after", Some("fails-after")),
        ("[links]\nlatency = \"5ms\"", 15, "latency", None),
        ("[links]\njiter = \"5ms\"", 15, "jiter", Some("jitter")),
        ("[plan]\nbakes = \"5s\"", 15, "bakes", Some("bake")),
        ("[[liar]]\nwho = 1\nlie = \"flods\"", 16, "flods", Some("floods")),
    ] {
        let fault = parse_error(tail);
        assert_eq!(
            (fault.line, fault.word.as_str(), fault.nearest.as_deref()),
            (Some(line), word, near),
            "{fault}"
        );
    }
    let top = parse(&HEAD.replace("limit", "limits"), "small.toml", None).expect_err("no such word");
    assert_eq!((top.line, top.word.as_str(), top.nearest.as_deref()), (Some(4), "limits", Some("limit")));
}

#[test]
fn negative_or_unitless_time_gets_a_suggestion() {
    let negative = parse_error("[[step]]\nat = \"-5s\"\nheal = true");
    assert_eq!(
        (negative.line, negative.word.as_str(), negative.nearest.as_deref()),
        (Some(15), "-5s", Some("5s"))
    );
    assert!(negative.what.contains("negative"), "{negative}");
    assert!(parse_error("[[step]]\nat = -5\nheal = true").what.contains("negative"));
    let bare = parse_error("[[step]]\nat = 5000\nheal = true");
    assert_eq!((bare.word.as_str(), bare.nearest.as_deref()), ("5000", Some("5000ms")));
}

#[test]
fn unknown_machine_or_release_gets_a_suggestion() {
    let node = parse_error(&step("crash = { who = 10 }"));
    assert_eq!((node.line, node.word.as_str(), node.nearest.as_deref()), (Some(16), "10", Some("9")));
    let release = parse_error(&step("publish = { release = \"2.0.1\", on = 0 }"));
    assert_eq!(
        (release.line, release.word.as_str(), release.nearest.as_deref()),
        (Some(16), "2.0.1", Some("2.0.0"))
    );
    let goal = parse(&HEAD.replace("completes = \"2.0.0\"", "completes = \"3\""), "small.toml", None);
    assert_eq!(goal.map_err(|fault| (fault.line, fault.word)), Err((Some(5), "3".to_owned())));
    let zone = parse_error("[[liar]]\nwho = \"zone 7\"\nlie = \"floods\"");
    assert_eq!((zone.line, zone.nearest.as_deref()), (Some(15), Some("zone 3")));
}

#[test]
fn groups_give_machines_their_labels_in_any_fleet() {
    let groups =
        "[[group]]\nnodes = 6\nzone = \"east\"\n\n[[group]]\nnodes = 4\nzone = \"west\"\nclass = \"arm\"";
    let scenario = read(groups).expect("valid");
    assert_eq!(scenario.zones(), ["east", "west"]);
    let arms = |nodes| {
        let scenario = Scenario { nodes, ..scenario.clone() };
        scenario.labels().iter().filter(|labels| labels.class == "arm").count()
    };
    assert_eq!((arms(10), arms(5), arms(1000)), (4, 2, 400));
    assert_eq!(parse_error("[[group]]\nnodes = 0").word, "0");
    assert_eq!(parse_error("[[group]]\nnodes = 1\nclass = \"a b\"").word, "a b");
}

#[test]
fn step_needs_exactly_one_trigger_and_one_action() {
    assert!(parse_error("[[step]]\nheal = true").what.contains("one trigger"));
    assert!(parse_error("[[step]]\nat = \"1s\"").what.contains("one action"));
    assert!(parse_error(&step("heal = true\ncrash = { who = 1 }")).what.contains("one action"));
    assert!(parse_error("[[step]]\nafter = \"1s\"\nheal = true").what.contains("no other"));
}

#[test]
fn error_names_the_missing_field() {
    let missing = parse_error(&step("crash = {}"));
    assert_eq!((missing.line, missing.word.as_str()), (Some(16), "who"));
    assert_eq!(parse("", "small.toml", None).expect_err("empty").word, "name");
    assert!(parse("name = ", "small.toml", None).expect_err("no TOML").line.is_some());
}

#[test]
fn error_shows_the_line_and_underlines_the_word() {
    let text = parse_error(&step("crahs = { who = 3 }")).to_string();
    assert_eq!(
        text.replace(&text[text.find("; known").unwrap_or(0)..text.find("\n").unwrap_or(0)], ""),
        "small.toml:16:1: `crahs`: unknown word\n     |\n  16 | crahs = { who = 3 }\n     | ^^^^^\n  hint: did you mean `crash`?"
    );
}
