//! Notices when a model's answers go unjudged, which suggests that its `[model]` section does not fit its server.

use groundswell_proxy::control::Report;
use groundswell_release::definition::Model;

/// The count from which the status shows a hint.
const HINT_THRESHOLD: u64 = 20;

#[derive(Default)]
pub(super) struct Unjudged {
    /// How many answers in a row had no label or score.
    unread: u64,
    /// How many requests in a row the server has refused.
    refused: u64,
    /// How many posts went to other paths. They count only until the first request for the model.
    other_posts: u64,
    was_asked: bool,
}

impl Unjudged {
    pub(super) fn add(&mut self, round: &Report) {
        let served = round.for_model();
        if round.answers.count() > 0 {
            self.unread = 0;
        } else {
            let answered = served.requests.saturating_sub(served.errors);
            self.unread = self.unread.saturating_add(answered);
        }

        if served.requests > 0 {
            self.was_asked = true;
            self.refused = 0;
            self.other_posts = 0;
        } else {
            self.refused = self.refused.saturating_add(round.refused);
        }

        if !self.was_asked {
            self.other_posts = self.other_posts.saturating_add(round.other_posts);
        }
    }

    /// Returns a hint for the operator, once a count is high enough.
    pub(super) fn describe(&self, model: &Model) -> Option<&'static str> {
        let has_pointer = model.answers.label.is_some() || model.answers.score.is_some();
        if self.refused >= HINT_THRESHOLD {
            Some("its server refuses every request with a status from 400 to 499, so no answer is judged")
        } else if self.other_posts >= HINT_THRESHOLD {
            Some("clients post only to other paths than its `path`, so no answer is judged")
        } else if has_pointer && self.unread >= HINT_THRESHOLD {
            Some("its answers have nothing where `label` and `score` point, so drift is not measured")
        } else {
            None
        }
    }
}
