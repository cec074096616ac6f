//! Finds the server name in a TLS hello that rustls rejects, such as one of TLS 1.0. Pure.
//!
//! With passthrough, only the endpoint judges the hello. So this checks nothing but the lengths on the way to the name.

const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
/// The version and the random bytes.
const FIXED_LEN: usize = 2 + 32;

/// The name in the first records of a client (RFC 6066, section 3).
pub(super) fn server_name(mut records: &[u8]) -> Option<String> {
    let mut joined = Vec::new();
    while let Some([HANDSHAKE_RECORD, _, _]) = records.split_off(..3)
        && let Some(fragment) = vector(&mut records, 2)
    {
        joined.extend_from_slice(fragment);
    }
    let mut hello = vector(&mut joined.strip_prefix(&[CLIENT_HELLO])?, 3)?.get(FIXED_LEN..)?;
    // The session, the cipher suites and the compression methods.
    for width in [1, 2, 1] {
        vector(&mut hello, width)?;
    }
    let mut extensions = vector(&mut hello, 2)?;
    loop {
        let (kind, mut content) = (extensions.split_off(..2)?, vector(&mut extensions, 2)?);
        if kind == [0, 0] {
            let mut host = vector(&mut content, 2)?.strip_prefix(&[0])?;
            return String::from_utf8(vector(&mut host, 2)?.to_vec()).ok();
        }
    }
}

/// Takes a length of `width` bytes, and that many bytes.
fn vector<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let len = bytes
        .split_off(..width)?
        .iter()
        .fold(0, |len, byte| len << 8 | usize::from(*byte));
    bytes.split_off(..len)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn with_length(width: usize, content: &[u8]) -> Vec<u8> {
        [&(content.len() as u32).to_be_bytes()[4 - width..], content].concat()
    }

    proptest! {
        #[test]
        fn the_name_is_found_in_any_records_and_damage_causes_no_panic(
            name in "[a-z.]{1,40}",
            padding: Vec<u8>,
            record_len in 1..300_usize,
            (place, damage) in any::<(prop::sample::Index, u8)>(),
        ) {
            let list = with_length(2, &[vec![0], with_length(2, name.as_bytes())].concat());
            let extensions = [vec![0, 21], with_length(2, &padding), vec![0, 0], with_length(2, &list)].concat();
            let hello = [vec![3; FIXED_LEN], vec![0, 0, 2, 0, 47, 1, 0], with_length(2, &extensions)].concat();
            let message = [vec![CLIENT_HELLO], with_length(3, &hello)].concat();
            let record = |part| [vec![HANDSHAKE_RECORD, 3, 1], with_length(2, part)].concat();
            let mut records: Vec<u8> = message.chunks(record_len).flat_map(record).collect();
            prop_assert_eq!(server_name(&records), Some(name));
            prop_assert_eq!(server_name(&records[..place.index(records.len())]), None);
            *place.get_mut(&mut records) = damage;
            server_name(&records);
        }
    }
}
