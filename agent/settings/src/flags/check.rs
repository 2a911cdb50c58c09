//! Finds flags that would fail when they are asked for, and rules that nobody can match.

use serde_json::{Map, Value, json};

use super::fractional::Fractional;
use super::rules::{Rule, RuleError, resolve};
use super::{FlagSet, definitions, table, targeting};
use crate::formats::text_of;
use crate::suggest;

/// These are the operators of JsonLogic and flagd. The library knows more, on which flagd would fail.
const OPERATORS: [&str; 38] = [
    "var",
    "missing",
    "missing_some",
    "if",
    "?:",
    "==",
    "===",
    "!=",
    "!==",
    "!",
    "!!",
    "or",
    "and",
    ">",
    ">=",
    "<",
    "<=",
    "max",
    "min",
    "+",
    "-",
    "*",
    "/",
    "%",
    "map",
    "reduce",
    "filter",
    "all",
    "none",
    "some",
    "merge",
    "in",
    "cat",
    "substr",
    "fractional",
    "sem_ver",
    "starts_with",
    "ends_with",
];
const FIELDS: [&str; 7] =
    ["key", "state", "variants", "defaultVariant", "targeting", "metadata", "description"];
const COMPARISONS: [&str; 8] = ["=", "!=", "<", "<=", ">", ">=", "^", "~"];

#[derive(Clone, Debug, Default)]
pub struct FlagFindings {
    pub mistakes: Vec<String>,
    /// What is valid, and probably not meant.
    pub doubts: Vec<String>,
}

/// Checks every flag in a file of flags.
pub fn check(document: &Value) -> FlagFindings {
    let mut in_file = FlagFindings::default();
    in_file.mistakes.extend(FlagSet::parse(document).err().map(|error| error.to_string()));
    let mut seen = std::collections::BTreeSet::new();
    for (key, flag) in definitions(document).unwrap_or_default() {
        let mut in_flag = FlagFindings::default();
        if !seen.insert(key) {
            in_flag.mistakes.push("it is defined twice".to_owned());
        }
        in_flag.check_flag(flag, document);
        in_flag.mistakes.dedup();
        in_file.mistakes.extend(in_flag.mistakes.iter().map(|why| format!("flag {key}: {why}")));
        in_file.doubts.extend(in_flag.doubts.iter().map(|why| format!("flag {key}: {why}")));
    }
    in_file
}

/// Splits `{"operator": [arguments]}` into its two parts.
fn operation(rule: &Value) -> Option<(&str, &[Value])> {
    let (name, arguments) = rule.as_object()?.iter().next()?;
    Some((name, arguments.as_array().map_or(std::slice::from_ref(arguments), Vec::as_slice)))
}

fn reads_context(rule: &Value) -> bool {
    match operation(rule) {
        Some(("var" | "missing" | "missing_some" | "fractional", _)) => true,
        Some((_, arguments)) => arguments.iter().any(reads_context),
        None => rule.as_array().is_some_and(|items| items.iter().any(reads_context)),
    }
}

/// Returns the rule's value, if that is the same for everybody.
fn constant(rule: &Value) -> Option<Value> {
    if reads_context(rule) {
        None
    } else {
        Rule::compile(rule, Fractional::Text).ok()?.evaluate(&json!({})).ok()
    }
}

fn is_false(value: &Value) -> bool {
    [json!(false), json!(null), json!(0), json!(""), json!([])].contains(value)
}

/// Whether no context can satisfy the condition, as far as that is plain to see.
fn is_never_true(condition: &Value) -> bool {
    match operation(condition) {
        Some(("and", parts)) => parts.iter().any(is_never_true) || contradict(parts),
        Some(("or", parts)) => parts.iter().all(is_never_true),
        Some(("in", [_, list])) if list.as_array().is_some_and(Vec::is_empty) => true,
        _ => constant(condition).is_some_and(|value| is_false(&value)),
    }
}

/// Whether one attribute must equal two texts, or lie between bounds that leave no room.
fn contradict(parts: &[Value]) -> bool {
    // For each attribute: the text that it must equal, and its lowest and highest value.
    let mut known: std::collections::BTreeMap<String, (Option<&str>, f64, f64)> = Default::default();
    parts.iter().filter_map(operation).any(|(name, arguments)| {
        let [attribute, bound] = arguments else { return false };
        let (text, low, high) = known.entry(attribute.to_string()).or_insert((None, f64::MIN, f64::MAX));
        match (name, bound.as_str(), bound.as_f64()) {
            ("==" | "===", Some(wanted), _) => return *text.get_or_insert(wanted) != wanted,
            (">", _, Some(bound)) => *low = low.max(bound.next_up()),
            (">=", _, Some(bound)) => *low = low.max(bound),
            ("<", _, Some(bound)) => *high = high.min(bound.next_down()),
            ("<=", _, Some(bound)) => *high = high.min(bound),
            _ => {}
        }
        low > high
    })
}

