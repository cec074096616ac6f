//! Serves one connection of `swarmlet forward`. It connects from within the task's network namespace, so the port needs
//! neither to be published nor to listen on more than loopback.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::BytesMut;
use swarmlet_core::model::{Protocol, RuntimeKind, TaskId};
use swarmlet_proto::v1::exec_output::Kind;
use swarmlet_proto::v1::{self, exec_input};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::network::sockets::{Sockets, in_namespace_of};
use crate::runtime::{Container, Runtime, Scope};

/// The most bytes in one message.
const PART: usize = 256 << 10;

/// A connect on the same host takes longer only if the program does not accept.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// Returns the last message for the client.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    scope: &Scope,
    request: v1::ExecForward,
    input: &mut Streaming<v1::ExecInput>,
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Kind {
    let work = async {
        let stream = tokio::time::timeout(CONNECT_DEADLINE, connect(runtime, scope, request)).await;
        copy(stream.map_err(|_| io::ErrorKind::TimedOut)??, input, output).await
    };
    match work.await {
        Ok(()) => Kind::End(v1::ExecEnd::default()),
        Err(error) => Kind::Failure(error.to_string()),
    }
}

async fn connect(
    runtime: &dyn Runtime,
    scope: &Scope,
    request: v1::ExecForward,
) -> io::Result<TcpStream> {
    let task = TaskId::parse(&request.target).map_err(io::Error::other)?;
    let port = u16::try_from(request.port).map_err(io::Error::other)?;
    let container = runtime
        .inspect(scope, &task)
        .await
        .map_err(io::Error::other)?;
    let container = container
        .filter(Container::is_running)
        .ok_or_else(|| io::Error::other("its container has exited"))?;
    if runtime.kind() == RuntimeKind::Process {
        return match container
            .ports
            .iter()
            .find(|it| (it.protocol, it.target) == (Protocol::Tcp, port))
        {
            Some(given) => TcpStream::connect((scope.advertise, given.host)).await,
            None => TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await,
        };
    }
    let address = match (Sockets::of(container.pid), container.address) {
        // A daemon without privileges cannot enter the namespace.
        (Err(error), Some(address)) if error.kind() == io::ErrorKind::PermissionDenied => {
            return TcpStream::connect((address, port)).await;
        }
        (sockets, _) => choose(
            &Vec::from_iter(sockets?.listening()?.iter().map(|it| it.address)),
            port,
        )?,
    };
    let open = |address: SocketAddr| async move {
        let new = if address.is_ipv4() {
            TcpSocket::new_v4
        } else {
            TcpSocket::new_v6
        };
        in_namespace_of(container.pid, new)?.connect(address).await
    };
    match address.ip().is_unspecified() {
        // Programs listen on `::` even in containers without IPv6.
        true => match open((Ipv4Addr::LOCALHOST, port).into()).await {
            Err(_) if address.is_ipv6() => open((Ipv6Addr::LOCALHOST, port).into()).await,
            connected => connected,
        },
        false => open(address).await,
    }
}

fn choose(listening: &[SocketAddr], port: u16) -> io::Result<SocketAddr> {
    listening
        .iter()
        .copied()
        .find(|it| it.port() == port)
        .ok_or_else(|| {
            // The engine's resolver listens in each container.
            let own = listening
                .iter()
                .filter(|it| it.ip() != Ipv4Addr::new(127, 0, 0, 11));
            let ports = BTreeSet::from_iter(own.map(SocketAddr::port));
            io::Error::other(
                match Vec::from_iter(ports.iter().map(u16::to_string))
                    .join(", ")
                    .as_str()
                {
                    "" => "it listens on no TCP port".to_owned(),
                    ports => format!("it listens only on {ports}"),
                },
            )
        })
}

async fn copy(
    mut stream: TcpStream,
    input: &mut Streaming<v1::ExecInput>,
    output: &mpsc::Sender<v1::ExecOutput>,
) -> io::Result<()> {
    let send = |kind| async {
        output
            .send(v1::ExecOutput { kind: Some(kind) })
            .await
            .map_err(io::Error::other)
    };
    stream.set_nodelay(true)?;
    // Every end but a half-close of both sides is passed on as a reset.
    stream.set_zero_linger()?;
    send(Kind::Attached(v1::ExecAttached {})).await?;
    let (mut reader, mut writer) = stream.split();
    let up = async {
        loop {
            match input.message().await.ok().flatten().and_then(|it| it.kind) {
                Some(exec_input::Kind::Data(data)) => writer.write_all(&data).await?,
                Some(exec_input::Kind::End(_)) => return writer.shutdown().await,
                _ => return Err(io::ErrorKind::ConnectionAborted.into()),
            }
        }
    };
    let down = async {
        loop {
            let mut part = BytesMut::with_capacity(PART);
            let length = reader.read_buf(&mut part).await?;
            send(Kind::Stdout(part.freeze())).await?;
            if length == 0 {
                return Ok(());
            }
        }
    };
    tokio::try_join!(up, down)?;
    socket2::SockRef::from(&stream).set_linger(None)
}
