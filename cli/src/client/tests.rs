use super::*;

#[test]
fn refusals_are_passed_on_as_they_are() {
    let text = |status: Status| status_error(&status).to_string();
    assert_eq!(
        text(Status::not_found("no such service: x")),
        "no such service: x"
    );
    assert_eq!(
        text(Status::new(Code::Unavailable, "")),
        Code::Unavailable.description()
    );
}

#[tokio::test]
async fn a_missing_daemon_is_named_by_its_socket() {
    let error = Client::connect(Path::new("/nowhere/s")).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "Cannot connect to the swarmlet daemon at unix:///nowhere/s. Is the daemon running? (see `swarmlet doctor`)"
    );
}

#[test]
fn the_kind_decides_whatever_the_message_says() {
    let error = |kind| status_error(&error_kind::attach(Status::invalid_argument("a"), &kind));
    assert!(matches!(
        error(ErrorKind::UnknownCall),
        ClientError::Unsupported(_)
    ));
    assert!(matches!(
        error(ErrorKind::ClusterPortUnavailable),
        ClientError::ClusterPortUnavailable(_)
    ));
    assert_eq!(
        error(ErrorKind::UnknownValue).to_string(),
        "this change needs a newer version of swarmlet on every node (a): upgrade the older nodes; to see their \
         versions, run `swarmlet node ls`"
    );
}
