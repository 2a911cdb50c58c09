//! Answers and checks. `tests/flagd.rs` compares answers with flagd's own test cases.

use serde_json::{Value, json};

use super::*;

fn document(rule: &Value) -> Value {
    json!({
        "flags": {"new": {"state": "ENABLED", "variants": {"on": true, "off": false}, "defaultVariant": "off", "targeting": rule}},
        "$evaluators": {"staff": {"ends_with": [{"var": "email"}, "@example.com"]}, "loop": {"!": {"$ref": "loop"}}},
    })
}

fn ask(rule: &Value, mut context: Value) -> Result<(String, &'static str), Failure> {
    let set = FlagSet::parse(&document(rule)).unwrap();
    let answer = set.flags["new"].evaluate("new", &mut context, 1_000)?;
    Ok((answer.variant.unwrap().0.to_owned(), answer.reason))
}

#[test]
fn a_rule_chooses_a_variant_or_leaves_the_default() {
    let rule = json!({"if": [{"$ref": "staff"}, "on"]});
    assert_eq!(ask(&rule, json!({"email": "a@example.com"})), Ok(("on".to_owned(), "TARGETING_MATCH")));
    for context in [json!({"email": "a@example.org"}), json!({"email": 7}), json!({})] {
        assert_eq!(ask(&rule, context), Ok(("off".to_owned(), "DEFAULT")));
    }
    assert_eq!(ask(&json!({}), json!({})), Ok(("off".to_owned(), "STATIC")));
    let later = json!({"if": [{">": [{"var": "$flagd.timestamp"}, 999]}, "on"]});
    assert_eq!(ask(&later, json!({})).unwrap().0, "on");
}

#[test]
fn a_missing_attribute_matches_no_condition_and_fails_none() {
    for condition in [
        json!({"==": [{"var": "plan"}, "pro"]}),
        json!({">": [{"var": "age"}, 18]}),
        json!({"in": [{"var": "country"}, ["de"]]}),
        json!({"in": ["admin", {"var": "roles"}]}),
        json!({"sem_ver": [{"var": "version"}, ">", "1.0.0"]}),
        json!({"==": [{"var": "other"}, 5]}),
    ] {
        assert_eq!(
            ask(&json!({"if": [condition, "on"]}), json!({"other": "text"})).unwrap().0,
            "off",
            "{condition}"
        );
    }
}

#[test]
fn a_share_has_its_size_and_keeps_its_users_as_it_grows() {
    let users = |percent: u32| -> Vec<u32> {
        let set =
            FlagSet::parse(&document(&json!({"fractional": [["on", percent], ["off", 100 - percent]]})))
                .unwrap();
        let is_on = |user: &u32| {
            let answer = set.flags["new"].evaluate("new", &mut json!({"targetingKey": user.to_string()}), 0);
            answer.unwrap().variant.unwrap().0 == "on"
        };
        (0..4_000).filter(is_on).collect()
    };
    let few = users(10);
    let more = users(25);
    assert!((340..460).contains(&few.len()) && (900..1_100).contains(&more.len()));
    assert!(few.iter().all(|user| more.contains(user)));
}

#[test]
fn a_division_by_a_zero_of_the_context_is_an_error_of_that_answer() {
    let rule = json!({"if": [{">": [{"/": [10, {"var": "n"}]}, 1]}, "on"]});
    assert!(ask(&rule, json!({"n": 0})).unwrap_err().details.contains("divides by zero"));
    assert_eq!(ask(&rule, json!({"n": 2})).unwrap().0, "on");
}

