//! Says whether a language model generates much worse than the version before: in speed, length, or how answers end.
//!
//! Each limit has a factor and a margin, since small values vary by large factors.

use groundswell_protocol::measure::{ONE, Unit, Value, words};
use groundswell_proxy::figures::{Figures, Mean};

const FACTOR: Value = 4;
/// Times that were taken under another load may differ by more.
const FACTOR_APART: Value = 8;
const WAIT_MARGIN: Value = ONE;
const GAP_MARGIN: Value = ONE / 40;
const TOKENS_MARGIN: Value = 32 * ONE;
const UNFINISHED_MARGIN: Value = ONE / 2;

/// How the two versions were measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conditions {
    SideBySide,
    /// At different times, and without clients.
    Apart,
    /// At different times. Requests may have queued, so the time until an answer begins says little.
    ApartWithClients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Symptom {
    LateStart,
    SlowTokens,
    SlowAnswers,
    Long,
    Short,
    Unfinished,
}

impl Symptom {
    const ALL: [Self; 6] =
        [Self::LateStart, Self::SlowTokens, Self::SlowAnswers, Self::Long, Self::Short, Self::Unfinished];

    fn figure(self, figures: &Figures) -> Mean {
        match self {
            Self::LateStart => figures.first_token,
            Self::SlowTokens => figures.token_gap,
            Self::SlowAnswers => figures.whole_answer,
            Self::Long | Self::Short => figures.answer_tokens,
            Self::Unfinished => figures.unfinished,
        }
    }

    fn shows(self, new: &Figures, old: &Figures, conditions: Conditions) -> bool {
        let slower = if conditions == Conditions::SideBySide { FACTOR } else { FACTOR_APART };
        let [now, before] = [new, old].map(|figures| self.figure(figures));
        match self {
            Self::LateStart | Self::SlowAnswers if conditions == Conditions::ApartWithClients => false,
            Self::LateStart => exceeds(now, before, slower, WAIT_MARGIN),
            Self::SlowTokens => exceeds(now, before, slower, GAP_MARGIN),
            // A longer answer takes more time in all, and a shorter one more for each token.
            Self::SlowAnswers => {
                exceeds(now, before, slower, WAIT_MARGIN)
                    && exceeds(new.whole_answer_by_token, old.whole_answer_by_token, slower, 0)
            }
            Self::Long => exceeds(now, before, FACTOR, TOKENS_MARGIN),
            Self::Short if now.sum == 0 => exceeds(before, now, FACTOR, 0),
            Self::Short => exceeds(before, now, FACTOR, TOKENS_MARGIN),
            Self::Unfinished => exceeds(now, before, 1, UNFINISHED_MARGIN),
        }
    }

    fn describe(self, new: &Figures, old: &Figures) -> String {
        let (what, unit) = match self {
            Self::LateStart => ("time to the first token", Unit::Seconds),
            Self::SlowTokens => ("time between tokens", Unit::Seconds),
            Self::SlowAnswers => ("time for an answer", Unit::Seconds),
            Self::Long | Self::Short => ("number of tokens in an answer", Unit::Plain),
            Self::Unfinished => ("share of unfinished answers", Unit::Share),
        };
        let [new, old] =
            [new, old].map(|figures| words::amount(self.figure(figures).value().unwrap_or(0), unit));
        format!("its {what} is {new}, and was {old} before; if that is meant, set compare = false in [model]")
    }
}

fn exceeds(one: Mean, other: Mean, factor: Value, margin: Value) -> bool {
    let (Some(one), Some(other)) = (one.value(), other.value()) else { return false };
    one > other.saturating_mul(factor) && one - other > margin
}

/// Describes a way in which each sample of the new version is much worse than each of the old one, if there is any.
pub(super) fn find_decline(new: &[Figures], old: &[Figures], conditions: Conditions) -> Option<String> {
    for symptom in Symptom::ALL {
        let known: Vec<&Figures> = old.iter().filter(|old| symptom.figure(old).count > 0).collect();
        let Some(latest) = known.last() else { continue };
        if new.iter().all(|new| known.iter().all(|old| symptom.shows(new, old, conditions))) {
            return Some(symptom.describe(new.last()?, latest));
        }
    }
    None
}

/// Returns a number of tokens at which an answer is much longer than those of each sample.
pub(super) fn overlong_tokens(old: &[Figures]) -> Option<u64> {
    let longest = old.iter().filter_map(|figures| figures.answer_tokens.value()).max()?;
    u64::try_from(longest.saturating_mul(FACTOR).saturating_add(2 * TOKENS_MARGIN) / ONE).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn streams([first_ms, gap_ms, tokens, unfinished]: [u64; 4]) -> Figures {
        let [first_token, token_gap] = [first_ms, gap_ms].map(|ms| Mean { sum: ms * 1_000, count: 1 });
        let [answer_tokens, unfinished] = [tokens, unfinished].map(|n| Mean { sum: n * 1_000_000, count: 1 });
        Figures { first_token, token_gap, answer_tokens, unfinished, ..Figures::default() }
    }

    #[test]
    fn only_a_large_difference_in_every_sample_is_a_decline() {
        let old = [streams([100, 10, 3, 0])];
        let find = |new: &[Figures]| find_decline(new, &old, Conditions::SideBySide);
        assert_eq!(find(&[streams([900, 35, 24, 0])]), None);
        for (bad, word) in [
            ([3_000, 10, 3, 0], "first token"),
            ([100, 60, 3, 0], "between tokens"),
            ([100, 10, 200, 0], "number of tokens"),
            ([100, 10, 0, 0], "number of tokens"),
            ([100, 10, 3, 1], "unfinished"),
        ] {
            assert!(find(&[streams(bad)]).unwrap().contains(word), "{word}");
            assert_eq!(find(&[streams(bad), old[0]]), None, "{word}");
        }
        assert_eq!(find_decline(&[streams([60_000, 60, 3, 0])], &old, Conditions::ApartWithClients), None);
    }
}
