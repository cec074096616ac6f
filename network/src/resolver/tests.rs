use super::*;
use crate::example;

const WEB: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 20);

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    let name = Name::from_str_relaxed(name).unwrap();
    message.add_query(Query::query(name, kind));
    message
}

fn resolver() -> Resolver {
    let tables = Tables::default();
    tables.set(Index::new(example::table("a")));
    Resolver::new(tables)
}

async fn answer(query: &Message) -> Message {
    let query = query.to_vec().unwrap();
    let answer = resolver().answer(WEB, &query, Transport::Udp).await;
    Message::from_vec(&answer.unwrap()).unwrap()
}

async fn check(name: &str, kind: RecordType, code: ResponseCode, records: &[&str]) {
    let query = query(name, kind);
    let answer = answer(&query).await;
    assert_eq!(answer.metadata.id, query.metadata.id);
    assert_eq!(answer.queries, query.queries);
    assert_eq!(answer.metadata.response_code, code, "{name} {kind}");
    let found: Vec<_> = answer
        .answers
        .iter()
        .map(|one| one.data.to_string())
        .collect();
    assert_eq!(found, records, "{name} {kind}");
}

#[tokio::test]
async fn only_existing_types_have_records() {
    use ResponseCode::{NXDomain, NoError};
    check("db.", RecordType::A, NoError, &["10.208.0.10"]).await;
    check("Db.", RecordType::ANY, NoError, &["10.208.0.10"]).await;
    check("db.", RecordType::AAAA, NoError, &[]).await;
    check("db.", RecordType::PTR, NoError, &[]).await;
    let address = "10.0.208.10.in-addr.arpa.";
    check(address, RecordType::PTR, NoError, &["db.net208."]).await;
    check(address, RecordType::A, NoError, &[]).await;
    let unused = "99.0.208.10.in-addr.arpa.";
    check(unused, RecordType::PTR, NXDomain, &[]).await;
}

#[tokio::test]
async fn each_task_comes_first() {
    let mut first = Vec::new();
    for id in 0..4 {
        let mut query = query("tasks.db.", RecordType::A);
        query.metadata.id = id;
        let answer = answer(&query).await;
        assert_eq!(answer.answers.len(), 2);
        first.push(answer.answers[0].data.ip_addr().unwrap());
    }
    assert_ne!(first[0], first[1]);
    assert_eq!(first[..2], first[2..]);
}

#[tokio::test]
async fn what_is_no_question_gets_an_error_or_nothing() {
    let mut update = query("db.", RecordType::A);
    update.metadata.op_code = OpCode::Update;
    let code = answer(&update).await.metadata.response_code;
    assert_eq!(code, ResponseCode::NotImp);
    let empty = answer(&Message::query()).await;
    assert_eq!(empty.metadata.response_code, ResponseCode::FormErr);

    let own = answer(&query("db.", RecordType::A)).await.to_vec().unwrap();
    for ignored in [&own[..], b"", b"nonsense"] {
        let answer = resolver().answer(WEB, ignored, Transport::Udp).await;
        assert_eq!(answer, None);
    }
}

#[test]
fn answers_are_cut_off_where_the_client_wants_it() {
    let question = Query::query(Name::from_str_relaxed("tasks.db.").unwrap(), RecordType::A);
    let mut message = Message::response(1, OpCode::Query);
    message.add_query(question.clone());
    let addresses = (0..100).map(|last| RData::A(A::new(10, 208, 1, last)));
    message.answers = records(&question, RecordType::A, addresses);
    let read = |max| Message::from_vec(&encode(&message, max).unwrap()).unwrap();
    let short = read(512);
    assert!(short.metadata.truncation);
    assert_eq!(short.answers[..], message.answers[..short.answers.len()]);
    assert!(short.answers.len() > 20);
    assert_eq!(read(u16::MAX), message);
    for max in 500..532 {
        let length = read(max).to_vec().unwrap().len();
        assert_eq!(encode(&message, max).unwrap().len(), length, "{max}");
    }
}

#[test]
fn a_task_can_have_its_own_name_servers() {
    let mut table = example::table("a");
    let server = IpAddr::from([192, 0, 2, 1]);
    table.name_servers.insert("web1".to_owned(), vec![server]);
    let index = Index::new(table);
    assert_eq!(index.name_servers_of(WEB), [server]);
    let other = Ipv4Addr::new(10, 208, 0, 31);
    assert!(index.name_servers_of(other).is_empty());
}

#[tokio::test]
async fn a_task_with_a_name_server_inside_gets_only_the_names_of_its_networks() {
    let mut table = example::table("a");
    let servers = vec![Ipv4Addr::LOCALHOST.into()];
    table.name_servers.insert("web1".to_owned(), servers);
    let tables = Tables::default();
    tables.set(Index::new(table));
    let resolver = Resolver::new(tables);
    for (name, code) in [
        ("db.", ResponseCode::NoError),
        ("example.test.", ResponseCode::ServFail),
    ] {
        let query = query(name, RecordType::A).to_vec().unwrap();
        let answer = resolver.answer(WEB, &query, Transport::Udp).await;
        let answer = Message::from_vec(&answer.unwrap()).unwrap();
        assert_eq!(answer.metadata.response_code, code, "{name}");
    }
}
