//! Decides whether a saved copy counts as a backup of its state.

use std::time::Duration;

use groundswell_api::calls::CopyView;

use crate::copies::Head;

/// The most writes that a backup may lack.
pub const LOSS_MAX: Duration = Duration::from_secs(30 * 60);

/// What is known of the machine whose state a copy is.
#[derive(Clone, Copy, Debug)]
pub enum Owner<'a> {
    /// `view` is `None` if it lists no copies of this component, as while its agent starts.
    Answers { view: Option<&'a CopyView> },
    /// A device is expected to be off.
    Silent { is_device: bool },
}

/// Why a saved copy is no backup of its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// Its snapshot lacks a part of the state. The text is the owner's word on which.
    Incomplete(Option<String>),
    /// The owner has newer state that it cannot copy. The text is its reason.
    Stale(Option<String>),
    /// The owner has made much newer copies, but no member that answers has one.
    Behind,
    /// It is old, and its owner does not answer.
    Unconfirmed,
}

/// Judges the newest saved copy of state that is in use.
pub fn shortfall(head: &Head, owner: Owner<'_>, now_unix_ms: u64) -> Option<Shortfall> {
    let is_old_at = |unix_ms: u64| Duration::from_millis(unix_ms.saturating_sub(head.unix_ms)) > LOSS_MAX;
    match owner {
        Owner::Answers { view: Some(view) } => {
            if view.lacks.is_some() {
                return Some(Shortfall::Incomplete(view.lacks.clone()));
            }
            if view.is_stale {
                return Some(Shortfall::Stale(view.problem.clone()));
            }
            if view.unix_ms.is_some_and(is_old_at) {
                return Some(Shortfall::Behind);
            }
        }
        Owner::Silent { is_device: false } if is_old_at(now_unix_ms) => return Some(Shortfall::Unconfirmed),
        Owner::Answers { view: None } | Owner::Silent { .. } => {}
    }
    head.is_incomplete.then_some(Shortfall::Incomplete(None))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore_points::samples::copy;

    const HOUR_MS: u64 = 3_600_000;

    fn judge(view: &CopyView, now_unix_ms: u64) -> Option<Shortfall> {
        let owner = Owner::Answers { view: Some(view) };
        shortfall(&copy(1, 0, None).head, owner, now_unix_ms)
    }

    fn view() -> CopyView {
        CopyView { unix_ms: Some(0), ..CopyView::new(copy(1, 0, None).head.component) }
    }

    #[test]
    fn the_owner_is_believed_that_its_copy_is_stale_or_incomplete() {
        assert_eq!(judge(&view(), HOUR_MS), None);
        assert_eq!(judge(&CopyView { is_stale: true, ..view() }, 0), Some(Shortfall::Stale(None)));
        let lacks = Some("pg_wal".to_owned());
        let lacking = CopyView { lacks: lacks.clone(), ..view() };
        assert_eq!(judge(&lacking, 0), Some(Shortfall::Incomplete(lacks)));
        assert_eq!(judge(&CopyView { unix_ms: Some(HOUR_MS), ..view() }, HOUR_MS), Some(Shortfall::Behind));
    }

    #[test]
    fn without_its_owner_a_copy_must_be_recent_and_complete() {
        let head = copy(1, 0, None).head;
        let silent = |is_device| Owner::Silent { is_device };
        assert_eq!(shortfall(&head, silent(false), HOUR_MS / 2), None);
        assert_eq!(shortfall(&head, silent(false), HOUR_MS), Some(Shortfall::Unconfirmed));
        assert_eq!(shortfall(&head, silent(true), HOUR_MS), None);
        let incomplete = Head { is_incomplete: true, ..head };
        assert_eq!(shortfall(&incomplete, silent(true), 0), Some(Shortfall::Incomplete(None)));
    }
}
