//! Messages for agents in their wire format, so that all sessions can share one encoding of the table.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};
use swarmlet_proto::v1;

/// A [`v1::ManagerMessage`]. Clones share its bytes. It has no `Debug`, because tables and assignments contain keys.
#[derive(Clone, Default)]
pub(crate) struct Encoded(Bytes);

impl From<v1::ManagerMessage> for Encoded {
    fn from(message: v1::ManagerMessage) -> Self {
        Self(message.encode_to_vec().into())
    }
}

impl From<v1::manager_message::Kind> for Encoded {
    fn from(kind: v1::manager_message::Kind) -> Self {
        v1::ManagerMessage { kind: Some(kind) }.into()
    }
}

impl Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    /// Agents decode the original type, so this one knows no field.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
