use super::*;
use crate::events::{Action, Kind};

/// Events of one entry; the time is ten times the index.
fn entry(index: u64, count: usize) -> Vec<Event> {
    let event = Event {
        index: Version(index),
        at: Timestamp(index * 10),
        kind: Kind::Task,
        action: Action::Start,
        id: String::new(),
        name: String::new(),
        service: None,
        node: None,
        details: Vec::new(),
        reason: String::new(),
    };
    vec![event; count]
}

/// Entries 1 to `last`; every second one has an event.
fn history(last: u64) -> History {
    let mut history = History::new(&State::default());
    for index in 1..=last {
        let count = usize::from(index.is_multiple_of(2));
        history.push(Version(index), entry(index, count));
    }
    history
}

/// The history of a manager that started with a snapshot of entry 500.
fn after_snapshot() -> History {
    let state = State::restore(
        Version(500),
        None,
        Vec::new(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
    );
    History::new(&state.at(Timestamp(5000)))
}

/// Reads to the end. Returns the indexes of the events, and the last cursor.
fn read(history: &History, mut cursor: Version) -> (Vec<u64>, Version) {
    let mut found = Vec::new();
    loop {
        let page = history.after(cursor);
        if page.entries.is_empty() {
            return (found, page.cursor);
        }
        assert!(page.cursor > cursor);
        cursor = page.cursor;
        let events = page.entries.iter().flat_map(|entry| entry.iter());
        found.extend(events.map(|event| event.index.0));
    }
}

#[test]
fn a_reader_continues_at_any_entry_without_gaps_or_repetitions() {
    let history = history(3001);
    let expected: Vec<u64> = (1..=1500).map(|half| half * 2).collect();
    for cursor in [0, 1, 2, 3, 1023, 1024, 1025, 2999, 3000, 3001] {
        let (found, last) = read(&history, Version(cursor));
        let rest: Vec<u64> = expected.iter().copied().filter(|&i| i > cursor).collect();
        assert_eq!((found, last), (rest, Version(3001)), "{cursor}");
    }
    // The reader comes from a manager that has applied more.
    assert_eq!(read(&history, Version(4000)), (Vec::new(), Version(4000)));
}

#[test]
fn old_entries_are_dropped_and_readers_learn_it() {
    let mut history = History::new(&State::default());
    for index in 1..=300 {
        history.push(Version(index), entry(index, 100));
    }
    let (found, _) = read(&history, Version(0));
    assert_eq!(found.len(), KEPT);
    assert_eq!(found[0], 201);
    let missing = Missing {
        index: Version(200),
        at: Timestamp(2000),
    };
    assert_eq!(history.after(Version(0)).missing, Some(missing));
    assert_eq!(history.after(Version(199)).missing, Some(missing));
    assert_eq!(history.after(Version(200)).missing, None);
    // An entry is never split, however many events it has.
    history.push(Version(301), entry(301, KEPT + 1));
    let page = history.after(Version(200));
    assert_eq!(page.missing.unwrap().index, Version(300));
    assert_eq!(page.entries[0].len(), KEPT + 1);
}

#[test]
fn a_restart_begins_at_the_snapshot() {
    let mut history = after_snapshot();
    history.push(Version(501), entry(501, 1));
    let page = history.after(Version(0));
    let missing = Missing {
        index: Version(500),
        at: Timestamp(5000),
    };
    assert_eq!(page.missing, Some(missing));
    assert_eq!(page.entries.len(), 1);
    assert_eq!(history.after(Version(500)).missing, None);
}

#[test]
fn readers_begin_where_they_ask() {
    let history = history(11);
    let check = |begin: Begin, expected: &[u64]| {
        let cursor = history.begin(begin);
        assert_eq!(history.after(cursor).missing, None);
        assert_eq!(read(&history, cursor).0, expected, "{begin:?}");
    };
    check(Begin::After(Version(8)), &[10]);
    check(Begin::Since(Timestamp(1)), &[2, 4, 6, 8, 10]);
    check(Begin::Since(Timestamp(60)), &[6, 8, 10]);
    check(Begin::Since(Timestamp(61)), &[8, 10]);
    check(Begin::Since(Timestamp(1000)), &[]);
    check(Begin::Last(0), &[]);
    check(Begin::Last(2), &[8, 10]);
    check(Begin::Last(100), &[2, 4, 6, 8, 10]);
}

#[test]
fn a_time_before_the_history_shows_that_events_are_missing() {
    let mut history = after_snapshot();
    history.push(Version(501), entry(501, 1));
    let is_missing = |at| {
        let cursor = history.begin(Begin::Since(Timestamp(at)));
        history.after(cursor).missing.is_some()
    };
    assert!(is_missing(4000));
    assert!(!is_missing(5001));
    // A request for the latest events gets all that exist.
    let cursor = history.begin(Begin::Last(100));
    assert_eq!(history.after(cursor).missing, None);
}
