//! The addresses that each listener binds and advertises, in both modes.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use super::listeners::{Listener, Listeners, host_and_port};
use super::{Args, Channel, SettingsError};

/// A listener and its advertised address.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) channel: Channel,
    pub(crate) bind: SocketAddr,
    /// Whether the socket accepts both IPv4 and IPv6, as Java's wildcard sockets do.
    pub(crate) is_dual_stack: bool,
    /// Once the listener is [`bound`](Self::bound), an empty host stands for the local address of a
    /// connection: the client's when standalone, and otherwise the one to the controller.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Endpoint {
    /// Returns a listener on exactly this address.
    pub(super) fn at(channel: Channel, bind: SocketAddr) -> Self {
        let is_dual_stack = bind.is_ipv6() && bind.ip().is_unspecified();
        Self { channel, bind, is_dual_stack, host: bind.ip().to_string(), port: 0 }
    }

    /// Returns the listeners to open. `--listen` and `--advertise` override the first.
    pub(super) fn all(listeners: &Listeners<'_>, args: &Args) -> Result<Vec<Self>, SettingsError> {
        let (mut all, mut listen) = (Vec::<Self>::new(), args.listen);
        for listener in listeners.all() {
            let channel = &listener.channel;
            // The flag is often meant to keep a production config off the network.
            if args.listen.is_some() && !args.cluster && !all.is_empty() {
                tracing::warn!(closed = channel.name, "--listen opens only the first listener");
                continue;
            }
            let at = |bind| Ok(Self::at(channel.clone(), bind));
            let mut new = listen.take().map_or_else(|| Self::resolve(listener), at)?;
            // A standalone broker's first listener takes this from `Settings::advertise`.
            if args.cluster || !all.is_empty() {
                let flag = args.advertise.as_deref().filter(|_| all.is_empty());
                if let Some(address) = flag.or(listeners.advertised(channel)) {
                    (new.host, new.port) = host_and_port("advertised.listeners", address)?;
                }
            }
            for other in &mut all {
                let shares_port = other.bind.port() == new.bind.port() && new.bind.port() != 0;
                if other.channel == *channel
                    || (shares_port && other.bind.is_ipv4() == new.bind.is_ipv4())
                {
                    return Err(SettingsError::value(
                        "listeners",
                        listener.address,
                        "distinct names and ports",
                    ));
                }
                // An IPv4 and an IPv6 listener can share a port (KIP-797).
                other.is_dual_stack &= !shares_port;
                new.is_dual_stack &= !shares_port;
            }
            all.push(new);
        }
        Ok(all)
    }

    fn resolve(listener: &Listener<'_>) -> Result<Self, SettingsError> {
        let (host, port) = host_and_port("listeners", listener.address)?;
        let bind = match host.trim_matches(['[', ']']) {
            "" => Some((Ipv4Addr::UNSPECIFIED, port).into()),
            name if name.eq_ignore_ascii_case("localhost") => {
                Some((Ipv4Addr::LOCALHOST, port).into())
            }
            name => address_of(name, port),
        };
        let unknown =
            || SettingsError::value("listeners", listener.address, "a resolvable HOST:PORT");
        let (bind, channel) = (bind.ok_or_else(unknown)?, listener.channel.clone());
        Ok(Self { channel, bind, is_dual_stack: bind.ip().is_unspecified(), host, port })
    }

    /// Completes the advertised address, given the bound port. May wait for DNS.
    pub(crate) fn bound(&mut self, port: u16) {
        self.bind.set_port(port);
        if self.port == 0 {
            self.port = port;
        }
        self.host = match self.host.trim_matches(['[', ']']) {
            "" => canonical_host_name().unwrap_or_else(|| {
                tracing::warn!("advertising an IP address, because the host name does not resolve");
                String::new()
            }),
            host if host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) => String::new(),
            host => host.to_owned(),
        };
    }

    /// Returns whether a connection to `local` belongs to this listener.
    pub(crate) const fn accepts(&self, local: SocketAddr) -> bool {
        self.bind.port() == local.port()
            && (self.is_dual_stack || self.bind.is_ipv4() == local.is_ipv4())
    }
}

/// Resolves a host. Like Java, prefers IPv4.
fn address_of(host: &str, port: u16) -> Option<SocketAddr> {
    (host, port).to_socket_addrs().ok()?.min_by_key(SocketAddr::is_ipv6)
}

/// Source: `InetAddress.getCanonicalHostName` in the JDK.
fn canonical_host_name() -> Option<String> {
    let name = dns_lookup::get_hostname().ok()?;
    let ip = address_of(&name, 0)?.ip();
    Some(dns_lookup::lookup_addr(&ip).ok().filter(|it| resolves_to(it, ip)).unwrap_or(name))
}

/// Returns whether `ip` is an address of `host`. A stale PTR record names another machine.
fn resolves_to(host: &str, ip: IpAddr) -> bool {
    (host, 0).to_socket_addrs().is_ok_and(|mut all| all.any(|it| it.ip() == ip))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_reverse_name_must_resolve_to_the_same_address() {
        assert!(super::resolves_to("localhost", [127, 0, 0, 1].into()));
        assert!(!super::resolves_to("localhost", [127, 0, 0, 2].into()));
    }
}
