//! Reads the fields that packets consist of.

use super::Fault;

const CUT_OFF: Fault = Fault::malformed("a packet ends within a field");

/// The part of a packet that has not been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn take(&mut self, len: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..len).ok_or(CUT_OFF)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Fault> {
        self.0.split_off_first().copied().ok_or(CUT_OFF)
    }

    pub(super) fn number(&mut self) -> Result<u16, Fault> {
        Ok(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    /// Reads a number of up to four bytes with seven bits each. [MQTT5-1.5.5-1]
    pub(super) fn varint(&mut self) -> Result<u32, Fault> {
        let mut value = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.byte()?;
            value |= u32::from(byte & 0x7f) << shift;
            match byte {
                0 if shift > 0 => break,
                ..0x80 => return Ok(value),
                _ => {}
            }
        }
        Err(Fault::malformed("a number has too many bytes"))
    }

    /// [MQTT-2.3.1-1]
    pub(super) fn id(&mut self) -> Result<u16, Fault> {
        Some(self.number()?)
            .filter(|&id| id != 0)
            .ok_or(Fault::violation("the identifier is 0"))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], Fault> {
        let len = self.number()?;
        self.take(len.into())
    }

    /// [MQTT-1.5.3-1], [MQTT-1.5.3-2]
    pub(super) fn text(&mut self) -> Result<&'a str, Fault> {
        const FAULT: Fault = Fault::malformed("a text is not UTF-8, or has a null character");
        let text = str::from_utf8(self.bytes()?).ok();
        text.filter(|it| !it.contains('\0')).ok_or(FAULT)
    }

    pub(super) fn end<T>(self, packet: T) -> Result<T, Fault> {
        const FAULT: Fault = Fault::malformed("a packet is longer than its fields");
        self.0.is_empty().then_some(packet).ok_or(FAULT)
    }
}

/// [MQTT-3.3.2-2], [MQTT-4.7.3-1]
#[inline]
pub(super) fn check_topic(topic: &str) -> Result<&str, Fault> {
    match topic.is_empty() || memchr::memchr2(b'+', b'#', topic.as_bytes()).is_some() {
        true => Err(Fault::violation("a topic is empty, or has a wildcard")),
        false => Ok(topic),
    }
}

/// Returns whether every client accepts `text`. One may close its connection for a control
/// character, or for a code point that is no character. [MQTT5-1.5.4]
#[inline]
pub fn is_accepted(text: &str) -> bool {
    let is_odd =
        |it: char| it.is_control() || matches!(it as u32, 0xfdd0..=0xfdef) || it as u16 >= 0xfffe;
    !text.contains(is_odd)
}
