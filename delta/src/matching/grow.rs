//! Extends two neighbouring exact matches into the gap between them, while enough bytes match.

use super::compare::common_prefix;
use super::scan::MatchPoint;

const MATCH_SCORE: isize = 6;
const MISMATCH_PENALTY: isize = 4;
/// Stop once the score falls this far below the best.
const SCORE_DROP_MAX: isize = 1 << 14;

/// How far `anchor` extends forwards and `next` backwards, without overlap. `next` is `None` at the end of the file.
pub(super) fn grow(old: &[u8], new: &[u8], anchor: MatchPoint, next: Option<MatchPoint>) -> (usize, usize) {
    let between = &new[anchor.new..next.map_or(new.len(), |next| next.new)];
    let ahead = forward(&old[anchor.old..], between);
    let Some(next) = next else { return (ahead, 0) };
    let back = backward(&old[..next.old], between);
    let overlap = (ahead + back).saturating_sub(between.len());
    if overlap == 0 {
        return (ahead, back);
    }
    let begin = between.len() - back;
    let kept =
        best_split(&between[begin..begin + overlap], &old[anchor.old + begin..], &old[next.old - back..]);
    (ahead - overlap + kept, back - kept)
}

/// The prefix length with the best score.
fn forward(old: &[u8], new: &[u8]) -> usize {
    let length = old.len().min(new.len());
    let mut at = 0;
    let mut score = 0;
    let mut best = 0;
    let mut best_length = 0;
    while at < length {
        let run = common_prefix(&old[at..length], &new[at..length]);
        at += run;
        score += MATCH_SCORE * run.cast_signed();
        if score > best {
            best = score;
            best_length = at;
        }
        at += 1;
        score -= MISMATCH_PENALTY;
    }
    best_length
}

/// The suffix length with the best score.
fn backward(old: &[u8], new: &[u8]) -> usize {
    let mut score = 0;
    let mut best = 0;
    let mut best_length = 0;
    for (length, (old, new)) in (1..).zip(old.iter().rev().zip(new.iter().rev())) {
        score += if old == new { MATCH_SCORE } else { -MISMATCH_PENALTY };
        if score > best {
            best = score;
            best_length = length;
        } else if score < best - SCORE_DROP_MAX {
            break;
        }
    }
    best_length
}

/// How many overlapping bytes to give to `first` so that the most bytes match.
fn best_split(disputed: &[u8], first: &[u8], second: &[u8]) -> usize {
    let mut score = 0_isize;
    let mut best = 0;
    let mut best_length = 0;
    for (length, ((new, first), second)) in (1..).zip(disputed.iter().zip(first).zip(second)) {
        score += isize::from(new == first) - isize::from(new == second);
        if score > best {
            best = score;
            best_length = length;
        }
    }
    best_length
}
