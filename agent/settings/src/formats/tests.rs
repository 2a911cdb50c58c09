//! Reading and changing each format.

use proptest::prelude::*;
use serde_json::json;

use super::Format::{self, Env, Ini, Json, Toml, Yaml};
use super::{Document, EditError, Written};

fn read(format: Format, text: &str) -> Document {
    format.parse(text.to_owned()).unwrap_or_else(|why| panic!("{text}: {why}"))
}

fn filled(document: &Document, value: &str) -> Result<Document, EditError> {
    document.fill(&mut |_| Ok(json!(value).into()))
}

#[test]
fn a_change_keeps_comments_order_and_other_values() {
    for (format, before, after) in [
        (
            Toml,
            "z = 1979-05-27\n[db] # one\nport = 1 # two\n",
            "z = 1979-05-27\n[db] # one\nport = 2 # two\nuser = \"me\"\n",
        ),
        (
            Yaml,
            "---\nz: no\ndb: # one\n  port: 1  # two\n  list:\n  - a\n# end\n",
            "---\nz: no\ndb: # one\n  port: 2  # two\n  list:\n  - a\n  user: \"me\"\n# end\n",
        ),
        (
            Yaml,
            "db: {port: !a 1, 'b': [0644, \"x,\"]}",
            "db:\n  port: !a 2\n  'b': [0644, \"x,\"]\n  user: \"me\"\n",
        ),
        (
            Json,
            "{\n\t\"z\": 1.50,\n\t\"db\": {\n\t\t\"port\": 1\n\t}\n}\n",
            "{\n\t\"z\": 1.50,\n\t\"db\": {\n\t\t\"port\": 2,\n\t\t\"user\": \"me\"\n\t}\n}\n",
        ),
        (
            Ini,
            "[db]\nskip-dns\nport = 1 ; two\n\n[a]\nx = 1\nx = 2",
            "[db]\nskip-dns\nport = 2 ; two\nuser = me\n\n[a]\nx = 1\nx = 2\n",
        ),
    ] {
        let first = read(format, before).set(&["db", "port"], &json!(2).into()).unwrap();
        assert_eq!(first.set(&["db", "user"], &json!("me").into()).unwrap().text, after);
    }
    let env = read(Env, "export A=1 # one\nB=\"two\nlines\"\n").set(&["A"], &json!("a b").into());
    assert_eq!(env.unwrap().text, "export A='a b' # one\nB=\"two\nlines\"\n");
    let mode = Yaml.number("0600").unwrap();
    assert_eq!(
        read(Yaml, "l:\n- a: 1.10\n  mode: 0644\n").set(&["l", "0", "mode"], &mode).unwrap().text,
        "l:\n- a: 1.10\n  mode: 0600\n"
    );
}

#[test]
fn an_overlay_brings_its_values_as_they_are_written() {
    for (format, base, over, merged) in [
        (
            Yaml,
            "db:\n    mode: 0644 # kept\n    pw: a\nempty:\n    a: 1\n",
            "db:\n  mode: 0600\n  pw: !secret b\n  z: |\n    # text\n  404: yes\nempty:\n#  a: 2\n",
            "db:\n    mode: 0600 # kept\n    pw: !secret b\n    z: |\n      # text\n    404: yes\nempty:\n    a: 1\n",
        ),
        (Yaml, "host: &h a\nrule: *h\n", "{host: b}", "host: &h b\nrule: *h\n"),
        (
            Yaml,
            "a: &a\n  x: 1\n  y: 1\nb: *a\n",
            "b: {x: 2}",
            "a: &a\n  x: 1\n  y: 1\nb:\n  <<: *a\n  x: 2\n",
        ),
        (
            Toml,
            "t = { a = 1 }\n",
            "d = 2024-01-01\n[t]\nb.c = inf",
            "t = { a = 1 , b = { c = inf } }\nd = 2024-01-01\n",
        ),
        (
            Json,
            r#"{"variants": 1, "targeting": {"if": 1}}"#,
            r#"{"targeting": {}, "n": 1.10}"#,
            r#"{"variants": 1, "targeting": {},"n": 1.10}"#,
        ),
        (Env, "export A=1\n", "A=${HOME}/x\nexport N=1", "export A=${HOME}/x\nexport N=1\n"),
        (
            Ini,
            "[a]\ne=a\ne=b\nr =\n  a\nk=1\n",
            "[a]\ne=c\ne=d\nr =\n  c\nbare\nq = \"x #y\"",
            "[a]\ne=c\ne=d\nr =\n  c\nk=1\nbare\nq = \"x #y\"\n",
        ),
    ] {
        assert_eq!(read(format, base).merge(&read(format, over)).map(|one| one.text).as_deref(), Ok(merged));
    }
    assert!(
        read(Yaml, "a: 1\n---\nb: 2")
            .merge(&read(Yaml, "a: 2"))
            .unwrap_err()
            .to_string()
            .contains("replaced whole")
    );
    let nested = read(Yaml, "a: &a\n  t: {x: 1, y: 1}\nb: *a\n").merge(&read(Yaml, "b: {t: {x: 2}}"));
    assert!(nested.unwrap_err().to_string().contains("without an alias"));
}

