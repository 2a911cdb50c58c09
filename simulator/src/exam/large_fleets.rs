//! The exam's scenarios for the overlay and the rules of large fleets. Each is as small as its rule allows.

use std::ops::RangeInclusive;

use groundswell_protocol::mutations::Mutation;

use crate::scenario::{Act, Count, Goal, Group, Liar, Lie, Scenario, Selector, Step, When, catalogue};

/// Those that need these scenarios.
pub const MUTATIONS: RangeInclusive<Mutation> = Mutation::LetterReplayed..=Mutation::FullNodeKeepsLinks;

pub(super) fn scenario(mutation: Mutation) -> Scenario {
    match mutation {
        Mutation::LetterReplayed => with_liar(few_links(), Lie::Replays),
        Mutation::LetterOfAnyAge => with_liar(few_links(), Lie::Delays),
        Mutation::NewsWithoutNonce => with_liar(with_four_electors(33), Lie::Replays),
        Mutation::BakeWithoutWord => canary_dies_in_bake(),
        Mutation::RollNotCalled => catalogue::named("roll-call", 73).expect("BUG: it is shipped"),
        _ => few_links(),
    }
}

fn few_links() -> Scenario {
    catalogue::named("few-links", 14).expect("BUG: it is shipped")
}

fn with_liar(mut scenario: Scenario, lie: Lie) -> Scenario {
    scenario.liars.push(Liar { who: Selector::Node(0), lie });
    scenario
}

fn with_four_electors(nodes: u32) -> Scenario {
    let mut scenario = catalogue::named("calm-day", nodes).expect("BUG: it is shipped");
    let electors = Group { nodes: 4, ..Group::default_for(0) };
    let others = Group { nodes: nodes - 4, elector: false, ..Group::default_for(1) };
    scenario.groups = vec![electors, others];
    scenario
}

/// Its last beacon is still fresh when the bake ends.
fn canary_dies_in_bake() -> Scenario {
    let mut scenario = with_four_electors(73);
    scenario.goal = Goal::Ends(1);
    scenario.plan.trial_s = 5;
    scenario.plan.bake_s = 10;
    // This step only starts the time for the next.
    scenario.steps.push(Step { when: When::Running { release: 1, nodes: Count::Number(1) }, act: Act::Heal });
    let crash = Act::Crash { who: Selector::OnTrial, back_after: Some(30_000) };
    scenario.steps.push(Step { when: When::After(9_000), act: crash });
    scenario
}
