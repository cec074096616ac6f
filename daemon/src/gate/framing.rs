//! Finds the messages in the body of a gRPC call.

/// A flag for compression, and the length.
const PREFIX: usize = 5;

/// The first message of `bytes` if it is complete, and the bytes after it. Neither side of the socket compresses.
pub(crate) fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([0, length @ ..], rest) = bytes.split_first_chunk::<PREFIX>()? else {
        return None;
    };
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

/// A message with its prefix.
pub(crate) fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0], &length.to_be_bytes()[..], message].concat()
}
