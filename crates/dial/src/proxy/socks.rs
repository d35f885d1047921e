//! The client's side of SOCKS 5 (RFC 1928), with a user and password (RFC 1929).

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::url::Credentials;
use crate::address::split;

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const PASSWORD: u8 = 2;
const PASSWORD_VERSION: u8 = 1;
const CONNECT: u8 = 1;
const SUCCEEDED: u8 = 0;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;

/// Asks a proxy for a tunnel to `address`.
pub(super) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &str,
    credentials: Option<&Credentials>,
) -> io::Result<()> {
    let invalid = || io::Error::other("the response is not valid SOCKS 5");
    let denied = || io::Error::other("the user or password is missing or wrong");
    let methods: &[u8] =
        if credentials.is_some() { &[NO_AUTHENTICATION, PASSWORD] } else { &[NO_AUTHENTICATION] };
    match (exchange(stream, &[vec![VERSION], with_length(methods)?]).await?, credentials) {
        ([VERSION, NO_AUTHENTICATION], _) => {}
        ([VERSION, PASSWORD], Some(Credentials { user, password })) => {
            let request = [vec![PASSWORD_VERSION], with_length(user)?, with_length(password)?];
            let [_, SUCCEEDED] = exchange(stream, &request).await? else { return Err(denied()) };
        }
        ([VERSION, _], _) => return Err(denied()),
        _ => return Err(invalid()),
    }
    let (host, port) = split(address)?;
    let (host_type, host) = match host.parse() {
        Ok(IpAddr::V4(ip)) => (IPV4, ip.octets().to_vec()),
        Ok(IpAddr::V6(ip)) => (IPV6, ip.octets().to_vec()),
        Err(_) => (NAME, with_length(host.as_bytes())?),
    };
    let request = [vec![VERSION, CONNECT, 0, host_type], host, port.to_be_bytes().to_vec()];
    let bound_host_bytes = match exchange(stream, &request).await? {
        [VERSION, SUCCEEDED, _, IPV4] => 4,
        [VERSION, SUCCEEDED, _, IPV6] => 16,
        [VERSION, SUCCEEDED, _, NAME] => usize::from(stream.read_u8().await?),
        [VERSION, code @ (1..), ..] => return Err(io::Error::other(format!("SOCKS error {code}"))),
        _ => return Err(invalid()),
    };
    stream.read_exact(&mut vec![0; bound_host_bytes + size_of::<u16>()]).await.map(drop)
}

async fn exchange<const N: usize>(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &[Vec<u8>],
) -> io::Result<[u8; N]> {
    stream.write_all(&request.concat()).await?;
    let mut response = [0; N];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

fn with_length(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let too_long = |_| io::Error::other("SOCKS 5 limits names and passwords to 255 bytes");
    Ok([&[u8::try_from(bytes.len()).map_err(too_long)?], bytes].concat())
}
