//! The socket of a mock server or a proxy.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::thread;

/// Listens on loopback until the tests end, and returns the address. One thread passes the
/// connections to `handle` in turn. An error ends only its connection.
pub fn listen(mut handle: impl FnMut(TcpStream) -> io::Result<()> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(handle(stream))));
    address
}
