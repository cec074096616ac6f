//! Sockets that the balancer cannot open itself.

use socket2::{Domain, Socket, Type};

use super::*;
use crate::{
    engine::Epoll,
    table::{Listener, Policy},
    timeouts::Timeouts,
};

/// The process that hands it over may have privileges that the balancer lacks.
#[tokio::test]
async fn a_socket_handed_over_serves_an_address_of_another_machine() {
    let ip: IpAddr = [192, 0, 2, 1].into();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_freebind_v4(true).unwrap();
    socket.bind(&SocketAddr::new(ip, 0).into()).unwrap();
    socket.listen(1).unwrap();
    let ready = socket.local_addr().unwrap().as_socket().unwrap();

    let shared = Shared::new(Timeouts::default(), &Settings::default(), 100);
    let shared = Arc::new(shared);
    let workers = Arc::new(Workers::start::<Epoll>(&shared, 1, 1).unwrap());
    let chooser = Chooser::new(Arc::clone(&shared));
    let balancer = spawn(shared, workers, chooser, Vec::new());
    balancer
        .inherit(Inherited::from([((Protocol::Tcp, ready), socket.into())]))
        .await
        .unwrap();
    let listener = |port: u16| Listener {
        listen: ListenAddress {
            ip: Some(ip),
            ..port.into()
        },
        service: "ng".to_owned(),
        policy: Policy::RoundRobin,
        prefer_local: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        accept_proxy: Vec::new(),
        endpoints: Vec::new(),
        tls: None,
        route: None,
        outlier_detection: false,
    };
    let other = ready.port() ^ 1;
    let table = Table {
        version: 1,
        listeners: vec![listener(ready.port()), listener(other)],
        ..Table::default()
    };
    let ack = balancer.set_table(table).await.unwrap().unwrap();
    let reason = format!("cannot listen on {ip}:{other}: this machine does not have the address");
    let errors = [PortError {
        listen: listener(other).listen,
        reason,
    }];
    assert_eq!(ack.port_errors, errors);
}
