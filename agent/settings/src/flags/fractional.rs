//! `fractional`: shares users out by weight, by MurmurHash3 of its first argument, or else of the flag's key and the
//! targeting key.

use ciborium::Value as Cbor;
use datalogic_rs::bumpalo::Bump;
use datalogic_rs::operator::EvalContext;
use datalogic_rs::{ArenaExt, CustomOperator, DataValue};
use serde_json::{Map, Value};

/// What is hashed. flagd's implementations are moving from the first to the second, which moves users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fractional {
    #[default]
    Text,
    Cbor,
}

impl Fractional {
    /// By `fractional` in a flag's metadata, or in that of its set.
    pub(super) fn of(metadata: &Map<String, Value>) -> Result<Self, String> {
        match metadata.get("fractional").map(Value::as_str) {
            None | Some(Some("text")) => Ok(Self::Text),
            Some(Some("cbor")) => Ok(Self::Cbor),
            Some(_) => Err("`fractional` in its metadata is \"text\" or \"cbor\"".to_owned()),
        }
    }

    /// The bytes to hash, and whether `first` was taken for them.
    fn user<'a>(self, first: &'a DataValue<'a>, context: &'a DataValue<'a>) -> Option<(Vec<u8>, bool)> {
        let keys = || {
            let user = field(context, "targetingKey")?.as_str().filter(|user| !user.is_empty())?;
            Some([field(field(context, "$flagd")?, "flagKey")?.as_str()?, user])
        };
        match (self, first.as_str(), first.as_array().is_some()) {
            (Self::Text, Some(user), _) => Some((user.into(), true)),
            (Self::Text, None, _) => Some((keys()?.concat().into(), first.is_null())),
            (Self::Cbor, _, true) => Some((encode(&keys()?.map(Cbor::from).to_vec().into())?, false)),
            (Self::Cbor, ..) => Some((encode(&to_cbor(first)).filter(|_| !first.is_null())?, true)),
        }
    }

    fn draw<'a>(self, args: &[&'a DataValue<'a>], context: &'a DataValue<'a>) -> Option<&'a DataValue<'a>> {
        let (user, skips_first) = self.user(args.first()?, context)?;
        let share = |share: &&'a DataValue<'a>| {
            let share = share.as_array()?;
            let weight =
                share.get(1).filter(|weight| !weight.is_null()).map_or(Some(1), DataValue::as_i64)?;
            Some((share.first()?, u64::from(u32::try_from(weight.max(0)).ok()?)))
        };
        let shares: Vec<_> = args.iter().skip(skips_first.into()).map(share).collect::<Option<_>>()?;
        let total =
            Some(shares.iter().map(|(_, weight)| weight).sum::<u64>()).filter(|total| *total < 1 << 31)?;
        let bucket = (u64::from(murmur3::murmur3_32_of_slice(&user, 0)) * total) >> 32;
        let mut end = 0;
        shares.into_iter().find_map(|(variant, weight)| {
            end += weight;
            (bucket < end).then_some(variant)
        })
    }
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

/// In the deterministic form: whole numbers as integers, shorter keys first.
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
