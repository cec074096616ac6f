//! Connections that have no endpoint yet.

use super::*;

#[test]
fn a_failed_connect_is_tried_elsewhere_and_three_are_enough() {
    let mut subject = Subject::new();
    subject.tell(Event::Readable(Client));
    subject.expect(&[Operation::Connect, ArmTimer { at_ms: 1_250 }]);
    subject.tell(Event::ConnectFailed(ConnectFailure::Refused));
    subject.expect(&[
        Abandon(ConnectFailure::Refused),
        Operation::Connect,
        ArmTimer { at_ms: 1_500 },
    ]);
    subject.fire_at(1_500);
    subject.expect(&[
        Abandon(ConnectFailure::Unanswered),
        Operation::Connect,
        ArmTimer { at_ms: 2_500 },
    ]);
    subject.tell(Event::ConnectFailed(ConnectFailure::Local));
    subject.expect(&[Abandon(ConnectFailure::Local), Operation::Wait]);
    subject.tell(Event::Waited(Step::GiveUp));
    subject.expect(&[Reset]);
    subject.expect(&[]);
}

/// The extension limits the time itself. A second connect would only make its queue longer.
#[test]
fn a_connect_through_the_extension_is_neither_repeated_nor_given_up_while_it_may_succeed() {
    let mut subject = Subject::new();
    assert_eq!(
        subject.machine.next(subject.now_ms, &LIMITS),
        Some(Operation::Connect)
    );
    subject.tell(Event::Bypassing);
    subject.expect(&[ArmTimer { at_ms: 31_000 }]);
    subject.fire_at(2_000);
    subject.expect(&[ArmTimer { at_ms: 31_000 }]);
    subject.tell(Event::Connected);
    subject.expect(&[Settle, ArmTimer { at_ms: 22_000 }]);
    subject.pass(Client, 7);
}

#[test]
fn a_failed_connect_through_the_extension_is_tried_elsewhere() {
    let mut subject = Subject::new();
    for at_ms in [31_000, 61_000, 91_000] {
        assert_eq!(
            subject.machine.next(subject.now_ms, &LIMITS),
            Some(Operation::Connect)
        );
        subject.tell(Event::Bypassing);
        subject.expect(&[ArmTimer { at_ms }]);
        subject.fire_at(at_ms);
        let given_up = subject.machine.next(subject.now_ms, &LIMITS);
        assert_eq!(given_up, Some(Abandon(ConnectFailure::Unanswered)));
    }
    subject.expect(&[Operation::Wait]);
}

#[test]
fn without_an_endpoint_the_client_is_reset() {
    let mut subject = Subject::new();
    assert_eq!(
        subject.machine.next(subject.now_ms, &LIMITS),
        Some(Operation::Connect)
    );
    subject.tell(Event::NoEndpoint);
    subject.expect(&[Operation::Wait]);
    subject.tell(Event::Waited(Step::GiveUp));
    subject.expect(&[Reset]);
}

fn pausing() -> Subject {
    let mut subject = Subject::new();
    subject.expect(&[Operation::Connect, ArmTimer { at_ms: 1_250 }]);
    subject.tell(Event::NoEndpoint);
    subject.expect(&[Operation::Wait]);
    subject.tell(Event::Waited(Step::Pause(Duration::from_millis(900))));
    subject.expect(&[ArmTimer { at_ms: 1_900 }]);
    subject
}

#[test]
fn a_waiting_client_keeps_its_bytes_for_the_next_endpoint() {
    let mut subject = pausing();
    subject.tell(Event::HungUp(Client));
    subject.expect(&[]);
    subject.fire_at(1_900);
    subject.expect(&[Operation::Wait]);
    subject.tell(Event::Waited(Step::Connect));
    subject.expect(&[Operation::Connect, ArmTimer { at_ms: 2_150 }]);
    subject.tell(Event::Connected);
    let (from, limit) = (Client, 65_536);
    subject.expect(&[Receive { from, limit }]);
}

#[test]
fn a_waiting_client_that_resets_leaves_at_once() {
    let mut subject = pausing();
    subject.tell(Event::Failing(Client));
    subject.expect(&[Reset]);
}

#[test]
fn a_client_that_gives_up_while_connecting_ends_it() {
    let mut subject = Subject::new();
    subject.expect(&[Operation::Connect, ArmTimer { at_ms: 1_250 }]);
    subject.tell(Event::HungUp(Client));
    subject.expect(&[]);
    subject.tell(Event::Failing(Client));
    subject.expect(&[Reset]);
}

#[test]
fn an_endpoint_that_resets_while_connecting_is_only_a_failed_try() {
    let mut subject = Subject::new();
    assert!(!subject.machine.was_tried());
    subject.expect(&[Operation::Connect, ArmTimer { at_ms: 1_250 }]);
    assert!(subject.machine.is_connecting() && subject.machine.was_tried());
    subject.tell(Event::Failing(Endpoint));
    subject.expect(&[]);
    let failure = ConnectFailure::Refused;
    subject.tell(Event::ConnectFailed(failure));
    let at_ms = 1_500;
    subject.expect(&[Abandon(failure), Operation::Connect, ArmTimer { at_ms }]);
}
