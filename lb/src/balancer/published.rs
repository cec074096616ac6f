//! The listening sockets of one published port: one for each ingress address, or one for the
//! port's own address.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::{
    balancer::Inherited,
    bind::listen,
    engine::Listening,
    port::Port,
    shared::Shared,
    status::{ListenerStatus, PortError},
    table::{ListenAddress, Listener, Protocol},
};

/// Result of binding one address.
#[derive(Debug)]
enum Binding {
    Bound(SocketAddr, Arc<Listening>),
    /// The machine does not support this address family.
    NotNeeded,
    Failed(String),
}

/// A published port and its listening sockets.
#[derive(Debug)]
pub(super) struct Published {
    listen: ListenAddress,
    /// The port's entry in the current table.
    listener: Option<Listener>,
    port: Arc<Port>,
    shared: Arc<Shared>,
    bindings: BTreeMap<IpAddr, Binding>,
}

impl Published {
    pub(super) fn new(listen: ListenAddress, shared: Arc<Shared>) -> Self {
        Self {
            listen,
            listener: None,
            port: Arc::new(Port::new(listen, shared.events.clone())),
            shared,
            bindings: BTreeMap::new(),
        }
    }

    /// Stores the listener from the table and returns whether it changed. Most
    /// tables change one port out of a thousand.
    pub(super) fn is_news(&mut self, listener: &Listener) -> bool {
        if self.listener.as_ref() == Some(listener) {
            return false;
        }
        self.listener = Some(listener.clone());
        true
    }

    pub(super) fn port(&self) -> &Port {
        &self.port
    }

    /// Binds the addresses that were not tried yet: the listener's own, or those in
    /// `ingress`.
    pub(super) fn bind_new(&mut self, ingress: &[IpAddr], inherited: &mut Inherited) {
        let own = self.listen.ip;
        for ip in own.as_ref().map_or(ingress, std::slice::from_ref) {
            if !self.bindings.contains_key(ip) {
                self.bind_one(*ip, inherited);
            }
        }
    }

    /// Retries the addresses that could not be bound.
    pub(super) fn retry_failed(&mut self) {
        let failed: Vec<IpAddr> = self
            .bindings
            .iter()
            .filter(|(_, binding)| matches!(binding, Binding::Failed(_)))
            .map(|(ip, _)| *ip)
            .collect();
        for ip in failed {
            self.bind_one(ip, &mut Inherited::new());
        }
    }

    /// Why the port is not bound on each address; `None` if it is bound
    /// everywhere.
    pub(super) fn error(&self) -> Option<PortError> {
        let reasons: Vec<&str> = self
            .bindings
            .values()
            .filter_map(|binding| match binding {
                Binding::Failed(reason) => Some(reason.as_str()),
                Binding::Bound(..) | Binding::NotNeeded => None,
            })
            .collect();
        (!reasons.is_empty()).then(|| PortError {
            listen: self.listen,
            reason: reasons.join("; "),
        })
    }

    pub(super) fn status(&self) -> ListenerStatus {
        let bound = self.bindings.values().filter_map(|binding| match binding {
            Binding::Bound(address, _) => Some(*address),
            Binding::NotNeeded | Binding::Failed(_) => None,
        });
        ListenerStatus {
            listen: self.listen,
            service: self
                .listener
                .as_ref()
                .map(|listener| listener.service.clone())
                .unwrap_or_default(),
            bound: bound.collect(),
            error: self.error().map(|error| error.reason),
            accepted: self.port.accepted(),
            unserved: self.port.unserved(),
            refused: self.port.refused(),
            shed: self.port.shed(),
            panicking: self.port.is_panicking(),
            traffic: self.port.traffic(),
            connect_times: self.port.connect_times(),
            endpoints: self.port.endpoints(),
            names: Vec::new(),
            redirect: false,
        }
    }

    /// The listening sockets from which the engines accept.
    pub(super) fn listening(&self) -> impl Iterator<Item = Arc<Listening>> {
        self.bindings.values().filter_map(|binding| match binding {
            Binding::Bound(_, listening) => Some(Arc::clone(listening)),
            Binding::NotNeeded | Binding::Failed(_) => None,
        })
    }

    /// The listening sockets with their addresses.
    pub(super) fn sockets(&self) -> impl Iterator<Item = (SocketAddr, &Listening)> {
        self.bindings.values().filter_map(|binding| match binding {
            Binding::Bound(address, listening) => Some((*address, &**listening)),
            Binding::NotNeeded | Binding::Failed(_) => None,
        })
    }

    /// Releases the listening sockets.
    pub(super) fn stop_listening(&mut self) {
        self.bindings.clear();
    }

    fn bind_one(&mut self, ip: IpAddr, inherited: &mut Inherited) {
        let address = SocketAddr::new(ip, self.listen.port);
        let binding = match self.listen.protocol {
            Protocol::Tcp => self.bind_tcp(address, inherited),
            Protocol::Udp => Binding::Failed(format!(
                "cannot listen on {address} for UDP: the balancer forwards only TCP"
            )),
        };
        self.bindings.insert(ip, binding);
    }

    fn bind_tcp(&self, address: SocketAddr, inherited: &mut Inherited) -> Binding {
        let bound = match inherited.remove(&address) {
            Some(socket) => Ok(Some(socket)),
            None => listen(address),
        };
        match bound {
            Ok(Some(socket)) => {
                let listening = Listening {
                    id: self.shared.next_listening_id(),
                    socket: Arc::new(socket),
                    port: Arc::clone(&self.port),
                };
                Binding::Bound(address, Arc::new(listening))
            }
            Ok(None) => Binding::NotNeeded,
            Err(error) => Binding::Failed(explain(address, &error)),
        }
    }
}

/// The error text for the user: the address, the cause, and what to do.
fn explain(address: SocketAddr, error: &io::Error) -> String {
    let reason = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another program uses this port: stop the program, or publish another port"
        }
        io::ErrorKind::PermissionDenied => {
            "permission denied: this port requires root or CAP_NET_BIND_SERVICE"
        }
        io::ErrorKind::AddrNotAvailable => "this machine does not have the address",
        _ => return format!("cannot listen on {address}: {error}"),
    };
    format!("cannot listen on {address}: {reason}")
}
