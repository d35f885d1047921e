//! Queries Linux for the address of the default route.
#![expect(clippy::host_endian_bytes, reason = "netlink has the byte order of the machine")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};

// Constants of the kernel's <linux/netlink.h> and <linux/rtnetlink.h>.
const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_DUMP: u16 = 0x300;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_NEWADDR: u16 = 20;
const RTM_GETADDR: u16 = 22;
const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const RT_TABLE_MAIN: u8 = 254;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
const IFA_ADDRESS: u16 = 1;

/// The lengths of a message's header, and of the fields before the attributes of a route and of an
/// address.
const HEADER_LEN: usize = 16;
const ROUTE_LEN: usize = 12;
const ADDRESS_LEN: usize = 8;

/// A netlink message, without the rest of its header.
#[derive(Debug, PartialEq, Eq)]
struct Message<'a> {
    kind: u16,
    body: &'a [u8],
}

/// An attribute of a route or an address.
#[derive(Debug, PartialEq, Eq)]
struct Attribute<'a> {
    kind: u16,
    value: &'a [u8],
}

/// Finds the address, with preference for IPv4.
pub(super) fn find() -> Result<IpAddr, String> {
    let routes = dump(RTM_GETROUTE, RTM_NEWROUTE).map_err(|err| err.to_string())?;
    let families = [AddressFamily::INET, AddressFamily::INET6];
    let families = families.map(|family| family.as_raw() as u8);
    let mut has_default_route = false;
    for family in families {
        let is_default = |route: &&Vec<u8>| matches!(route[..], [route_family, 0, _, _, RT_TABLE_MAIN, ..] if route_family == family);
        let Some(route) = routes.iter().rfind(is_default) else { continue };
        has_default_route = true;
        let attributes = attributes(route, ROUTE_LEN);
        if let Some(host) = attribute(&attributes, RTA_PREFSRC).and_then(address) {
            return Ok(host);
        }
        let Some(interface) = attribute(&attributes, RTA_OIF) else { continue };
        let addresses = dump(RTM_GETADDR, RTM_NEWADDR).map_err(|err| err.to_string())?;
        let is_on_interface =
            |message: &&Vec<u8>| message[0] == family && message[4..ADDRESS_LEN] == *interface;
        let message = addresses.iter().find(is_on_interface);
        let host = message.and_then(|message| {
            attribute(&self::attributes(message, ADDRESS_LEN), IFA_ADDRESS).and_then(address)
        });
        if let Some(host) = host {
            return Ok(host);
        }
    }
    let missing = if has_default_route { "host" } else { "route" };
    Err(format!("could not find default {missing}"))
}

/// Requests all routes or addresses, and returns the bodies of the messages with the type
/// `response_type`.
fn dump(request: u16, response_type: u16) -> io::Result<Vec<Vec<u8>>> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        // Protocol 0 is NETLINK_ROUTE.
        None,
    )?;
    let mut message = Vec::with_capacity(HEADER_LEN + 4);
    message.extend((HEADER_LEN as u32 + 4).to_ne_bytes());
    message.extend(request.to_ne_bytes());
    message.extend((NLM_F_REQUEST | NLM_F_DUMP).to_ne_bytes());
    // The sequence number, the sender, and any address family.
    message.extend([0; 12]);
    rustix::net::sendto(&socket, &message, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
    let mut bodies = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let (_, len) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = buffer.get(..len).unwrap_or_default();
        if rest.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while let Some((Message { kind, body }, next)) = split_message(rest) {
            match kind {
                NLMSG_DONE => return Ok(bodies),
                NLMSG_ERROR => return Err(io::Error::other("the kernel refuses to list routes")),
                _ if kind == response_type && body.len() >= ROUTE_LEN.min(ADDRESS_LEN) => {
                    bodies.push(body.to_vec());
                }
                _ => {}
            }
            rest = next;
        }
    }
}

/// Splits off the first message from the remaining ones.
fn split_message(bytes: &[u8]) -> Option<(Message<'_>, &[u8])> {
    let len = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
    let kind = u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?);
    let body = bytes.get(HEADER_LEN..len)?;
    Some((Message { kind, body }, bytes.get(len.next_multiple_of(4)..).unwrap_or_default()))
}

/// The attributes of a message.
fn attributes(body: &[u8], start: usize) -> Vec<Attribute<'_>> {
    let mut attributes = Vec::new();
    let mut rest = body.get(start..).unwrap_or_default();
    while let [a, b, c, d, ..] = *rest {
        let len = usize::from(u16::from_ne_bytes([a, b]));
        let Some(value) = rest.get(4..len) else { break };
        attributes.push(Attribute { kind: u16::from_ne_bytes([c, d]), value });
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
    }
    attributes
}

fn attribute<'a>(attributes: &[Attribute<'a>], kind: u16) -> Option<&'a [u8]> {
    attributes.iter().find(|attribute| attribute.kind == kind).map(|attribute| attribute.value)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => Some(Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into()),
        16 => Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
