//! The address ranges of name constraints.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Error;
use crate::names::address;

/// The first address of a network, with the length of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Network {
    address: IpAddr,
    /// The bits that follow the prefix.
    host_bits: std::cmp::Reverse<u32>,
}

impl Network {
    /// Parses an address that is followed by its mask.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let (first, mask) = bytes.split_at(bytes.len() / 2);
        let (Ok(first), Ok(mask), 8 | 32) = (address(first), address(mask), bytes.len()) else {
            let text = format!("IP constraint contained value of length {}", bytes.len());
            return Err(Error::Malformed(text));
        };
        let host_bits = address_width(mask) - address_bits(mask).count_ones();
        if address_bits(mask).trailing_zeros() < host_bits {
            return Err(Error::Malformed(format!("IP constraint contained invalid mask {mask}")));
        }
        // With host bits, the search would miss the addresses below this one.
        let masked = address_bits(first) & address_bits(mask);
        let first = match first {
            IpAddr::V4(_) => Ipv4Addr::from_bits(masked as u32).into(),
            IpAddr::V6(_) => Ipv6Addr::from_bits(masked).into(),
        };
        Ok(Self { address: first, host_bits: std::cmp::Reverse(host_bits) })
    }

    /// As in Go, an IPv4-mapped IPv6 address counts as IPv4 on both sides.
    fn contains(self, other: IpAddr) -> bool {
        let base = self.address.to_canonical();
        let other = other.to_canonical();
        let differing = (address_bits(base) ^ address_bits(other)).checked_shr(self.host_bits.0);
        base.is_ipv4() == other.is_ipv4() && differing.unwrap_or(0) == 0
    }

    fn last(self) -> IpAddr {
        let host_mask = u128::MAX.checked_shr(128 - self.host_bits.0).unwrap_or(0);
        match self.address {
            IpAddr::V4(first) => (first | Ipv4Addr::from_bits(host_mask as u32)).into(),
            IpAddr::V6(first) => (first | Ipv6Addr::from_bits(host_mask)).into(),
        }
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = self.address.to_canonical();
        write!(f, "{address}/{}", address_width(address).saturating_sub(self.host_bits.0))
    }
}

fn address_width(address: IpAddr) -> u32 {
    if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }
}

fn address_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The networks of both families, each sorted and without those that are part of the one before.
#[derive(Clone, Debug)]
pub(super) struct Networks {
    v4: Vec<Network>,
    v6: Vec<Network>,
}

impl Networks {
    pub(super) fn new(mut networks: Vec<Network>) -> Self {
        networks.sort_unstable();
        let (mut v4, mut v6): (Vec<_>, Vec<_>) =
            networks.into_iter().partition(|network| network.address.is_ipv4());
        for family in [&mut v4, &mut v6] {
            family.dedup_by(|later, earlier| {
                earlier.contains(later.address) && earlier.contains(later.last())
            });
        }
        Self { v4, v6 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.v4.is_empty() && self.v6.is_empty()
    }

    /// The network that contains an address.
    pub(super) fn find(&self, address: IpAddr) -> Option<Network> {
        let family = if address.is_ipv4() { &self.v4 } else { &self.v6 };
        let after = family.partition_point(|network| network.address <= address);
        family.get(after.saturating_sub(1)).copied().filter(|network| network.contains(address))
    }
}
