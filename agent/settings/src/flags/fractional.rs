//! flagd's operator `fractional`, which shares users out among a flag's variants by weight.
//!
//! A rule such as `{"fractional": [["on", 10], ["off", 90]]}` gives each user the same variant every time. It goes by
//! MurmurHash3 of an optional first argument, or else of the flag's key and the targeting key.

use ciborium::Value as Cbor;
use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{ArenaExt, CustomOperator, DataValue};
use serde_json::{Map, Value};

const TOTAL_WEIGHT_MAX: u64 = (1 << 31) - 1;

/// The bytes that identify a user.
struct HashInput {
    bytes: Vec<u8>,
    /// The index of the first argument that is a share.
    shares_from: usize,
}

/// How a user is encoded for hashing. flagd's implementations are moving from text to CBOR, which moves users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fractional {
    #[default]
    Text,
    Cbor,
}

impl Fractional {
    /// Reads the choice from `fractional` in a flag's metadata, which includes that of its set. Returns `None`
    /// for an unknown one.
    pub(super) fn of(metadata: &Map<String, Value>) -> Option<Self> {
        match metadata.get("fractional").map(Value::as_str) {
            None | Some(Some("text")) => Some(Self::Text),
            Some(Some("cbor")) => Some(Self::Cbor),
            Some(_) => None,
        }
    }

    /// Identifies the user by the operator's `first` argument, or else by the context.
    fn hash_input<'a>(self, first: &'a DataValue<'a>, context: &'a DataValue<'a>) -> Option<HashInput> {
        let keys = || {
            let user = field(context, "targetingKey")?.as_str().filter(|user| !user.is_empty())?;
            Some([field(field(context, "$flagd")?, "flagKey")?.as_str()?, user])
        };
        Some(match self {
            Self::Text => match first.as_str() {
                Some(user) => HashInput { bytes: user.into(), shares_from: 1 },
                None => {
                    HashInput { bytes: keys()?.concat().into(), shares_from: usize::from(first.is_null()) }
                }
            },
            Self::Cbor if first.is_null() => return None,
            Self::Cbor if first.as_array().is_some() => {
                let keys = Cbor::Array(keys()?.map(Cbor::from).to_vec());
                HashInput { bytes: encode(&keys)?, shares_from: 0 }
            }
            Self::Cbor => HashInput { bytes: encode(&to_cbor(first))?, shares_from: 1 },
        })
    }

    /// Returns the user's variant, or `None` if there is no user or the shares are malformed.
    fn draw<'a>(self, args: &[&'a DataValue<'a>], context: &'a DataValue<'a>) -> Option<&'a DataValue<'a>> {
        let input = self.hash_input(args.first()?, context)?;
        let shares: Vec<_> =
            args[input.shares_from..].iter().copied().map(read_share).collect::<Option<_>>()?;
        let total: u64 = shares.iter().map(|(_, weight)| weight).sum();
        if total > TOTAL_WEIGHT_MAX {
            return None;
        }

        // This scales the 32-bit hash to `0..total`.
        let bucket = (u64::from(murmur3::murmur3_32_of_slice(&input.bytes, 0)) * total) >> 32;
        let mut end = 0;
        for (variant, weight) in shares {
            end += weight;
            if bucket < end {
                return Some(variant);
            }
        }
        None
    }
}

/// Reads `[variant, weight]`. A missing weight is 1, and a negative one 0.
fn read_share<'a>(share: &'a DataValue<'a>) -> Option<(&'a DataValue<'a>, u64)> {
    let share = share.as_array()?;
    let weight = match share.get(1) {
        Some(weight) if !weight.is_null() => weight.as_i64()?,
        _ => 1,
    };
    let weight = u32::try_from(weight.max(0)).ok()?;
    Some((share.first()?, u64::from(weight)))
}

impl CustomOperator for Fractional {
    fn evaluate<'a>(
        &self,
        args: &[&'a DataValue<'a>],
        context: &mut EvalContext<'_, 'a>,
        arena: &'a Bump,
    ) -> datalogic_rs::Result<&'a DataValue<'a>> {
        Ok(self.draw(args, context.root_input()).unwrap_or(arena.null()))
    }
}

fn field<'a>(value: &'a DataValue<'a>, key: &str) -> Option<&'a DataValue<'a>> {
    value.as_object()?.iter().find(|(name, _)| *name == key).map(|(_, value)| value)
}

fn encode(value: &Cbor) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).ok().map(|()| bytes)
}

/// Converts to CBOR's deterministic form: whole numbers as integers, shorter keys first.
fn to_cbor(value: &DataValue<'_>) -> Cbor {
    if let Some(table) = value.as_object() {
        let mut pairs: Vec<_> = table.iter().collect();
        pairs.sort_by_key(|(key, _)| (key.len(), *key));
        return Cbor::Map(pairs.into_iter().map(|(key, value)| ((*key).into(), to_cbor(value))).collect());
    }
    let list = value.as_array().map(|items| Cbor::Array(items.iter().map(to_cbor).collect()));
    let plain = || value.as_str().map(Cbor::from).or_else(|| value.as_bool().map(Cbor::from));
    let number = || value.as_i64().map(Cbor::from).or_else(|| value.as_f64().map(Cbor::from));
    list.or_else(plain).or_else(number).unwrap_or(Cbor::Null)
}
