//! The names of headers: recognizes those that the balancer needs, in any case, and capitalizes those of HTTP/2.

use super::usual::each;

pub(super) const WORD_LEN: usize = size_of::<u64>();

macro_rules! names {
    ($($name:ident $text:literal)+) => {
        /// The headers that the balancer reads or writes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Name {
            $($name,)+
            /// Any other name that begins with `X`. It may be a forged spelling of `X-Forwarded-For`.
            OtherX,
            Other,
        }

        impl Name {
            #[inline(always)]
            pub(super) fn of(name: &[u8]) -> Self {
                let words = words(name);
                $(if name.len() == $text.len() && words == const { self::words($text.as_bytes()) } {
                    return Self::$name;
                })+
                if matches!(name, [b'X' | b'x', ..]) { Self::OtherX } else { Self::Other }
            }

            #[inline]
            pub(super) fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                    Self::OtherX | Self::Other => "Other",
                }
            }
        }
    };
}

names! {
    Accept "Accept"
    Authorization "Authorization"
    CacheControl "Cache-Control"
    Connection "Connection"
    ContentLength "Content-Length"
    ContentType "Content-Type"
    Cookie "Cookie"
    Date "Date"
    Expect "Expect"
    Forwarded "Forwarded"
    ForwardedFor "X-Forwarded-For"
    ForwardedHost "X-Forwarded-Host"
    ForwardedPrefix "X-Forwarded-Prefix"
    ForwardedProto "X-Forwarded-Proto"
    GrpcMessage "Grpc-Message"
    GrpcStatus "Grpc-Status"
    Host "Host"
    KeepAlive "Keep-Alive"
    Location "Location"
    ProxyAuthorization "Proxy-Authorization"
    ProxyConnection "Proxy-Connection"
    SetCookie "Set-Cookie"
    Te "Te"
    Trailer "Trailer"
    TransferEncoding "Transfer-Encoding"
    Upgrade "Upgrade"
    WwwAuthenticate "Www-Authenticate"
}

impl Name {
    pub(super) const fn bit(self) -> u32 {
        const { assert!((Self::Other as u32) < u32::BITS) };
        1 << self as u32
    }
}

/// Three overlapping pieces of a name, which cover each known one. They ignore the bit of the case. That also takes a carriage
/// return for a hyphen, but no name has one.
#[inline(always)]
const fn words(name: &[u8]) -> (u64, u64, u64) {
    let (first, middle, last) =
        if let (Some((first, rest)), Some(last)) = (name.split_first_chunk(), name.last_chunk()) {
            let middle = if let Some(middle) = rest.first_chunk() {
                middle
            } else {
                last
            };
            (
                u64::from_le_bytes(*first),
                u64::from_le_bytes(*middle),
                u64::from_le_bytes(*last),
            )
        } else if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
            (
                u32::from_le_bytes(*first) as u64,
                0,
                u32::from_le_bytes(*last) as u64,
            )
        } else if let [first, last] = *name {
            (first as u64, 0, last as u64)
        } else {
            (0, 0, 0)
        };
    (first | each(0x20), middle | each(0x20), last | each(0x20))
}

/// Capitalizes the first `len` bytes, which are ASCII, a word at a time. The text must be a word longer.
pub(super) fn capitalize(text: &mut [u8], mut len: usize) {
    // The top bit of each byte says whether the byte is in the range.
    let within = |word: u64, first: u8, last: u8| {
        (word + each(0x80 - first)) & !(word + each(0x7f - last)) & each(0x80)
    };
    let mut initial = 0x80;
    for bytes in text.as_chunks_mut::<WORD_LEN>().0 {
        let word = u64::from_le_bytes(*bytes);
        let name = word & each(0x7f).unbounded_shr(8 * WORD_LEN.saturating_sub(len) as u32);
        let (letters, hyphens) = (
            within(name | each(0x20), b'a', b'z'),
            within(name, b'-', b'-'),
        );
        let initials = letters & (hyphens << 8 | initial);
        *bytes = ((word | letters >> 2) ^ initials >> 2).to_le_bytes();
        if len <= WORD_LEN {
            return;
        }
        (initial, len) = (hyphens >> 56, len - WORD_LEN);
    }
}

#[cfg(test)]
mod tests {
    use super::Name;

    #[test]
    fn names_are_recognized_in_any_case_and_only_whole() {
        for (text, expected) in [
            ("tE", Name::Te),
            ("HOST", Name::Host),
            ("proxy-AUTHORIZATION", Name::ProxyAuthorization),
            ("Proxy-Authorizatiom", Name::Other),
            ("Proxy-Auuhorization", Name::Other),
            ("x-forwarded-for", Name::ForwardedFor),
            ("x_forwarded_for", Name::OtherX),
            ("Content_Length", Name::Other),
            ("Hosts", Name::Other),
        ] {
            assert_eq!(Name::of(text.as_bytes()), expected, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn only_the_letters_of_the_name_change(name in "([!-~]|-){0,40}", rest: [u8; 8]) {
            let mut text = [name.as_bytes(), &rest].concat();
            super::capitalize(&mut text, name.len());
            let words = name.split_inclusive('-').map(|word| word[..1].to_uppercase() + &word[1..].to_lowercase());
            assert_eq!(text, [words.collect::<String>().as_bytes(), &rest].concat());
        }
    }
}
