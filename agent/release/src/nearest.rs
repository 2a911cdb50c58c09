//! Finds the closest name for "did you mean" hints.

/// Names further apart than this are not suggested.
const EDITS_MAX: usize = 3;

/// The name with the smallest edit distance to `written`, if it is close enough. Ignores case.
pub fn nearest<'a>(written: &str, names: &[&'a str]) -> Option<&'a str> {
    let written = &written.to_lowercase();
    let most = EDITS_MAX.min(written.chars().count().div_ceil(2));

    // Of equally distant names, the one nearest in length wins.
    let ranked = names.iter().map(|name| {
        let distance = strsim::levenshtein(written, &name.to_lowercase());
        (distance, name.len().abs_diff(written.len()), *name)
    });
    let (distance, _, name) = ranked.min()?;
    (distance <= most).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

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
