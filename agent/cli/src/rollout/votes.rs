//! Formats a rollout's votes as a table.

use groundswell_explain::describe::{describe_evidence, describe_health_numbers, describe_vote};
use groundswell_protocol::node::status::VoteStatus;
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::screen::{Screen, table};

/// Returns the table of votes, in which ranks below `open` are marked as open.
pub(super) fn table_of(votes: &[VoteStatus], open: u32, names: &Admitted, screen: Screen) -> String {
    let rows: Vec<_> = votes.iter().map(|vote| row(vote, open, names)).collect();
    table(screen, ["RANK", "NODE", "", "VOTE", "WHY"], &rows)
}

fn row(vote: &VoteStatus, open: u32, names: &Admitted) -> [String; 5] {
    let mark = if vote.rank < open { "open" } else { "" };
    let state = vote.state.map_or("-", describe_vote);
    let mut why = vec![describe_health_numbers(&vote.numbers), describe_evidence(vote), vote.note.clone()];
    why.retain(|part| !part.is_empty());
    [vote.rank.to_string(), names.describe(&vote.node), mark.to_owned(), state.to_owned(), why.join("; ")]
}
