//! Tests the picture with few and many machines, without data, and with hostile text. To look at the pictures, name a
//! folder in `SWELL_TEST_PICTURES`.

use groundswell_chart::picture::WIDTH;
use groundswell_protocol::measure::panel::Group;
use groundswell_protocol::measure::{Metric, Value};
use groundswell_protocol::node::event::Hold;
use groundswell_release::sample;

use super::*;

fn drawn(name: &str, summary: &Summary) -> String {
    let mut rollout = sample::opened(sample::rollout("web", 2), 3, &[]);
    rollout.hold = Hold::Comparison;
    let picture = draw(&rollout, summary, &Admitted::default());
    if let Some(folder) = std::env::var_os("SWELL_TEST_PICTURES") {
        std::fs::write(std::path::Path::new(&folder).join(format!("{name}.svg")), &picture).unwrap();
    }
    assert!(!picture.contains("NaN") && !picture.contains("inf"), "{picture}");
    for x in picture.split(" cx=\"").skip(1).map(|rest| rest.split('"').next().unwrap()) {
        assert!((0.0..f64::from(WIDTH)).contains(&x.parse().unwrap()), "a dot at {x}");
    }
    picture
}

#[test]
fn each_machine_is_a_dot_and_the_verdict_is_written() {
    let mut summary = sample::summary(1, 2);
    summary.rules.truncate(1);
    let picture = drawn("small", &summary);
    assert_eq!(picture.matches("<circle").count(), 3);
    for expected in
        ["240:1", "1 canary<", "2 controls<", "1 open<", "00000000, rank 0: 55 ms", "class=\"limit\""]
    {
        assert!(picture.contains(expected), "{expected} is missing in:\n{picture}");
    }
    assert!(drawn("usual", &sample::summary(4, 8)).contains("Other rules"));

    let mut large = sample::summary(64, 32);
    large.rules = large.rules.iter().cycle().take(16).cloned().collect();
    assert_eq!(drawn("large", &large).matches("<circle").count(), 12 * 96);
}

#[test]
fn rules_without_data_are_listed() {
    let mut summary = sample::summary(1, 2);
    for rule in &mut summary.rules {
        let nobody = Group { value: None, machines: Vec::new() };
        rule.canaries = nobody.clone();
        rule.controls = nobody;
        rule.trail = Vec::new();
        rule.comparison = None;
    }
    summary.is_counted_here = false;
    let picture = drawn("empty", &summary);
    assert!(
        picture.contains("voters alone")
            && picture.contains("latency_p95")
            && !picture.contains("<path class=\"canary-line")
    );
}

#[test]
fn hostile_names_and_values_stay_in_their_place() {
    let mut summary = sample::summary(5, 7);
    let selector = format!("</text><script>'&\u{202e}\u{1b}{}{}", "W".repeat(150), "東".repeat(100));
    summary.rules[1].rule.metric = Metric::Exposed { selector, quantile: None };
    summary.rules[0].canaries.machines[0].1 = Value::MAX;
    summary.rules[0].trail[30].canaries = None;
    summary.rules[3].trail.truncate(1);
    summary.rules[3].canaries.value = Some(Value::MIN);
    let picture = drawn("hostile", &summary);
    assert!(picture.contains("&lt;script&gt;") && !picture.contains("<script"));
    assert!(!picture.contains(['\u{202e}', '\u{1b}']) && !picture.contains(&"W".repeat(70)));
    assert!(picture.contains("1 off the scale") && picture.contains(">60 ms<"), "one liar flattens nothing");
}
