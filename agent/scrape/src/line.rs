//! The syntax of one line, in the Prometheus text format 0.0.4 and in OpenMetrics.
//!
//! Selectors share the syntax of names and labels, so [`head`] parses those too. Each `take…` function consumes a token
//! from the front of `rest`.

use std::borrow::Cow;

/// The most labels that one series may have.
pub(super) const LABELS_MAX: usize = 64;

/// A label's name and value.
pub(super) type Label<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

/// What stands between a label's name and its value. A page has only `=`; the others are for selectors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Matches,
    MatchesNot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SyntaxError {
    #[error("{0} is missing")]
    Expected(&'static str),
    #[error("it has more than {LABELS_MAX} labels")]
    TooManyLabels,
}

/// A series' name and labels, with the text after them.
pub(super) struct Head<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) labels: Vec<(Operator, Label<'a>)>,
    pub(super) rest: &'a str,
}

/// The labels and the value of a sample line.
#[derive(Debug, PartialEq)]
pub(super) struct Line<'a> {
    /// Empty labels are left out, since Prometheus treats them as absent.
    pub(super) labels: Vec<Label<'a>>,
    pub(super) value: f64,
}

impl Line<'_> {
    pub(super) fn has_label(&self, name: &str) -> bool {
        self.labels.iter().any(|(key, _)| key == name)
    }
}

/// The name and kind in `# TYPE name kind`. The kind is `None` if the page calls it unknown.
pub(super) fn declaration(line: &str) -> Option<(Cow<'_, str>, Option<Kind>)> {
    let mut rest = line.strip_prefix('#')?.trim_ascii_start().strip_prefix("TYPE ")?;
    let name = take_name(&mut rest).ok()?;
    let kind = match rest.trim_ascii().to_ascii_lowercase().as_str() {
        "counter" => Some(Kind::Counter),
        "gauge" | "info" | "stateset" => Some(Kind::Gauge),
        "histogram" => Some(Kind::Histogram),
        "summary" => Some(Kind::Summary),
        _ => None,
    };
    Some((name, kind))
}

/// Parses only the name of a sample line. Most lines are of no interest, and this skips their labels.
pub(super) fn name(mut line: &str) -> Option<Cow<'_, str>> {
    if line.starts_with('{') { head(line).map(|head| head.name).ok() } else { take_name(&mut line).ok() }
}

/// Parses a sample line, and ignores its timestamp and exemplar.
pub(super) fn sample(line: &str) -> Result<Line<'_>, SyntaxError> {
    let Head { labels, rest, .. } = head(line)?;
    if labels.iter().any(|(operator, _)| *operator != Operator::Equal) {
        return Err(SyntaxError::Expected("a plain `=`"));
    }
    let mut words = rest.split_ascii_whitespace().take_while(|word| !word.starts_with('#'));
    let value = words.next().and_then(|word| word.parse().ok()).ok_or(SyntaxError::Expected("a number"))?;
    if words.next().is_some_and(|time| time.parse::<f64>().is_err()) || words.next().is_some() {
        return Err(SyntaxError::Expected("the end of the line"));
    }
    let labels = labels.into_iter().map(|(_, label)| label).filter(|(_, value)| !value.is_empty()).collect();
    Ok(Line { labels, value })
}

/// Reads `name`, `name{a="b"}` or `{"name",a="b"}`.
pub(super) fn head(mut rest: &str) -> Result<Head<'_>, SyntaxError> {
    let mut name = if take(&mut rest, "{") { None } else { Some(take_name(&mut rest)?) };
    let mut labels = Vec::new();
    let mut is_open = name.is_none() || take(&mut rest, "{");
    while is_open && !take(&mut rest, "}") {
        let key = take_name(&mut rest)?;
        match take_operator(&mut rest) {
            Some(_) if labels.len() == LABELS_MAX => return Err(SyntaxError::TooManyLabels),
            Some(operator) => labels.push((operator, (key, take_quoted(&mut rest)?))),
            None if name.is_none() => name = Some(key),
            None => return Err(SyntaxError::Expected("`=` after a label")),
        }
        is_open = take(&mut rest, ",");
        if !is_open && !take(&mut rest, "}") {
            return Err(SyntaxError::Expected("`,` or `}`"));
        }
    }
    Ok(Head { name: name.ok_or(SyntaxError::Expected("a name"))?, labels, rest })
}

/// Consumes `token` if it comes next, and returns whether it did.
fn take(rest: &mut &str, token: &str) -> bool {
    let Some(after) = rest.trim_ascii_start().strip_prefix(token) else { return false };
    *rest = after;
    true
}

