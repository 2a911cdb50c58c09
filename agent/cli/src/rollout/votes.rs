//! Formats a rollout's votes as a table.

use groundswell_explain::describe::{describe_health_numbers, describe_vote};
use groundswell_protocol::node::status::VoteStatus;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::screen::{Screen, table};

/// Ranks below `open` are marked as open.
pub(super) fn table_of(votes: &[VoteStatus], open: u32, names: &Admitted, screen: Screen) -> String {
    let rows: Vec<[String; 5]> = votes
        .iter()
        .map(|vote| {
            let open = if vote.rank < open { "open" } else { "" };
            let state = vote.state.map_or("-", describe_vote);
            let numbers = describe_health_numbers(&vote.numbers);
            let why = [numbers, vote.note.clone()].into_iter().filter(|part| !part.is_empty());
            [
                vote.rank.to_string(),
                names.describe(&vote.node),
                open.to_owned(),
                state.to_owned(),
                why.collect::<Vec<_>>().join("; "),
            ]
        })
        .collect();
    table(screen, ["RANK", "NODE", "", "VOTE", "WHY"], &rows)
}