impl FlagFindings {
    fn check_flag(&mut self, flag: &Value, document: &Value) {
        let Some(fields) = flag.as_object() else {
            self.mistakes.push("it needs state, variants and defaultVariant".to_owned());
            return;
        };
        for field in fields.keys().filter(|field| !FIELDS.contains(&field.as_str())) {
            self.doubts.push(format!("{field} has no meaning{}", suggest(field, FIELDS)));
        }
        if flag["state"] != "ENABLED" && flag["state"] != "DISABLED" {
            self.mistakes.push("its state must be ENABLED or DISABLED".to_owned());
        }
        if !(flag["defaultVariant"].is_string() || flag["defaultVariant"].is_null()) {
            self.mistakes.push("its defaultVariant must be a variant's name, in quotes".to_owned());
        }
        let variants = table(flag, "variants");
        let kinds: std::collections::HashSet<_> = variants.values().map(std::mem::discriminant).collect();
        if kinds.len() != 1 || variants.values().any(|value| value.is_null() || value.is_array()) {
            self.mistakes
                .push("it needs variants of one type: true and false, numbers, texts or tables".to_owned());
        }
        if let Some(rule) = targeting(flag)
            && let Err(why) = self.check_rule(rule, document, &variants)
        {
            self.mistakes.push(format!("its rule cannot be used: {why}"));
        }
    }

    /// Notes what is wrong inside a targeting rule. Fails if it cannot be resolved or compiled.
    fn check_rule(
        &mut self,
        rule: &Value,
        document: &Value,
        variants: &Map<String, Value>,
    ) -> Result<(), RuleError> {
        let rule = resolve(rule, document)?;
        self.check_operators(&rule);
        self.check_results(&rule, variants);
        if self.mistakes.is_empty() {
            Rule::compile(&rule, Fractional::Text)?;
        }
        Ok(())
    }

    /// Checks that every operator in the rule exists, and has arguments that it can use.
    fn check_operators(&mut self, rule: &Value) {
        let Some((name, arguments)) = operation(rule) else {
            for item in rule.as_array().into_iter().flatten() {
                self.check_operators(item);
            }
            return;
        };
        let is_zero =
            |divisor: &Value| constant(divisor).is_some_and(|value| text_of(&value).parse() == Ok(0.0));
        let mistake = match (name, arguments) {
            _ if rule.as_object().is_some_and(|table| table.len() > 1) => {
                Some(format!("{name} shares its braces with another operator: keep one"))
            }
            _ if !OPERATORS.contains(&name) => {
                Some(format!("there is no operator {name}{}", suggest(name, OPERATORS)))
            }
            ("/" | "%", [_, divisors @ ..]) if divisors.iter().any(is_zero) => {
                Some("its rule divides by zero".to_owned())
            }
            ("sem_ver", [_, how, _]) if how.is_object() || COMPARISONS.iter().any(|known| how == known) => {
                None
            }
            ("sem_ver", _) => {
                Some(format!("sem_ver takes a version, one of {}, and a version", COMPARISONS.join(" ")))
            }
            ("starts_with" | "ends_with", _) if arguments.len() != 2 => {
                Some(format!("{name} takes two texts"))
            }
            ("fractional", _) => self.check_shares(arguments),
            _ => None,
        };
        self.mistakes.extend(mistake);
        for argument in arguments {
            self.check_operators(argument);
        }
    }

    /// Checks the arguments of `fractional`, and returns their mistake if they have one.
    fn check_shares(&mut self, arguments: &[Value]) -> Option<String> {
        let shares = arguments.iter().filter_map(Value::as_array);
        let weights: Vec<&Value> = shares.map(|share| share.get(1).unwrap_or(&Value::Null)).collect();
        let is_whole = |weight: &&Value| {
            weight.is_null()
                || weight.is_object()
                || weight.as_f64().is_some_and(|number| number.fract() == 0.0)
        };
        let total: f64 = weights.iter().map(|weight| weight.as_f64().unwrap_or(1.0).max(0.0)).sum();
        if weights.is_empty()
            || arguments.len() > weights.len() + 1
            || !weights.iter().all(is_whole)
            || total > f64::from(i32::MAX)
        {
            return Some(
                "fractional takes shares like [\"on\", 10], with whole weights: for 0.5 % write 5 and 995"
                    .to_owned(),
            );
        }
        if total == 0.0 {
            self.doubts.push("all weights are 0, so its rule matches nobody".to_owned());
        }
        None
    }

    /// Checks that whatever the rule can give is a variant, and that its conditions can be met.
    fn check_results(&mut self, rule: &Value, variants: &Map<String, Value>) {
        match operation(rule) {
            Some(("if" | "?:", arguments)) => {
                // Conditions and results alternate, and a last result alone is the `else`.
                for pair in arguments.chunks(2) {
                    if pair.len() == 2 && is_never_true(&pair[0]) {
                        self.doubts
                            .push(format!("the condition {:.120} matches nobody", pair[0].to_string()));
                    }
                    self.check_results(&pair[pair.len() - 1], variants);
                }
            }
            Some(("fractional", shares)) => {
                for variant in shares.iter().filter_map(|share| share.get(0)) {
                    self.check_results(variant, variants);
                }
            }
            Some((
                "==" | "===" | "!=" | "!==" | "!" | "!!" | ">" | ">=" | "<" | "<=" | "in" | "sem_ver"
                | "starts_with" | "ends_with",
                _,
            )) if !(variants.contains_key("true") && variants.contains_key("false")) => {
                self.mistakes.push(
                    "its rule gives true or false, which are not its variants: wrap it in \"if\"".to_owned(),
                );
            }
            Some(_) if is_never_true(rule) => self.doubts.push("its rule matches nobody".to_owned()),
            Some(_) => {}
            None if rule.is_null() || variants.contains_key(&text_of(rule)) => {}
            None => {
                let near = suggest(&text_of(rule), variants.keys().map(String::as_str));
                self.mistakes.push(format!("its rule can give {rule}, which is none of its variants{near}"));
            }
        }
    }
}