fn take_operator(rest: &mut &str) -> Option<Operator> {
    let operators = [
        ("=~", Operator::Matches),
        ("=", Operator::Equal),
        ("!=", Operator::NotEqual),
        ("!~", Operator::MatchesNot),
    ];
    operators.into_iter().find(|(token, _)| take(rest, token)).map(|(_, operator)| operator)
}

/// Consumes a bare or quoted name. Dots become underscores: exporters write the same name either way, depending on
/// their version and on who asks.
fn take_name<'a>(rest: &mut &'a str) -> Result<Cow<'a, str>, SyntaxError> {
    *rest = rest.trim_ascii_start();
    let name = if rest.starts_with(['"', '\'']) {
        take_quoted(rest)?
    } else {
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b':' | b'.');
        let (name, after) = rest.split_at(rest.bytes().position(|byte| !is_part(byte)).unwrap_or(rest.len()));
        *rest = after;
        Cow::Borrowed(name)
    };
    if name.is_empty() {
        return Err(SyntaxError::Expected("a name"));
    }
    Ok(if name.contains('.') { name.replace('.', "_").into() } else { name })
}

/// Consumes a quoted string. An unknown escape stays as it is, so `\d` in a regular expression needs no second
/// backslash.
fn take_quoted<'a>(rest: &mut &'a str) -> Result<Cow<'a, str>, SyntaxError> {
    let text = rest.trim_ascii_start();
    let quote = text.chars().next().filter(|first| matches!(first, '"' | '\''));
    let quote = quote.ok_or(SyntaxError::Expected("a value in quotes"))?;
    let mut text = &text[1..];
    let mut unescaped = String::new();
    loop {
        let end = text.bytes().position(|byte| char::from(byte) == quote || byte == b'\\');
        let (plain, after) = text.split_at(end.ok_or(SyntaxError::Expected("a closing quote"))?);
        text = &after[1..];
        if after.starts_with(quote) {
            *rest = text;
            return Ok(if unescaped.is_empty() { plain.into() } else { (unescaped + plain).into() });
        }
        unescaped.push_str(plain);
        let (character, length) = match text.chars().next() {
            Some('n') => ('\n', 1),
            Some(same @ ('\\' | '"' | '\'')) => (same, 1),
            _ => ('\\', 0),
        };
        unescaped.push(character);
        text = &text[length..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_the_lines_of_both_formats() {
        let cases = [
            ("up 1", "up", &[][..], 1.0),
            ("a:b{} -1.5e3 1700000000000", "a:b", &[], -1500.0),
            ("a { b = \"c\" , d=\"\", }\t+Inf", "a", &[("b", "c")], f64::INFINITY),
            (r#"a{b="/x/{id} # \"y\", \\ \n"} 2"#, "a", &[("b", "/x/{id} # \"y\", \\ \n")], 2.0),
            (r#"a_bucket{le="1"} 3 # {trace_id="f"} 0.5 17.1"#, "a_bucket", &[("le", "1")], 3.0),
            (r#"a_total 4 17.5 # {trace_id="f"} 1"#, "a_total", &[], 4.0),
            (r#"{"größe.x","b.c"="ü"} 5"#, "größe_x", &[("b_c", "ü")], 5.0),
            (r#"{b="c","a"} 6"#, "a", &[("b", "c")], 6.0),
        ];
        for (line, expected, labels, value) in cases {
            let labels = labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
            assert_eq!(sample(line), Ok(Line { labels, value }), "{line}");
            assert_eq!(name(line).as_deref(), Some(expected));
        }
        assert_eq!(declaration("# TYPE \"a.b\" Counter"), Some(("a_b".into(), Some(Kind::Counter))));
        assert_eq!(declaration("# HELP a counter"), None);
    }

    #[test]
    fn refuses_broken_lines() {
        for line in
            ["a", "a b", "a 1,5", "a 1 x", "a 1 2 3", "a{b=c} 1", "a{b=\"c} 1", "a{b!=\"c\"} 1", "{} 1"]
        {
            assert!(sample(line).is_err(), "{line}");
        }
    }

    proptest! {
        #[test]
        fn any_label_value_survives_escaping(value in "[\\PC\n\"\\\\]{1,20}") {
            let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let line = format!("a{{b=\"{escaped}\"}} 1");
            prop_assert_eq!(sample(&line).map(|line| line.labels), Ok(vec![("b".into(), value.into())]));
        }

        #[test]
        fn a_line_that_parses_has_a_name(line in "[a{}=,\"'\\\\ü1 #!~]{0,16}") {
            prop_assert!(sample(&line).is_err() || name(&line).is_some());
        }
    }
}
