//! Compares answers with flagd's own test cases, which are not part of this project.
//!
//! `FLAGD_TESTBED=DIR cargo test --workspace --test flagd -- --ignored`, with a clone of open-feature/flagd-testbed.

use std::path::PathBuf;

use groundswell_settings::flags::FlagSet;
use groundswell_settings::formats::text_of;
use serde_json::{Value, json};

fn cells(row: &str) -> Vec<String> {
    row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()
}

/// The steps of each scenario, once for each row of its examples.
fn scenarios(feature: &str) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    let mut steps = Vec::<String>::new();
    let mut heading = None::<Vec<String>>;
    let mut tags = String::new();
    let mut is_plain = false;
    let mut is_outdated = false;
    for line in feature.lines().map(str::trim).chain(["Scenario"]) {
        match line.split([' ', ':']).next().unwrap_or_default() {
            tag if tag.starts_with('@') => line.clone_into(&mut tags),
            "Scenario" => {
                all.extend(is_plain.then(|| steps.clone()));
                // flagd has replaced this way of drawing shares.
                is_outdated = std::mem::take(&mut tags).contains("fractional-v1");
                steps = Vec::new();
                heading = None;
                is_plain = !line.contains("Outline") && !is_outdated;
            }
            "Examples" => {
                heading = Some(Vec::new());
                is_plain = false;
                is_outdated = std::mem::take(&mut tags).contains("fractional-v1");
            }
            "|" => match &mut heading {
                Some(names) if names.is_empty() => *names = cells(line),
                Some(names) if !is_outdated => {
                    let fill = |step: &String| {
                        names.iter().zip(cells(line)).fold(step.clone(), |step, (name, cell)| {
                            step.replace(&format!("<{name}>"), &cell)
                        })
                    };
                    all.push(steps.iter().map(fill).collect());
                }
                Some(_) => {}
                None => steps.push(line.to_owned()),
            },
            "Given" | "And" | "When" | "Then" => steps.push(line.to_owned()),
            _ => {}
        }
    }
    all
}

fn typed(kind: &str, text: &str) -> Value {
    match kind {
        "String" => text.into(),
        _ => serde_json::from_str(&text.replace("\\\\", "").replace('\\', "").to_owned())
            .unwrap_or_else(|_| text.to_lowercase().parse().unwrap_or_default()),
    }
}

/// Does what an SDK does with an answer. Returns the first step that does not hold.
fn play<'a>(flags: &FlagSet, steps: &'a [String]) -> Option<(&'a str, String)> {
    let mut kind = "";
    let mut key = "";
    let mut value = Value::Null;
    let mut context = json!({});
    let mut reason = "";
    let mut error = "";
    let mut metadata = Default::default();
    for step in steps {
        let quoted: Vec<&str> = step.split('"').skip(1).step_by(2).collect();
        let last = |before: &str| step.split_once(before).map_or("", |(_, rest)| rest.trim_suffix('"'));
        let holds = match step {
            _ if step.contains("-flag with key") => {
                kind = step.split([' ', '-']).nth(2).unwrap_or_default();
                key = quoted[0];
                value = typed(kind, last("fallback value \""));
                true
            }
            _ if step.contains("a context containing") => {
                match quoted[..] {
                    [user] => context["targetingKey"] = user.into(),
                    [outer, inner, text] if step.contains("nested") => context[outer][inner] = text.into(),
                    _ => context[quoted[0]] = typed(quoted[1], quoted[2]),
                }
                true
            }
            _ if step.starts_with("When") => {
                let flag = flags.flags.get(key);
                metadata = flag.map(|flag| flag.metadata.clone()).unwrap_or_default();
                match flag.map(|flag| flag.evaluate(key, &mut context, 1_800_000_000)) {
                    None => (reason, error) = ("ERROR", "FLAG_NOT_FOUND"),
                    Some(Err(failure)) => (reason, error) = ("ERROR", failure.code),
                    Some(Ok(answer)) => match answer.variant {
                        Some((_, found))
                            if std::mem::discriminant(found) != std::mem::discriminant(&value) =>
                        {
                            reason = "ERROR";
                            error = "TYPE_MISMATCH";
                        }
                        found => {
                            reason = answer.reason;
                            value = found.map_or(value, |(_, found)| found.clone());
                        }
                    },
                }
                true
            }
            _ if step.contains("details value should be") => {
                let expected = typed(kind, last("should be \""));
                value == expected || value.as_f64().is_some_and(|number| Some(number) == expected.as_f64())
            }
            _ if step.contains("the reason should be") => reason == quoted[0],
            _ if step.contains("the error-code should be") => error == quoted[0],
            _ if step.contains("metadata is empty") => metadata.is_empty(),
            _ if step.starts_with('|') => {
                let row = cells(step);
                row[0] == "key" || metadata.get(&row[0]).map(text_of).as_ref() == Some(&row[2])
            }
            _ => step.ends_with("an evaluator") || step.ends_with("metadata should contain"),
        };
        if !holds {
            return Some((step, format!("{key} with {context} gave {value}, {reason} {error}")));
        }
    }
    None
}

#[test]
#[ignore = "needs flagd's test cases"]
fn answers_agree_with_the_test_cases_of_flagd() {
    let testbed = std::env::var_os("FLAGD_TESTBED").expect("$FLAGD_TESTBED names a clone of the testbed");
    let folder = PathBuf::from(testbed).join("evaluator");
    let mut played = 0;
    let mut failures = Vec::new();
    let read = |path: PathBuf| std::fs::read_to_string(path).expect("a file of the testbed");
    let document = serde_json::from_str(&read(folder.join("flags/testkit-flags.json"))).expect("JSON");
    let flags = FlagSet::parse(&document).expect("flags");
    for entry in std::fs::read_dir(folder.join("gherkin")).expect("its features") {
        for steps in scenarios(&read(entry.expect("a feature").path())) {
            played += 1;
            failures.extend(play(&flags, &steps).map(|(step, found)| format!("{step}: {found}")));
        }
    }
    println!("{played} cases");
    assert!(played > 100 && failures.is_empty(), "{}", failures.join("\n"));
}
