//! Records the time spans of faults and operator actions for the report's lanes.

use std::fmt::Display;

use crate::time::Moment;

/// Spans beyond this limit are only counted.
pub const SPANS_MAX: usize = 4_096;
/// Maximum length of a description, in characters.
const DESCRIPTION_MAX: usize = 160;

/// A fault, operator action or other external event.
#[derive(Clone, Debug)]
pub struct FaultSpan {
    /// Which lane it belongs to: "power", "partition", "disk" and so on.
    pub lane: &'static str,
    /// The affected node; `None` if fleet-wide.
    pub node: Option<u32>,
    pub description: String,
    pub began: Moment,
    /// Equal to `began` for an instant; `None` if it never ended.
    pub ended: Option<Moment>,
}

impl FaultSpan {
    /// Whether the span is a single instant.
    pub fn is_mark(&self) -> bool {
        self.ended == Some(self.began)
    }
}

/// All spans of a run.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    spans: Vec<FaultSpan>,
    /// Unfinished spans: index, and the step that will end each.
    open: Vec<(usize, Option<usize>)>,
    left_out: u64,
}

/// Truncates a description to fit on the page.
pub(super) fn clipped(text: &str) -> String {
    match text.char_indices().nth(DESCRIPTION_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

impl Faults {
    pub fn began(&mut self, now: Moment, lane: &'static str, node: Option<u32>, text: &dyn Display) {
        self.began_by(None, now, lane, node, text);
    }

    /// Opens a span, optionally owned by a scenario step.
    pub(super) fn began_by(
        &mut self,
        step: Option<usize>,
        now: Moment,
        lane: &'static str,
        node: Option<u32>,
        text: &dyn Display,
    ) {
        if self.push(now, lane, node, text, None) {
            self.open.push((self.spans.len() - 1, step));
        }
    }

    /// Closes the lane's spans that no step owns, for one node or (`None`) for all.
    pub(super) fn ended(&mut self, now: Moment, lane: &'static str, node: Option<u32>) {
        self.end(now, |span, step| {
            step.is_none() && span.lane == lane && (node.is_none() || span.node == node)
        });
    }

    /// Closes the spans that `step` owns.
    pub(super) fn ended_by(&mut self, step: usize, now: Moment) {
        self.end(now, |_, began_by| began_by == Some(step));
    }

    fn end(&mut self, now: Moment, ends: impl Fn(&FaultSpan, Option<usize>) -> bool) {
        let spans = &mut self.spans;
        self.open.retain(|(index, step)| {
            let span = &mut spans[*index];
            let ends = ends(span, *step);
            if ends {
                span.ended = Some(now);
            }
            !ends
        });
    }

    /// Records an instantaneous event.
    pub(super) fn marked(&mut self, now: Moment, lane: &'static str, node: Option<u32>, text: &dyn Display) {
        self.push(now, lane, node, text, Some(now));
    }

    fn push(
        &mut self,
        began: Moment,
        lane: &'static str,
        node: Option<u32>,
        text: &dyn Display,
        ended: Option<Moment>,
    ) -> bool {
        if self.spans.len() >= SPANS_MAX {
            self.left_out += 1;
            return false;
        }
        self.spans.push(FaultSpan { lane, node, description: clipped(&text.to_string()), began, ended });
        true
    }

    /// In the order in which they began.
    pub fn spans(&self) -> &[FaultSpan] {
        &self.spans
    }

    /// Spans dropped because of [`SPANS_MAX`].
    pub fn left_out(&self) -> u64 {
        self.left_out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_beyond_the_limit_are_only_counted() {
        let mut faults = Faults::default();
        for node in 0..10_000 {
            faults.began(Moment(1), "power", Some(node), &"off");
        }
        assert_eq!(faults.spans().len(), SPANS_MAX);
        assert_eq!(faults.left_out(), 10_000 - SPANS_MAX as u64);
        faults.ended(Moment(2), "power", None);
        assert!(faults.spans().iter().all(|span| span.ended == Some(Moment(2))));
    }

    #[test]
    fn ending_a_fault_on_one_node_leaves_others_open() {
        let mut faults = Faults::default();
        faults.began(Moment(1), "disk", Some(1), &"full");
        faults.began(Moment(1), "disk", Some(2), &"é".repeat(500));
        faults.ended(Moment(5), "disk", Some(1));
        let ends: Vec<_> = faults.spans().iter().map(|span| span.ended).collect();
        assert_eq!(ends, [Some(Moment(5)), None]);
        assert_eq!(faults.spans()[1].description.chars().count(), DESCRIPTION_MAX + 1);
    }
}
