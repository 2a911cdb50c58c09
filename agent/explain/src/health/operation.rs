//! A command that an operator may want while looking at the fleet. The console and the page run exactly its words.

use groundswell_units::formatting::shell_word;
use serde::Deserialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    Logs,
    Rollback,
    Restart,
    Start,
    /// The replicas of a component, or with a machine its instances there.
    Scale,
    Drain,
    Undrain,
    Task,
    Clean,
    Silence,
    Unsilence,
}

/// Empty text stands for none.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Operation {
    pub verb: Verb,
    #[serde(default)]
    pub component: String,
    /// As `--machine` takes them.
    #[serde(default)]
    pub machines: String,
    #[serde(default)]
    pub environment: String,
    /// A version, a number, a task or a time.
    #[serde(default)]
    pub value: String,
}

impl Operation {
    pub fn new(verb: Verb) -> Self {
        let [component, machines, environment, value] = Default::default();
        Self { verb, component, machines, environment, value }
    }

    #[must_use]
    pub fn of(self, component: &(impl ToString + ?Sized)) -> Self {
        Self { component: component.to_string(), ..self }
    }

    #[must_use]
    pub fn on(self, machines: &str) -> Self {
        Self { machines: machines.to_owned(), ..self }
    }

    #[must_use]
    pub fn within(self, environment: &str) -> Self {
        Self { environment: environment.to_owned(), ..self }
    }

    #[must_use]
    pub fn with(self, value: &str) -> Self {
        Self { value: value.to_owned(), ..self }
    }

    /// For a button, and as a question.
    pub fn label(&self) -> String {
        let Self { component, value, .. } = self;
        let machines =
            if self.machines == "all" { "all machines".to_owned() } else { self.machines.replace(',', ", ") };
        let place = match (machines.is_empty(), self.environment.as_str()) {
            (true, "") => String::new(),
            (true, environment) => format!(" in {environment}"),
            (false, "") => format!(" on {machines}"),
            (false, environment) => format!(" on {machines} in {environment}"),
        };
        let subject = if component.is_empty() { machines.clone() } else { format!("{component}{place}") };
        match self.verb {
            Verb::Logs => format!("Read the logs of {subject}"),
            Verb::Rollback => format!("Roll back {subject}"),
            Verb::Restart => format!("Restart {subject}"),
            Verb::Start => format!("Start or retry {subject}"),
            Verb::Scale if value.is_empty() => format!("Scale {subject}"),
            Verb::Scale => format!("Scale {subject} to {value}"),
            Verb::Drain => format!("Drain {machines}"),
            Verb::Undrain => format!("Let {machines} take replicas again"),
            Verb::Task => format!("Run the task {value} of {subject}"),
            Verb::Clean => format!("Remove old versions from {machines}"),
            Verb::Silence => format!("Silence {subject} for {value}"),
            Verb::Unsilence if subject.is_empty() => "End the silence".to_owned(),
            Verb::Unsilence => format!("End the silence of {subject}"),
        }
    }

    /// The arguments of `swell`. No text of a field can become an option.
    pub fn words(&self, more_options: &[String]) -> Vec<String> {
        let Self { component, machines, environment, value, .. } = self;
        let on = ("--machine", machines.as_str());
        let within = ("--ring", environment.as_str());
        let (command, arguments, options): (_, Vec<&String>, Vec<(&str, &str)>) = match self.verb {
            Verb::Logs => ("logs", vec![component], vec![on, within]),
            Verb::Rollback => ("rollback", vec![component, value], vec![within]),
            Verb::Restart => ("component restart", vec![component], vec![on, within]),
            Verb::Start => ("component start", vec![component], vec![on, within]),
            Verb::Scale if machines.is_empty() => {
                ("component scale", vec![component], vec![("--replicas", value), within])
            }
            Verb::Scale => ("component scale", vec![component, value], vec![on]),
            Verb::Drain => ("fleet drain", vec![machines], vec![]),
            Verb::Undrain => ("fleet drain --lift", vec![machines], vec![]),
            Verb::Task => ("component task", vec![component, value], vec![on, within]),
            Verb::Clean => ("component clean", vec![], vec![on, ("--versions", "0")]),
            Verb::Silence => ("notifications silence", vec![component], vec![on, ("--for", value)]),
            Verb::Unsilence => ("notifications silence --lift", vec![component], vec![on]),
        };
        let options = options.into_iter().filter(|(_, value)| !value.is_empty()).flat_map(|(name, value)| {
            if value.starts_with('-') {
                vec![format!("{name}={value}")]
            } else {
                vec![name.to_owned(), value.to_owned()]
            }
        });
        let command = command.split(' ').map(str::to_owned);
        let options = options.chain(more_options.iter().cloned());
        let arguments = arguments.into_iter().take_while(|word| !word.is_empty()).cloned();
        match arguments.clone().any(|word| word.starts_with('-')) {
            true => command.chain(options).chain(["--".to_owned()]).chain(arguments).collect(),
            false => command.chain(arguments).chain(options).collect(),
        }
    }

    /// To be typed.
    pub fn command_line(&self) -> String {
        let words: Vec<String> = self.words(&[]).iter().map(|word| shell_word(word)).collect();
        format!("swell {}", words.join(" "))
    }
}
