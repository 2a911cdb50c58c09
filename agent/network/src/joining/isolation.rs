//! Says why a machine that was admitted has no link.

use std::time::Duration;

use groundswell_api::network::{JoinView, Notice, NoticeKind};
use tokio::time::Instant;

/// This leaves time for a census to spread, and for the peers to be asked again.
const REPORT_AFTER: Duration = Duration::from_secs(20);

/// Measures for how long a member has had no link.
#[derive(Default)]
pub(super) struct Isolation {
    since: Option<Instant>,
    was_alone: bool,
}

impl Isolation {
    /// Takes one round's observation, and returns whether the isolation is to be reported.
    pub(super) fn observe(&mut self, is_alone: bool, now: Instant) -> bool {
        if is_alone {
            self.since.get_or_insert(now);
        } else if !self.was_alone {
            // One round is not enough, since a peer that refuses a link has it for a moment.
            self.since = None;
        }
        self.was_alone = is_alone;
        self.since.is_some_and(|since| now >= since + REPORT_AFTER)
    }

    pub(super) fn has_begun(&self) -> bool {
        self.since.is_some()
    }
}

/// Explains the lack of links by what came of the join requests.
pub(super) fn explain(view: &JoinView) -> Notice {
    let notice = |kind, why: &str, todo: &str| Notice {
        kind,
        node: view.heard_by,
        what: format!("this machine was admitted, but has no link: {why}"),
        todo: todo.to_owned(),
    };
    if let Some(why) = &view.refused {
        let todo = "see with `swell fleet show` whether it was retired; if so, join again with a new token";
        return notice(NoticeKind::TurnedAway, &format!("a member refuses it ({why})"), todo);
    }
    if let Some(node) = view.heard_by {
        let todo = "run `swell status` there: that agent needs a member list with this machine, and room for a \
                    link (`links_max`)";
        return notice(
            NoticeKind::TurnedAway,
            &format!("node {} answers, but keeps none", node.short()),
            todo,
        );
    }
    let todo = "check that the other agents run and that firewalls let their port through, or name another member \
                with `swell join TOKEN --peer HOST`";
    if view.problems.is_empty() {
        return notice(NoticeKind::Silent, "it has reached no other member", todo);
    }
    notice(NoticeKind::Silent, &view.problems.join("; "), todo)
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    #[test]
    fn only_a_link_that_lasts_ends_the_isolation() {
        let start = Instant::now();
        let mut isolation = Isolation::default();
        assert!(!isolation.observe(true, start));
        let reports =
            [false, true, false, false, true].map(|alone| isolation.observe(alone, start + REPORT_AFTER));
        assert_eq!(reports, [true, true, true, false, false]);
    }

    #[test]
    fn a_silent_peer_is_told_from_one_that_keeps_no_link() {
        let mut view =
            JoinView { problems: vec!["hub: no agent answers there".to_owned()], ..JoinView::default() };
        assert!(explain(&view).what.ends_with("hub: no agent answers there"));
        view.heard_by = Some(PublicKey([1; 32]));
        assert_eq!(explain(&view).kind, NoticeKind::TurnedAway);
    }
}
