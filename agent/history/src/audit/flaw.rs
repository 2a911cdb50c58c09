//! Why a line of the log does not verify. Each text goes on a sentence about that line.

use groundswell_protocol::facts::BadFact;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::BadBundle;

use super::entry::{DocumentError, Kind};
use super::line::LineError;

#[derive(Debug, thiserror::Error)]
pub(super) enum Flaw {
    #[error(transparent)]
    Line(#[from] LineError),
    #[error(
        "its content does not match its hash: it was changed{}",
        if *.is_first { ", or the bundle is another fleet's" } else { "" }
    )]
    Hash { is_first: bool },
    #[error("its signature is wrong: it was changed")]
    Signature,
    #[error(
        "it is entry {found}, where {expected} belongs: entries were removed or moved, or filtered out of an export"
    )]
    Number { found: u64, expected: u64 },
    #[error("it does not follow the entry before: one of the two was replaced")]
    Predecessor,
    #[error("it names {named}, and its release was signed as {component} {version}")]
    Misnamed { named: String, component: ComponentName, version: String },
    #[error("it tells what people signed, and lacks their document")]
    NoDocument,
    #[error("its document: {0}")]
    Document(#[from] DocumentFlaw),
    #[error("its census: {0}")]
    CensusSignatures(SignerFlaw),
    #[error("its words are not those of its census")]
    CensusWords,
    #[error(transparent)]
    Signer(#[from] SignerFlaw),
}

/// Why a document does not bear out its entry.
#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentFlaw {
    #[error(transparent)]
    Encoding(#[from] DocumentError),
    #[error(transparent)]
    Fact(#[from] BadFact),
    #[error(transparent)]
    NewPolicy(#[from] BadBundle),
    #[error("it is not one that people sign")]
    NotByPeople,
    #[error("it names policy {0}, which is not known")]
    UnknownPolicy(u32),
    #[error("too few {} keys of policy {policy} have signed it", .role.as_str())]
    TooFewKeys { role: RoleName, policy: u32 },
    #[error(transparent)]
    Signer(#[from] SignerFlaw),
    #[error("it is about another release or component")]
    OtherSubject,
    #[error("it is a {} that says {what:?}", .kind.as_str())]
    OtherWords { kind: Kind, what: String },
}

/// Why an entry's `signed_by` is not true.
#[derive(Debug, thiserror::Error)]
pub(super) enum SignerFlaw {
    #[error("{} has not signed it", .0.short())]
    NoSignature(PublicKey),
    #[error("{} has not signed it in the role {role:?}", .key.short())]
    OtherRole { key: PublicKey, role: String },
    #[error("no policy lets {} sign a census as {role:?}", .key.short())]
    NoCensusRole { key: PublicKey, role: String },
    #[error("no policy gives {} the name {name:?}", .key.short())]
    OtherName { key: PublicKey, name: String },
    #[error("{} is named twice among its signers", .0.short())]
    Repeated(PublicKey),
    #[error("{} has signed it, and is not named", .0.short())]
    LeftOut(PublicKey),
}
