//! Keeps the latest HTTP requests in memory.
//!
//! Each thread has separate buffers, so threads do not wait for each other. A record that leaves a buffer is used for the
//! next request, so a busy thread allocates nothing here.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use crate::{
    clock::now_ns,
    status::{RecentRequest, RequestQuery},
};

/// The successful requests of one thread, and as many failed ones. Both take less than 2 MB.
const KEPT: usize = 1000;

/// Limits each text from a client.
const MAX_TEXT: usize = 200;

/// Keeps an answer within a frame of the control socket.
const MAX_ANSWER: u64 = 10_000;

/// The buffers of all threads.
#[derive(Debug, Default)]
pub(crate) struct Recent(Mutex<Vec<Arc<Buffers>>>);

/// The buffers of one thread.
#[derive(Debug, Default)]
pub(crate) struct Buffers(Mutex<Records>);

#[derive(Debug, Default)]
struct Records {
    good: VecDeque<Box<RecentRequest>>,
    failed: VecDeque<Box<RecentRequest>>,
    spare: VecDeque<Box<RecentRequest>>,
}

impl Recent {
    pub(crate) fn for_thread(&self) -> Arc<Buffers> {
        let buffers = Arc::default();
        lock(&self.0).push(Arc::clone(&buffers));
        buffers
    }

    /// Oldest first. Requests that end meanwhile are left out, so that a reader can continue after the last one.
    pub(crate) fn read(&self, query: &RequestQuery) -> Vec<RecentRequest> {
        let (times, mut found) = (query.since_ns..=now_ns(), Vec::new());
        for buffers in lock(&self.0).iter() {
            let records = lock(&buffers.0);
            let wanted = records.good.iter().chain(&records.failed).filter(|it| {
                times.contains(&it.at_ns)
                    && (it.has_failed || !query.only_failed)
                    && it.latency_us >= query.min_latency_us
                    && (query.service.is_empty() || it.service == query.service)
            });
            found.extend(wanted.map(|it| RecentRequest::clone(it)));
        }
        found.sort_by_key(|it| it.at_ns);
        let tail = query.tail.unwrap_or(MAX_ANSWER).min(MAX_ANSWER);
        found.split_off(found.len().saturating_sub(tail as usize))
    }
}

impl Buffers {
    /// A record without texts. The caller sets all other fields but the time.
    pub(crate) fn begin(&self) -> Box<RecentRequest> {
        let mut record = lock(&self.0).spare.pop_back().unwrap_or_default();
        let RecentRequest {
            method,
            host,
            path,
            service,
            endpoint,
            reason,
            ..
        } = &mut *record;
        [method, host, path, service, endpoint, reason]
            .into_iter()
            .for_each(String::clear);
        record
    }

    pub(crate) fn end(&self, mut record: Box<RecentRequest>) {
        let Records {
            good,
            failed,
            spare,
        } = &mut *lock(&self.0);
        record.at_ns = now_ns();
        let buffer = if record.has_failed { failed } else { good };
        buffer.push_back(record);
        if buffer.len() > KEPT {
            spare.extend(buffer.pop_front().filter(|_| spare.len() < KEPT));
        }
    }
}

/// The part of a client's text that is kept.
pub(crate) fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_counts_only_slow_requests() {
        let recent = Recent::default();
        let buffers = recent.for_thread();
        for latency_us in [1000, 999] {
            let mut record = buffers.begin();
            record.latency_us = latency_us;
            buffers.end(record);
        }
        let found = recent.read(&RequestQuery {
            min_latency_us: 1000,
            tail: Some(1),
            ..RequestQuery::default()
        });
        assert!(matches!(&found[..], [slow] if slow.latency_us == 1000));
    }

    #[test]
    fn good_requests_do_not_push_out_a_failed_one() {
        let recent = Recent::default();
        let buffers = recent.for_thread();
        for number in 0..3 * KEPT {
            let mut record = buffers.begin();
            record.path.push_str(&format!("/{number}"));
            record.has_failed = number == 1;
            buffers.end(record);
        }
        let paths = |query| Vec::from_iter(recent.read(&query).into_iter().map(|it| it.path));
        let all = RequestQuery::default;
        assert_eq!(paths(all())[..2], ["/1", "/2000"]);
        assert_eq!(
            paths(RequestQuery {
                only_failed: true,
                ..all()
            }),
            ["/1"]
        );
        assert_eq!(
            paths(RequestQuery {
                tail: Some(1),
                ..all()
            }),
            ["/2999"]
        );
        assert!(
            paths(RequestQuery {
                service: "other".to_owned(),
                ..all()
            })
            .is_empty()
        );
    }
}
