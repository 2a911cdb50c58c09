//! Reading and changing each format.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Format, Otherwise};
use crate::keys::merge;

fn changed(format: Format, text: &str, change: Value) -> Result<String, String> {
    let old = format.parse(text)?;
    let mut new = old.clone();
    merge(&mut new, change);
    format.rewrite(text, &old, &new, Otherwise::Fail)
}

#[test]
fn a_change_keeps_comments_order_and_other_values() {
    for (format, before, after) in [
        (
            Format::Toml,
            "z = 1979-05-27\n[db] # one\nport = 1 # two\n",
            "z = 1979-05-27\n[db] # one\nport = 2 # two\nuser = \"me\"\n",
        ),
        (
            Format::Yaml,
            "---\nz: no\ndb: # one\n  port: 1  # two\n  list:\n  - a\n# end\n",
            "---\nz: no\ndb: # one\n  port: 2  # two\n  list:\n  - a\n  user: \"me\"\n# end\n",
        ),
        (
            Format::Json,
            "{\n\t\"z\": 1.50,\n\t\"db\": {\n\t\t\"port\": 1\n\t}\n}\n",
            "{\n\t\"z\": 1.50,\n\t\"db\": {\n\t\t\"port\": 2,\n\t\t\"user\": \"me\"\n\t}\n}\n",
        ),
        (
            Format::Ini,
            "[db]\nskip-dns\nport = 1 ; two\n\n[a]\nx = 1\nx = 2",
            "[db]\nskip-dns\nport = 2 ; two\nuser = me\n\n[a]\nx = 1\nx = 2\n",
        ),
    ] {
        assert_eq!(changed(format, before, json!({"db": {"port": 2, "user": "me"}})).unwrap(), after);
    }
    let env = changed(Format::Env, "export A=1 # one\nB=\"two\nlines\"\n", json!({"A": "a b", "C": 3}));
    assert_eq!(env.unwrap(), "export A='a b' # one\nB=\"two\nlines\"\nC=3\n");
}

#[test]
fn mistakes_name_their_cause() {
    for (format, text, cause) in [
        (Format::Yaml, "a:\n\tb: 1\n", "line 2 is indented with a tab"),
        (Format::Yaml, "a: 1\na: 2\n", "duplicate"),
        (Format::Json, "{\n// no\n}", "JSON has no comments"),
        (Format::Json, "{\"a\": {\"b\": 1, \"b\": 2}}", "\"b\" stands twice"),
        (Format::Json, "{\"a\": ${value:a}}", "in quotes"),
        (Format::Toml, "a = 1\nb = \n", "line 2"),
        (Format::Env, "A=1\nB: 2\n", "line 2: write NAME=value"),
        (Format::Env, "A=\"1\n", "not closed"),
        (Format::Ini, "[a\n", "no ]"),
    ] {
        let why = format.parse(text).unwrap_err();
        assert!(why.contains(cause), "{why}");
    }
}

#[test]
fn a_change_that_an_anchor_would_spread_is_refused_or_written_anew() {
    let text = "a: &shared\n  x: 1\nb: *shared\n";
    assert!(changed(Format::Yaml, text, json!({"a": {"x": 2}})).unwrap_err().contains("by hand"));
    let (old, new) = (Format::Yaml.parse(text).unwrap(), json!({"a": {"x": 2}, "b": {"x": 1}}));
    let anew = Format::Yaml.rewrite(text, &old, &new, Otherwise::WriteAnew).unwrap();
    assert_eq!(Format::Yaml.parse(&anew).unwrap(), new);
}

proptest! {
    #[test]
    fn any_text_stays_one_value(value in "[ -~é\n\t]{0,30}") {
        for (format, text) in [
            (Format::Toml, "a = 'x'\nb = 'y'"),
            (Format::Yaml, "a: x\nb: y"),
            (Format::Json, r#"{"a": "x", "b": "y"}"#),
            (Format::Env, "a=x\nb=y"),
        ] {
            let edited = changed(format, text, json!({"a": value})).unwrap();
            prop_assert_eq!(format.parse(&edited).unwrap(), json!({"a": value, "b": "y"}));
        }
    }

    #[test]
    fn no_text_panics(text in "[ab1é=:#;'\"\\\\\\[\\]{}, \t\n-]{0,40}") {
        for format in [Format::Toml, Format::Yaml, Format::Json, Format::Ini, Format::Env] {
            let _ = changed(format, &text, json!({"a": {"b": 1}, "b": "x"}));
        }
    }
}
