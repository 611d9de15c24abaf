//! Reads packets of MQTT with the crate `mqute-codec`, which is the second implementation.

use bytes::BytesMut;
use mqute_codec::Error;
use mqute_codec::codec::{PacketCodec, RawPacket};
use mqute_codec::protocol::{PacketType, v5};

/// Returns the packet at the start of `input`, with the fields not yet decoded.
pub fn split_other(input: &[u8]) -> Result<RawPacket, Error> {
    PacketCodec::new(None, None).try_decode(&mut BytesMut::from(input))
}

/// Decodes a packet of MQTT 5. The crate demands the length of the properties after a reason code,
/// although sections 3.4.2.2.1 and 3.14.2.2.1 let a sender leave it out.
pub fn decode_five(mut raw: RawPacket) -> Result<v5::Packet, Error> {
    use PacketType::{Disconnect, PubAck, PubComp, PubRec, PubRel};
    if let (PubAck | PubRec | PubRel | PubComp, 3) | (Disconnect, 1) =
        (raw.header.packet_type(), raw.payload.len())
    {
        raw.payload = [&raw.payload[..], &[0]].concat().into();
    }
    v5::Packet::decode(raw)
}
