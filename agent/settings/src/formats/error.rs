//! Why a file cannot be read, changed or filled in.

use super::references::BadReference;
use super::typography::ODD_SPACE;
use crate::keys::KeyError;

const NOT_IN_PLACE: &str = "the value cannot be changed without changing others";

/// Why a text is not in its format. A `message` is a parser's own, kept as text so that failures can be compared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    #[error("line {line}: {message}")]
    Toml { line: usize, message: String },
    #[error("{message}")]
    Yaml { message: String },
    #[error("line {line} is indented with a tab, and YAML allows only spaces")]
    YamlTab { line: usize },
    #[error("{message}{}", if *.is_comment { ": JSON has no comments" } else { "" })]
    Json { message: String, is_comment: bool },
    #[error("the key {0:?} stands twice: remove one")]
    RepeatedKey(String),
    #[error("line {line}: the heading has no ]")]
    OpenHeading { line: usize },
    #[error("line {line}: a quote is not closed")]
    OpenQuote { line: usize },
    #[error("line {line}: write NAME=value")]
    NoAssignment { line: usize },
    #[error("{0}; put ${{…}} in quotes, and a value keeps its type")]
    UnquotedPlaceholder(Box<ParseError>),
    #[error("{error} (line {line} holds {ODD_SPACE})")]
    OddSpace { error: Box<ParseError>, line: usize },
    #[error("{error} (line {line} holds a typographic quote: write \")")]
    TypographicQuote { error: Box<ParseError>, line: usize },
}

/// Why a document cannot be changed as asked.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Fill(#[from] FillError),
    #[error("{NOT_IN_PLACE}")]
    NotFilledInPlace,
    #[error("{NOT_IN_PLACE}: edit the file by hand")]
    NotSetInPlace,
    #[error("{NOT_IN_PLACE}: write its table out, without an alias")]
    NotPatchedInPlace,
    #[error(
        "only one of it and the file below it is a table; a list, or several documents, can only be replaced whole"
    )]
    OnlyOneTable,
    #[error("there is no key")]
    NoKey,
    #[error("{0} stands several times: edit the file by hand")]
    RepeatedKey(String),
    #[error(
        "a value in INI has one line, and needs other quotes if it has a # or ; after a space, or a quote"
    )]
    UnfitForIni,
    #[error("put the value in double quotes")]
    NeedsDoubleQuotes,
    #[error("it is no TOML")]
    NotToml,
    #[error("TOML has no null")]
    NullInToml,
    #[error("TOML has no such value")]
    UnfitForToml,
    #[error("the list has no such item")]
    NoItem,
}

/// Why a placeholder stands for nothing. `near` suggests another name, or is empty.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FillError {
    #[error("values.toml has no {key}{near}")]
    UnknownValue { key: String, near: String },
    #[error("the list or table {0} holds a placeholder: use its items")]
    NestedPlaceholder(String),
    #[error("a value cannot use another, such as {0}")]
    ValueInValue(String),
    #[error("a machine has an environment, zone, class and id, but no {0}")]
    UnknownLabel(String),
    #[error("it uses the secret {name}, which is not set: run `swell secret set {name}`{near}")]
    UnsetSecret { name: String, near: String },
    #[error("the secret {0} is not for this machine")]
    ForeignSecret(String),
    #[error("the secret {0} is not text, so it can only be a file of its own")]
    BinarySecret(String),
    #[error("its placeholders add more than 4 MiB")]
    TooLarge,
}

/// Why variables cannot be taken out of a `.env` file. It quotes no value. `E` says why a name is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvFileError<E> {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error("line {line}: {why}")]
    Name { line: usize, why: E },
    #[error(
        "line {line}: the value goes on after its closing quote: put all of it in double quotes, with \\\" for each within"
    )]
    AfterQuote { line: usize },
    #[error("line {line}: {name}: {why}, or put the value in single quotes to keep it as it is")]
    Reference { line: usize, name: String, why: BadReference },
    #[error("it has no variables")]
    Empty,
}
