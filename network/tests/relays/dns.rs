//! Both ends of DNS: clients in containers, and a name server of the host.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::thread;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::task::spawn_blocking;

use crate::host::inside;
use crate::isolated::run;
use crate::process::PATIENCE;

/// The code and the addresses that a container gets for a name, by UDP and by TCP.
pub(crate) async fn resolve(container: &'static str, name: &str) -> (ResponseCode, Vec<String>) {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    let name = Name::from_str_relaxed(name).unwrap();
    query.add_query(Query::query(name, RecordType::A));
    let query = query.to_vec().unwrap();
    let third = if container == "b1" { 16 } else { 0 };
    let resolver = SocketAddrV4::new(Ipv4Addr::new(10, 208, third, 1), 53);
    let ask = move || [by_udp(resolver, &query), by_tcp(resolver, &query)];
    let answers = spawn_blocking(move || inside(container, ask))
        .await
        .unwrap();
    let [udp, tcp] = answers.map(|answer| {
        let message = Message::from_vec(&answer).unwrap();
        let answers = message.answers.iter();
        let found: Vec<_> = answers.map(|record| record.data.to_string()).collect();
        (message.metadata.response_code, found)
    });
    assert_eq!(udp, tcp);
    udp
}

fn by_udp(resolver: SocketAddrV4, query: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    // From now on, the socket receives datagrams from this address only.
    socket.connect(resolver).unwrap();
    socket.send(query).unwrap();
    let mut answer = vec![0; 512];
    let len = socket.recv(&mut answer).unwrap();
    answer.truncate(len);
    answer
}

fn by_tcp(resolver: SocketAddrV4, query: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(resolver).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    write(&mut stream, query);
    read(&mut stream)
}

fn write(stream: &mut TcpStream, message: &[u8]) {
    let len = u16::try_from(message.len()).unwrap();
    stream.write_all(&len.to_be_bytes()).unwrap();
    stream.write_all(message).unwrap();
}

fn read(stream: &mut TcpStream) -> Vec<u8> {
    let mut len = [0; 2];
    stream.read_exact(&mut len).unwrap();
    let mut message = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut message).unwrap();
    message
}

/// Makes a name server the host's only one, at the address of systemd-resolved. It gives every name
/// the address 192.0.2.1.
pub(crate) fn name_server(directory: &Path) {
    let file = directory.join("resolv.conf");
    std::fs::write(&file, "nameserver 127.0.0.53\n").unwrap();
    run(&format!("mount --bind {} /etc/resolv.conf", file.display()));
    // The machine that runs the test may have the files of a real systemd-resolved.
    if Path::new("/run/systemd/resolve").exists() {
        run("mount -t tmpfs tmpfs /run/systemd/resolve");
    }
    let udp = UdpSocket::bind("127.0.0.53:53").unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        loop {
            let (len, client) = udp.recv_from(&mut query).unwrap();
            udp.send_to(&answer(&query[..len]), client).unwrap();
        }
    });
    let tcp = TcpListener::bind("127.0.0.53:53").unwrap();
    thread::spawn(move || {
        for client in tcp.incoming() {
            let mut client = client.unwrap();
            let query = read(&mut client);
            write(&mut client, &answer(&query));
        }
    });
}

fn answer(query: &[u8]) -> Vec<u8> {
    let query = Message::from_vec(query).unwrap();
    let name = query.queries[0].name().clone();
    let mut answer = query.into_response();
    answer.add_answer(Record::from_rdata(name, 1, RData::A(A::new(192, 0, 2, 1))));
    answer.to_vec().unwrap()
}
