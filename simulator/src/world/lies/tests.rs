//! Fewer than a third of liars can only delay a rollout.

use crate::report::Outcome;
use crate::scenario::file;
use crate::world::World;

/// Seven machines, of which two lie, and a release with this health.
fn run(lie: &str, health: &str, goal: &str, extra_toml: &str) -> Outcome {
    let text = format!(
        "name = \"lies\"\nabout = \"test\"\nnodes = 7\nlimit = \"1h\"\ngoal = {{ {goal} = \"2\" }}\n\
         [[release]]\nversion = \"1\"\nsequence = 1\ndelta = \"800KB\"\n\
         [[release]]\nversion = \"2\"\nsequence = 2\ndelta = \"800KB\"\n{health}\n\
         [[liar]]\nwho = 5\nlie = \"{lie}\"\n[[liar]]\nwho = 6\nlie = \"{lie}\"\n\
         [[step]]\nat = \"5s\"\npublish = {{ release = \"2\", on = 0 }}\n{extra_toml}"
    );
    let scenario = file::parse(&text, "lies", None).unwrap_or_else(|error| panic!("{error}"));
    let outcome = World::play(scenario, 2, Box::new(|_| {}));
    assert!(outcome.violations.is_empty(), "{lie}: {}", outcome.summary());
    outcome
}

fn completes_despite(lie: &str) -> Outcome {
    let outcome = run(lie, "", "completes", "");
    assert_eq!(outcome.ending.as_deref(), Some("done"), "{lie}: {}", outcome.summary());
    outcome
}

#[test]
fn a_good_release_completes_despite_suppression_and_spam() {
    for lie in ["withholds", "replays", "eclipses"] {
        completes_despite(lie);
    }
    assert!(completes_despite("spams").counters.refusals > 100);
    assert!(completes_despite("forges").counters.refusals > 100);
}

#[test]
fn a_good_release_completes_despite_lying_leaders() {
    for lie in ["leads-early", "leads-too-far", "leads-nowhere"] {
        completes_despite(lie);
    }
}

#[test]
fn nodes_agree_on_the_ending_despite_conflicting_statements() {
    for lie in ["equivocates", "double-votes", "cries-stop"] {
        run(lie, "", "ends", "");
    }
}

#[test]
fn colluders_below_a_third_cannot_spread_a_bad_release() {
    let outcome = run("colludes", "health = { fails-after = \"1s\" }", "stops", "");
    assert!(outcome.exposed <= 5, "{}", outcome.summary());
    completes_despite("colludes");
}

#[test]
fn an_eclipsed_node_does_not_activate_a_stopped_release() {
    // The S5 check catches any activation by an eclipsed machine after the stop.
    let text = "[[step]]\nat = \"9s\"\neclipse = { who = [3, 4], lasts = \"60s\" }";
    run("eclipses", "health = { fails-after = \"3s\" }", "stops", text);
    let abort = "[[step]]\nat = \"6s\"\neclipse = { who = 3, lasts = \"60s\" }\n\
                 [[step]]\nat = \"20s\"\ncommand = { release = \"2\", order = \"stop\" }";
    run("eclipses", "", "ends", abort);
}