#[test]
fn a_placeholder_changes_nothing_beside_it() {
    for (format, text) in [
        (
            Yaml,
            "l:\n  # kept\n  - name: @\n    mode: 0644\n    pw: !secret db\n    big: 123456789012345678901234\n    lim: .inf\n",
        ),
        (Yaml, "a: &a\n  t:\n    x: @\n    y: 1\nb: *a\n---\n- - @\n  - 1.10\n"),
        (Toml, "l = [{ d = 2024-01-01, n = @ }, 0o644]\n[[t]]\nn = @\n"),
        (Json, "[@, 123456789012345678901234]"),
        (Env, "A=@\nA=@\n"),
        (Ini, "a = @\na = @ ; two\n"),
    ] {
        let document = read(format, &text.replace('@', "\"${value:n}\""));
        assert_eq!(filled(&document, "x").map(|one| one.text), Ok(text.replace('@', "\"x\"")));
    }
    assert_eq!(filled(&read(Env, "A=${HOME}/${secret:a}"), "a $b").unwrap().text, "A=\"${HOME}/a \\$b\"");
    assert!(filled(&read(Ini, "a = ${secret:a}"), "a #b").unwrap_err().to_string().contains("quotes"));
    assert_eq!(
        read(Yaml, "a:\n  mode: 0644 # x\nv: 1.10").numbers().into_values().collect::<Vec<_>>(),
        ["0644", "1.10"]
    );
}

#[test]
fn an_env_value_is_quoted_so_that_all_programs_read_it_alike() {
    for (template, value, written, suits_all) in [
        (r#""db://u:@@h/x?a=b&c""#, "k7$mQ2$x", "'db://u:k7$mQ2$x@h/x?a=b&c'", true),
        (r#""@""#, r#"a"b`c\n"#, r#"'a"b`c\n'"#, true),
        (r#""@""#, "a b#c", r#""a b#c""#, true),
        ("'@'", "it's", r#""it's""#, true),
        ("@", "it's $5", r#""it's \$5""#, false),
        ("'$1 @'", "it's", r#""\$1 it's""#, false),
        (r#""${HOME}/@""#, "a$b", r#""${HOME}/a\$b""#, false),
        ("@", "${HOME}", "'${HOME}'", false),
        ("@", r"a\\b", r"'a\\b'", false),
    ] {
        let document = read(Env, &format!("A={}", template.replacen('@', "${secret:a}", 1)));
        let filled = filled(&document, value).unwrap();
        assert_eq!((filled.text, filled.disputed.is_empty()), (format!("A={written}"), suits_all));
    }
}

#[test]
fn mistakes_name_their_cause() {
    for (format, text, cause) in [
        (Yaml, "a:\n\tb: 1\n", "line 2 is indented with a tab"),
        (Yaml, "a: 1\na: 2\n", "duplicate"),
        (Json, "{\n// no\n}", "JSON has no comments"),
        (Json, "{\"a\": {\"b\": 1, \"b\": 2}}", "\"b\" stands twice"),
        (Json, "{\"a\": ${value:a}}", "in quotes"),
        (Toml, "a = 1\nb = \n", "line 2"),
        (Env, "A=1\nB: 2\n", "line 2: write NAME=value"),
        (Env, "A=\"1\n", "not closed"),
        (Ini, "[a\n", "no ]"),
    ] {
        let why = format.parse(text.to_owned()).unwrap_err().to_string();
        assert!(why.contains(cause), "{why}");
    }
}

proptest! {
    #[test]
    fn any_text_stays_one_value(value in "[ -~é\n\t]{0,30}") {
        for (format, text) in [
            (Toml, "a = '${secret:x}'\nb = 'y'"),
            (Yaml, "a: ${secret:x} # c\nb: y"),
            (Json, r#"{"a": "${secret:x}", "b": "y"}"#),
            (Env, "a=${secret:x}\nb=y"),
            (Env, "a=\"${secret:x}\"\nb=y"),
        ] {
            let document = read(format, text);
            let expected = json!({"a": value, "b": "y"});
            prop_assert_eq!(&filled(&document, &value).unwrap().value, &expected);
            prop_assert_eq!(document.set(&["a"], &json!(value).into()).unwrap().value, expected);
        }
    }

    #[test]
    fn no_text_panics(texts in [pieces(), pieces()]) {
        for format in [Toml, Yaml, Json, Ini, Env] {
            let [Ok(one), Ok(other)] = texts.clone().map(|text| format.parse(text)) else { continue };
            let _ = (one.merge(&other), filled(&one, "x"), one.numbers(), one.set(&["a", "b"], &Written::from(json!(1))));
        }
    }
}

fn pieces() -> impl Strategy<Value = String> {
    "((a: |b:|- |a=|a = |\\[a\\]|  |&é |!é ){1,2}([é1'\"#,{}\\[\\]|]|\\$\\{value:a\\}|\\{a: 1\\}){0,2}\n){1,3}"
}
