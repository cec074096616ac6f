//! Joins the parts of a large output. The engine delivers at most 32 KiB at a time, and every message costs a wake-up at each
//! hop on its way to the user.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{Peekable, Stream};
use tokio::time::{Instant, timeout_at};

/// A part of this size is probably followed by more. A smaller one, such as the echo of a key, never waits.
const LARGE: usize = 4 << 10;

/// Larger messages would save little more.
const ENOUGH: usize = 256 << 10;

const MAX_WAIT: Duration = Duration::from_millis(2);

/// Appends the parts that follow `first` within a moment. `data_of` returns `None` for an item that must stay separate.
pub(crate) async fn gather<S: Stream>(
    first: Bytes,
    mut rest: Pin<&mut Peekable<S>>,
    data_of: impl Fn(&S::Item) -> Option<&Bytes>,
) -> Bytes {
    if !(LARGE..ENOUGH).contains(&first.len()) {
        return first;
    }
    let (mut len, mut parts, end) = (first.len(), vec![first], Instant::now() + MAX_WAIT);
    while len < ENOUGH
        && let Ok(Some(item)) =
            timeout_at(end, rest.as_mut().next_if(|item| data_of(item).is_some())).await
        && let Some(part) = data_of(&item)
    {
        len += part.len();
        parts.push(part.clone());
    }
    parts.concat().into()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::stream::{StreamExt, iter, pending};

    use super::*;

    /// The lengths of the messages, in KiB. A part of length 0 must stay separate.
    async fn check(parts: &[usize], expected: &[usize]) {
        let parts = iter(parts).map(|kib| Bytes::from(vec![7; kib << 10]));
        let mut parts = pin!(parts.chain(pending()).peekable());
        for kib in expected {
            let first = parts.next().await.unwrap();
            let joined = gather(first, parts.as_mut(), |part| {
                Some(part).filter(|part| !part.is_empty())
            });
            assert_eq!(joined.await.len(), kib << 10);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_parts_are_joined_up_to_a_limit_a_pause_or_another_kind() {
        check(&[32; 9], &[256, 32]).await;
        check(&[1, 1, 32, 1, 0, 32], &[1, 1, 33, 0, 32]).await;
    }
}
