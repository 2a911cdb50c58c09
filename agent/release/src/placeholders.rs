//! `${secret:NAME}`, `${value:KEY}` and `${machine:LABEL}` in text. `$${secret:NAME}` stands for itself, and any other
//! `${…}` is left to the program that reads the text.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part<'a> {
    Text(&'a str),
    Secret(&'a str),
    Value(&'a str),
    Machine(&'a str),
}

/// Longer than any name, so that a text full of `${secret:` is read in linear time.
const INSIDE_MAX: usize = 300;

pub fn parts(text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut done = 0;
    for (at, _) in text.match_indices("${") {
        let inside = &text[at + 2..text.floor_char_boundary(at + INSIDE_MAX).max(at + 2)];
        let Some((inside, _)) = inside.split_once('}').filter(|_| at >= done) else { continue };
        let part = match inside.split_once(':').map(|(kind, name)| (kind.trim(), name.trim())) {
            // A shell's default, as in `${value:-3}`.
            Some((_, name)) if name.starts_with(['-', '=', '?', '+']) || name.contains('\n') => continue,
            Some(("secret", name)) => Part::Secret(name),
            Some(("value", name)) => Part::Value(name),
            Some(("machine", name)) => Part::Machine(name),
            _ => continue,
        };
        if text[done..at].ends_with('$') {
            parts.push(Part::Text(&text[done..at - 1]));
            done = at;
        } else {
            parts.extend([Part::Text(&text[done..at]), part]);
            done = at + inside.len() + 3;
        }
    }
    parts.push(Part::Text(&text[done..]));
    parts.retain(|part| *part != Part::Text(""));
    parts
}

pub fn secret_names(text: &str) -> impl Iterator<Item = &str> {
    parts(text).into_iter().filter_map(|part| if let Part::Secret(name) = part { Some(name) } else { None })
}

#[cfg(test)]
mod tests {
    use super::Part::*;
    use super::*;

    #[test]
    fn only_the_three_kinds_are_placeholders() {
        assert_eq!(
            parts("a${secret:b}${HOME}${value: c.d }$${machine:id}${value:-3}${secret:"),
            [
                Text("a"),
                Secret("b"),
                Text("${HOME}"),
                Value("c.d"),
                Text("${machine:id}${value:-3}${secret:")
            ]
        );
    }

    proptest::proptest! {
        #[test]
        fn text_without_placeholders_stays(text in "[$é{}:a-c\n]{0,400}") {
            proptest::prop_assert!(text.is_empty() || parts(&text) == [Text(&text)]);
        }
    }
}
