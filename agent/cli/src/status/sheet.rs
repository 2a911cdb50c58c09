//! Fits `swell status` on one screen: each line has a rank, and the lowest ranks give way.

use groundswell_terminal::screen::Screen;

use super::layout::Verbosity;

/// Of a screen's 24 rows, one is for the hint at `--all` and one for the prompt.
const ROWS: usize = 22;
/// How many entries of a list come before the background of troubles.
const ENTRIES_PREFERRED: usize = 4;

/// How much a line matters, the most first. Among equals, the upper one does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Essential,
    /// Without it the reader would not know that there is such a thing.
    Headline,
    Detail,
    Background,
    Rest,
}

/// Lines that are shown together or not at all.
struct Piece {
    topic: &'static str,
    rank: Rank,
    paragraph: usize,
    text: String,
}

pub(super) struct Sheet {
    pub(super) verbosity: Verbosity,
    pub(super) screen: Screen,
    /// The width at which the terminal wraps lines, if there is one.
    columns: Option<usize>,
    rows: usize,
    pieces: Vec<Piece>,
    paragraph: usize,
}

impl Sheet {
    pub(super) fn new(verbosity: Verbosity, screen: Screen, columns: Option<usize>) -> Self {
        Self { verbosity, screen, columns, rows: ROWS, pieces: Vec::new(), paragraph: 0 }
    }

    pub(super) fn for_stdout(verbosity: Verbosity, screen: Screen) -> Self {
        let Some((rows, columns)) = console::Term::stdout().size_checked() else {
            return Self::new(verbosity, screen, None);
        };
        let rows = usize::from(rows).saturating_sub(2).max(ROWS);
        Self { rows, ..Self::new(verbosity, screen, Some(usize::from(columns))) }
    }

    /// Returns the width that a table should keep to.
    pub(super) fn width(&self) -> usize {
        self.verbosity.limit(self.columns.unwrap_or(usize::MAX))
    }

    pub(super) fn begin_paragraph(&mut self) {
        self.paragraph += 1;
    }

    /// Adds lines that belong together. `topic` names them in the hint if they do not fit.
    pub(super) fn add(&mut self, topic: &'static str, rank: Rank, text: &str) {
        if !text.is_empty() {
            let text = text.trim_end_matches('\n').to_owned();
            self.pieces.push(Piece { topic, rank, paragraph: self.paragraph, text });
        }
    }

    /// Adds lines of which the first matter most. Blank ones are kept only with `--all`.
    pub(super) fn add_list(&mut self, topic: &'static str, text: &str) {
        let mut entries = 0;
        for line in text.lines() {
            if !line.is_empty() {
                self.add(topic, rank_of_entry(entries, ENTRIES_PREFERRED), line);
                entries += 1;
            } else if self.verbosity == Verbosity::All {
                self.begin_paragraph();
            }
        }
    }

    /// Adds a table as a paragraph. No row ranks above `best`, and the heading goes with the first.
    pub(super) fn add_table(&mut self, topic: &'static str, best: Rank, text: &str) {
        self.add_long_table(topic, best, ENTRIES_PREFERRED, text);
    }

    /// Adds a table of which the first `preferred` rows come before the background of troubles.
    pub(super) fn add_long_table(&mut self, topic: &'static str, best: Rank, preferred: usize, text: &str) {
        let lines: Vec<&str> = text.trim_start_matches('\n').lines().collect();
        let (top, rows) = lines.split_at(lines.len().min(2));
        self.begin_paragraph();
        self.add(topic, best, &top.join("\n"));
        for (index, row) in rows.iter().enumerate() {
            self.add(topic, rank_of_entry(index + 1, preferred).max(best), row);
        }
        self.begin_paragraph();
    }

    pub(super) fn finish(&self) -> String {
        let mut by_rank: Vec<usize> = (0..self.pieces.len()).collect();
        by_rank.sort_by_key(|index| self.pieces[*index].rank);

        // The first paragraph has no blank line before it.
        let mut room = self.verbosity.limit(self.rows + 1);
        let mut is_begun = vec![false; self.paragraph + 1];
        let mut shown = Vec::new();
        let mut cut_topics = Vec::new();
        for index in by_rank {
            let piece = &self.pieces[index];
            // A short line must not show without the long one that it explains.
            if cut_topics.contains(&piece.topic) {
                continue;
            }
            let rows = self.height(&piece.text) + usize::from(!is_begun[piece.paragraph]);
            if rows > room {
                cut_topics.push(piece.topic);
                continue;
            }
            room -= rows;
            is_begun[piece.paragraph] = true;
            shown.push(index);
        }

        shown.sort_unstable();
        let mut text = self.join(&shown);
        if !cut_topics.is_empty() {
            text += &self.screen.faint(&format!("--all has more on: {}", cut_topics.join(", ")));
            text.push('\n');
        }
        text
    }

    fn height(&self, text: &str) -> usize {
        let columns = self.columns.unwrap_or(usize::MAX).max(1);
        text.lines().map(|line| console::measure_text_width(line).div_ceil(columns).max(1)).sum()
    }

    fn join(&self, indices: &[usize]) -> String {
        let mut text = String::new();
        let mut paragraph = 0;
        for index in indices {
            let piece = &self.pieces[*index];
            if piece.paragraph != paragraph && !text.is_empty() {
                text.push('\n');
            }
            paragraph = piece.paragraph;
            text += &piece.text;
            text.push('\n');
        }
        text
    }
}

fn rank_of_entry(index: usize, preferred: usize) -> Rank {
    match index {
        0 => Rank::Headline,
        _ if index < preferred => Rank::Detail,
        _ => Rank::Rest,
    }
}
