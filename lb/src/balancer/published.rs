//! The listening sockets of one published port: one for each ingress address, or one for the
//! port's own address.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::OwnedFd,
    sync::Arc,
};

use crate::{
    balancer::Inherited,
    bind::listen,
    engine::Listening,
    https::{Front, Gate, Https},
    port::{Endpoint, Port, find_removed},
    shared::Shared,
    status::{ListenerStatus, PortError, RouteStatus, Served},
    table::{ListenAddress, Listener, Protocol, Redirected},
    udp::Udp,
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
    /// The port's entries in the current table; none for a redirect.
    listeners: Vec<(Listener, Arc<Port>)>,
    /// What the port redirects in addition to these.
    redirected: Option<Redirected>,
    gate: Arc<Gate>,
    shared: Arc<Shared>,
    udp: Arc<Udp>,
    bindings: BTreeMap<IpAddr, Binding>,
}

impl Published {
    pub(super) fn new(listen: ListenAddress, shared: &Arc<Shared>, udp: &Arc<Udp>) -> Self {
        Self {
            listen,
            listeners: Vec::new(),
            redirected: None,
            gate: Arc::new(Gate::new(Port::new(listen, shared.events.clone()))),
            shared: Arc::clone(shared),
            udp: Arc::clone(udp),
            bindings: BTreeMap::new(),
        }
    }

    /// Applies the table's listeners for this address. `removed` has the endpoints that are in
    /// no table but still have connections.
    pub(super) fn update(
        &mut self,
        listed: &[&Listener],
        redirected: Option<Redirected>,
        https: &Arc<Https>,
        removed: &mut Vec<Arc<Endpoint>>,
    ) {
        // Most tables change one port out of a thousand.
        let known = self.listeners.iter().map(|(known, _)| known);
        if known.eq(listed.iter().copied()) && self.redirected == redirected {
            return;
        }
        let mut before = std::mem::take(&mut self.listeners);
        let (listen, shared) = (self.listen, &self.shared);
        for &listener in listed {
            let known = before
                .iter()
                .position(|(known, _)| continues(known, listener));
            let port = match known {
                Some(index) => before.remove(index).1,
                None if listener.is_layer_4() => Arc::clone(&self.gate.port),
                None => Arc::new(Port::new(listen, shared.events.clone())),
            };
            let dropped = port.update(listener, |listed| {
                find_removed(removed, listen, listed).unwrap_or_else(|| {
                    let events = shared.events.clone();
                    Arc::new(Endpoint::new(shared.next_key(), listen, listed, events))
                })
            });
            removed.extend(dropped.into_iter().filter(|one| one.active() > 0));
            self.listeners.push((listener.clone(), port));
        }
        let front = Front::new(https, &self.listeners, redirected.as_ref());
        self.gate.set_front(front);
        self.redirected = redirected;
        clear(before, removed);
    }

    /// Removes all listeners. The port then redirects with this front, or serves no client.
    pub(super) fn vacate(&mut self, redirect: Option<Front>, removed: &mut Vec<Arc<Endpoint>>) {
        self.gate.set_front(redirect);
        clear(std::mem::take(&mut self.listeners), removed);
    }

    pub(super) fn listeners(&self) -> &[(Listener, Arc<Port>)] {
        &self.listeners
    }

    pub(super) fn front(&self) -> Option<Arc<Front>> {
        self.gate.front()
    }

    pub(super) fn gate(&self) -> &Arc<Gate> {
        &self.gate
    }

    pub(super) fn is_redirect(&self) -> bool {
        self.listeners.is_empty()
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

    /// One entry for each listener, or one for the redirect.
    pub(super) fn status(&self) -> Vec<ListenerStatus> {
        if let Some(names) = self.front().and_then(|front| front.redirected_names()) {
            return vec![self.status_of(&self.gate.port, names)];
        }
        let listeners = self.listeners.iter();
        listeners
            .map(|(listener, port)| ListenerStatus {
                route: listener.is_http().then(|| RouteStatus {
                    path: listener.path().to_owned(),
                    tls: listener.tls.is_some(),
                    requests: port.requests.read(),
                }),
                ..self.status_of(port, listener.names().to_vec())
            })
            .collect()
    }

    /// Unlike the status, this has nothing about idle listeners and endpoints.
    pub(super) fn served(&self) -> impl Iterator<Item = Served> {
        self.listeners.iter().filter_map(|(listener, port)| {
            let mut served = Served::default();
            match listener.is_http() {
                true => served.requests = port.requests.read(),
                false => (served.connections, served.unserved) = (port.accepted(), port.unserved()),
            }
            // If all requests hang, none has ended.
            let has_open_requests = listener.is_http() && port.has_leases();
            (has_open_requests || served.connections + served.requests.total() > 0).then(|| {
                Served {
                    service: port.edge().service.clone(),
                    endpoints: port.endpoint_requests(),
                    ..served
                }
            })
        })
    }

    fn status_of(&self, port: &Port, names: Vec<String>) -> ListenerStatus {
        let bound = self.bindings.values().filter_map(|binding| match binding {
            Binding::Bound(address, _) => Some(*address),
            Binding::NotNeeded | Binding::Failed(_) => None,
        });
        ListenerStatus {
            listen: self.listen,
            service: port.edge().service.clone(),
            bound: bound.collect(),
            error: self.error().map(|error| error.reason),
            accepted: port.accepted(),
            unserved: port.unserved(),
            refused: port.refused(),
            shed: port.shed(),
            waiting: port.waiting() as u64,
            panicking: port.is_panicking(),
            traffic: port.traffic(),
            connect_times: port.connect_times(),
            endpoints: port.endpoints(),
            names,
            redirect: self.is_redirect(),
            route: None,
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
        let binding = match self.open(address, inherited) {
            Ok(Some(socket)) => {
                let listening = Listening {
                    id: self.shared.next_listening_id(),
                    socket: Arc::new(socket),
                    gate: Arc::clone(&self.gate),
                };
                Binding::Bound(address, Arc::new(listening))
            }
            Ok(None) => Binding::NotNeeded,
            Err(error) => Binding::Failed(explain(address, &error)),
        };
        self.bindings.insert(ip, binding);
    }

    fn open(&self, address: SocketAddr, inherited: &mut Inherited) -> io::Result<Option<OwnedFd>> {
        let protocol = self.listen.protocol;
        if protocol == Protocol::Udp {
            self.udp.start()?;
        }
        match inherited.remove(&(protocol, address)) {
            Some(socket) => Ok(Some(socket)),
            None => listen(protocol, address),
        }
    }
}

/// Whether a listener takes over the counters and the health of an earlier one.
fn continues(earlier: &Listener, later: &Listener) -> bool {
    if earlier.is_layer_4() || later.is_layer_4() {
        return earlier.is_layer_4() && later.is_layer_4();
    }
    let (before, now) = (earlier.names(), later.names());
    earlier.service == later.service
        && earlier.path() == later.path()
        && (before == now || before.iter().any(|name| now.contains(name)))
}

/// Stops the choices of listeners that have left the table, because a connection may be between
/// its accept and its choice.
fn clear(listeners: Vec<(Listener, Arc<Port>)>, removed: &mut Vec<Arc<Endpoint>>) {
    let endpoints = listeners.into_iter().flat_map(|(_, port)| port.clear());
    removed.extend(endpoints.filter(|endpoint| endpoint.active() > 0));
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