#[test]
fn checks_name_the_cause() {
    let plan = |name: &str| json!({"==": [{"var": "plan"}, name]});
    for (rule, is_doubt, cause) in [
        (json!({"if": [{"/": [{"var": "n"}, {"-": [2, 2]}]}, "on"]}), false, "divides by zero"),
        (json!({"if": [true, "onn"]}), false, "did you mean on?"),
        (json!({"if": [{"end_with": ["a", "b"]}, "on"]}), false, "did you mean ends_with?"),
        (json!({"if": [{"$ref": "loop"}, "on"]}), false, "circle"),
        (json!({"if": [{"$ref": "other"}, "on"]}), false, "has no other"),
        (json!({"fractional": [["on", 0.5], ["off", 99.5]]}), false, "whole weights"),
        (plan("a"), false, "wrap it"),
        (json!({"fractional": [["on", 0], ["off", 0]]}), true, "matches nobody"),
        (json!({"if": [{"and": [plan("a"), plan("b")]}, "on"]}), true, "matches nobody"),
        (json!({"if": [{"==": ["plan", "pro"]}, "on"]}), true, "matches nobody"),
        (
            json!({"if": [{"and": [{">": [{"var": "n"}, 5]}, {"<": [{"var": "n"}, 5]}]}, "on"]}),
            true,
            "matches nobody",
        ),
    ] {
        let found = check(&document(&rule));
        let said = if is_doubt { &found.doubts } else { &found.mistakes };
        assert!(said.iter().any(|why| why.contains(cause)), "{rule}: {found:?}");
    }
    let found = check(&document(
        &json!({"if": [{"or": [plan("a"), {"$ref": "staff"}]}, {"fractional": [["on", 0], ["off"]]}]}),
    ));
    assert!(found.mistakes.is_empty() && found.doubts.is_empty(), "{found:?}");
}

#[test]
fn no_context_makes_a_rule_grow_without_bound() {
    let so_far = json!({"var": "accumulator"});
    let item = json!({"var": "current"});
    for (step, start) in [
        (json!({"merge": [so_far, [item]]}), json!([])),
        (json!({"cat": [so_far, so_far]}), json!("x")),
        (json!([so_far, so_far]), json!(1)),
        (json!([so_far]), json!(1)),
    ] {
        let rule = json!({"if": [{"reduce": [{"var": "groups"}, step, start]}, "on"]});
        assert_eq!(ask(&rule, json!({"groups": [1, 2, 3]})).unwrap().0, "on");
        let failure = ask(&rule, json!({"groups": vec![1; 20_000]})).unwrap_err();
        assert!(failure.details.contains("shorter lists"), "{failure:?}");
    }
    let flags: Vec<Value> = (0..300).map(|key| json!({"key": key.to_string()})).collect();
    let repeated = json!({"flags": flags, "metadata": {"about": "x".repeat(1 << 16)}});
    assert!(FlagSet::parse(&repeated).is_err_and(|why| why == FlagsError::MetadataTooLarge));
}

#[test]
fn counting_changes_no_answer() {
    let context =
        json!({"n": [3, 1, 2], "users": [{"role": "a"}, {"role": "b"}], "keys": ["n", "x"], "t": ["a", "b"]});
    let plain = datalogic_rs::Engine::new();
    for rule in [
        json!({"max": {"var": "n"}}),
        json!({"+": {"var": "n"}}),
        json!({"cat": {"var": "t"}}),
        json!({"merge": {"var": "n"}}),
        json!({"!": {"var": "n"}}),
        json!({"missing": {"var": "keys"}}),
        json!({"missing_some": [2, {"var": "keys"}]}),
        json!({"var": ["x", {"var": "n.1"}]}),
        json!({"map": [{"var": "users"}, [{"var": "role"}, 1]]}),
        json!({"filter": [{"var": "n"}, {">": [{"var": ""}, 1]}]}),
        json!({"some": [{"var": "users"}, {"==": [{"var": "role"}, "b"]}]}),
        json!({"all": [{"var": "x"}, true]}),
        json!({"none": [{"var": "n"}, {"in": [{"var": ""}, [7, 8]]}]}),
        json!({"reduce": [{"var": "n"}, {"+": [{"var": "current"}, {"var": "accumulator"}]}, 0]}),
    ] {
        let expected: Value = plain.session().eval_into(&plain.compile(&rule).unwrap(), &context).unwrap();
        assert_eq!(
            Rule::compile(&rule, Fractional::Text).unwrap().evaluate(&context).unwrap(),
            expected,
            "{rule}"
        );
    }
}
