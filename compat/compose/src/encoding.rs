//! Turns the bytes of a Compose file or an env file into text.

/// Stands for bytes that are not valid in the file's encoding. Unicode reserves it for such internal use.
///
/// Such bytes are harmless in a comment or an unused variable, so only a value that contains them is refused. Guessing
/// Latin-1 instead would turn a password in any other encoding into a wrong one.
pub(crate) const INVALID: char = '\u{fdd0}';

/// Decodes UTF-8, or UTF-16 as PowerShell and Notepad write it. The byte order mark is removed.
pub(crate) fn decode(bytes: &[u8]) -> String {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

/// The text of a file in UTF-8 or UTF-16; `None` if any part of it is invalid.
#[must_use]
pub fn text_of(bytes: &[u8]) -> Option<String> {
    Some(decode(bytes)).filter(|text| !text.contains(INVALID))
}

/// The error for a text that contains [`INVALID`].
pub(crate) fn refusal(what: &str) -> String {
    format!("{what} is not valid UTF-8, but perhaps Latin-1: save its file as UTF-8")
}

fn utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push(INVALID);
        }
    }
    text
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let chars = char::decode_utf16(pairs.iter().copied().map(unit));
    let chars = chars.map(|found| found.unwrap_or(INVALID));
    chars.chain(rest.iter().map(|_| INVALID)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_of_editors() {
        for text in ["A=é😀\n", "\u{feff}A=é😀\n"] {
            let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [text.as_bytes().to_vec(), little, big] {
                assert_eq!(decode(&bytes), "A=é😀\n", "{bytes:?}");
            }
        }
        assert_eq!(decode(b"caf\xe9!"), format!("caf{INVALID}!"));
        assert_eq!(decode(b"\xff\xfeA\0B"), format!("A{INVALID}"));
    }
}
