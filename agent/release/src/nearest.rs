//! Finds the closest name for "did you mean" hints.

/// Names further apart than this are not suggested.
const EDITS_MAX: usize = 3;

/// The name with the smallest edit distance to `written`, if it is close enough. Ignores case.
pub fn nearest<'a>(written: &str, names: &[&'a str]) -> Option<&'a str> {
    let written = &written.to_lowercase();
    let most = EDITS_MAX.min(written.chars().count().div_ceil(2));

    // Of equally distant names, the one nearest in length wins.
    let ranked = names.iter().map(|name| {
        let distance = edit_distance(written, &name.to_lowercase());
        (distance, name.len().abs_diff(written.len()), *name)
    });
    let (distance, _, name) = ranked.min()?;
    (distance <= most).then_some(name)
}

/// Levenshtein distance.
fn edit_distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (line, letter) in from.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = line + 1;
        for (column, other) in to.iter().enumerate() {
            let replaced = diagonal + usize::from(letter != *other);
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_are_counted() {
        for (from, to, expected) in [("", "abc", 3), ("kitten", "sitting", 3), ("bake_s", "bake_s", 0)] {
            assert_eq!(edit_distance(from, to), expected);
            assert_eq!(edit_distance(to, from), expected);
        }
    }

    #[test]
    fn near_names_are_found_and_far_ones_are_not() {
        let names = ["ladder", "bake_s", "trial_s"];
        assert_eq!(nearest("bakes", &names), Some("bake_s"));
        assert_eq!(nearest("lader", &names), Some("ladder"));
        assert_eq!(nearest("LADDER", &names), Some("ladder"));
        assert_eq!(nearest("colour", &names), None);
        assert_eq!(nearest("", &names), None);
    }
}
