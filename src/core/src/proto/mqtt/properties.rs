//! The properties of MQTT 5, which follow the fixed fields of most packets.

use super::Fault;
use super::fields::{Fields, check_topic, is_accepted};

/// Name of a property. Its value is its identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of the standard")]
pub enum Property {
    PayloadFormat = 1,
    MessageExpiry = 2,
    ContentType = 3,
    ResponseTopic = 8,
    CorrelationData = 9,
    SubscriptionId = 11,
    SessionExpiry = 17,
    AssignedClientId = 18,
    AuthenticationMethod = 21,
    AuthenticationData = 22,
    RequestProblemInformation = 23,
    WillDelay = 24,
    RequestResponseInformation = 25,
    ReasonString = 31,
    ReceiveMaximum = 33,
    TopicAliasMaximum = 34,
    TopicAlias = 35,
    MaximumQos = 36,
    RetainAvailable = 37,
    User = 38,
    MaximumPacketSize = 39,
}

use Property::*;

/// The properties that each packet of a client can have.
pub mod allowed {
    use super::Property::{self, *};

    pub(in super::super) const CONNECT: &[Property] = &[
        SessionExpiry,
        ReceiveMaximum,
        MaximumPacketSize,
        TopicAliasMaximum,
        RequestResponseInformation,
        RequestProblemInformation,
        AuthenticationMethod,
        AuthenticationData,
        User,
    ];
    const MESSAGE: [Property; 8] = [
        TopicAlias,
        PayloadFormat,
        MessageExpiry,
        ContentType,
        ResponseTopic,
        CorrelationData,
        User,
        WillDelay,
    ];
    /// Those of PUBLISH.
    pub const PUBLISH: &[Property] = MESSAGE.split_at(7).0;
    /// Those of a will.
    pub const WILL: &[Property] = MESSAGE.split_at(1).1;
    pub(in super::super) const ACK: &[Property] = &[ReasonString, User];
    pub(in super::super) const SUBSCRIBE: &[Property] = &[SubscriptionId, User];
    pub(in super::super) const UNSUBSCRIBE: &[Property] = &[User];
    pub(in super::super) const DISCONNECT: &[Property] = &[SessionExpiry, ReasonString, User];
}

/// How a value is encoded.
enum Form {
    /// A number with this many bytes.
    Number(usize),
    Varint,
    Text,
    Bytes,
    Pair,
}

impl Property {
    fn form(self) -> Form {
        match self {
            PayloadFormat | MaximumQos | RetainAvailable => Form::Number(1),
            RequestProblemInformation | RequestResponseInformation => Form::Number(1),
            ReceiveMaximum | TopicAliasMaximum | TopicAlias => Form::Number(2),
            MessageExpiry | SessionExpiry | WillDelay | MaximumPacketSize => Form::Number(4),
            SubscriptionId => Form::Varint,
            ContentType | ResponseTopic | AssignedClientId => Form::Text,
            AuthenticationMethod | ReasonString => Form::Text,
            CorrelationData | AuthenticationData => Form::Bytes,
            User => Form::Pair,
        }
    }

    fn read<'a>(self, fields: &mut Fields<'a>) -> Result<Value<'a>, Fault> {
        let shift = |number: u32, byte: &u8| number << 8 | u32::from(*byte);
        Ok(match self.form() {
            Form::Number(len) => Value::Number(fields.take(len)?.iter().fold(0, shift)),
            Form::Varint => Value::Number(fields.varint()?),
            Form::Text => Value::Text(fields.text()?),
            Form::Bytes => Value::Bytes(fields.bytes()?),
            Form::Pair => Value::Pair(fields.text()?, fields.text()?),
        })
    }

    fn accepts(self, value: Value<'_>) -> bool {
        match (self, value) {
            (SubscriptionId | ReceiveMaximum | MaximumPacketSize, Value::Number(it)) => it > 0,
            (_, Value::Number(it)) => it <= 1 || !matches!(self.form(), Form::Number(1)),
            // [MQTT5-3.3.2-14]
            (ResponseTopic, Value::Text(it)) => check_topic(it).is_ok_and(is_accepted),
            // The receivers of a message must not lose their connections for it.
            (_, Value::Text(it)) => is_accepted(it),
            (_, Value::Pair(name, it)) => is_accepted(name) && is_accepted(it),
            (_, Value::Bytes(_)) => true,
        }
    }

    /// Appends the property, unless a client would refuse its value.
    pub fn push(self, out: &mut Vec<u8>, value: Value<'_>) {
        let parts = match value {
            Value::Number(_) => [None, None],
            Value::Text(text) => [Some(text.as_bytes()), None],
            Value::Bytes(bytes) => [Some(bytes), None],
            Value::Pair(name, text) => [Some(name.as_bytes()), Some(text.as_bytes())],
        };
        let parts = parts.iter().flatten();
        if !self.accepts(value) || parts.clone().any(|it| it.len() > u16::MAX.into()) {
            return;
        }
        out.push(self as u8);
        match (self.form(), value) {
            (Form::Number(len), Value::Number(it)) => out.extend(&it.to_be_bytes()[4 - len..]),
            (_, Value::Number(it)) => push_varint(out, it as usize),
            _ => {}
        }
        for part in parts {
            out.extend_from_slice(&(part.len() as u16).to_be_bytes());
            out.extend_from_slice(part);
        }
    }
}

#[inline]
pub(super) fn push_varint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Value of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A number of any size.
    Number(u32),
    /// A text.
    Text(&'a str),
    /// Binary data.
    Bytes(&'a [u8]),
    /// The name and the value of a user property.
    Pair(&'a str, &'a str),
}

/// Checked properties. Iterating returns them in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Properties<'a> {
    rest: Fields<'a>,
    allowed: &'static [Property],
}

impl<'a> Properties<'a> {
    /// Checks encoded properties without their length.
    ///
    /// # Errors
    /// Returns why one is malformed, repeated or not `allowed`.
    pub fn new(bytes: &'a [u8], allowed: &'static [Property]) -> Result<Self, Fault> {
        let rest = Fields(bytes);
        let (mut unchecked, mut seen) = (Properties { rest, allowed }, 0u64);
        while !unchecked.is_empty() {
            let (property, value) = unchecked.take_one()?;
            if seen >> property as u8 & 1 == 1 && property != User {
                return Err(Fault::violation("a property is repeated"));
            } else if !property.accepts(value) {
                return Err(Fault::violation("a property has a forbidden value"));
            }
            seen |= 1 << property as u8;
        }
        Ok(Properties { rest, allowed })
    }

    fn take_one(&mut self) -> Result<(Property, Value<'a>), Fault> {
        let id = self.rest.byte()?;
        let known = self.allowed.iter().find(|it| **it as u8 == id);
        let property = *known.ok_or(Fault::malformed("a property does not fit its packet"))?;
        Ok((property, property.read(&mut self.rest)?))
    }

    /// Returns whether there is none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.0.is_empty()
    }

    /// Returns their encoded form.
    pub fn bytes(&self) -> &'a [u8] {
        self.rest.0
    }

    /// Returns the first value of a property.
    #[inline]
    pub fn value(mut self, property: Property) -> Option<Value<'a>> {
        self.find(|it| it.0 == property).map(|it| it.1)
    }

    /// Returns the value of a property that is a number.
    #[inline]
    pub fn number(self, property: Property) -> Option<u32> {
        match self.value(property)? {
            Value::Number(number) => Some(number),
            _ => None,
        }
    }
}

impl<'a> Iterator for Properties<'a> {
    type Item = (Property, Value<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        (!self.is_empty()).then(|| self.take_one().ok())?
    }
}
