//! A member embedded in an application:
//! `cargo run -p server --example embed [CLIENT_URL [PEER_URL]]`.
//!
//! It keeps its data in the directory `embed.etcd`, and serves any etcd client until Enter is
//! pressed.

#![expect(clippy::print_stdout, reason = "an example")]

use server::{Config, Member, Url};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let client_url = args.next().unwrap_or_else(|| "http://127.0.0.1:2379".to_owned());
    let peer_url = args.next().unwrap_or_else(|| "http://127.0.0.1:2380".to_owned());
    let config = Config {
        name: "embed".to_owned(),
        data_dir: "embed.etcd".into(),
        listen_client_urls: vec![Url::parse(&client_url)?],
        advertise_client_urls: vec![Url::parse(&client_url)?],
        listen_peer_urls: vec![Url::parse(&peer_url)?],
        advertise_peer_urls: vec![Url::parse(&peer_url)?],
        initial_cluster: format!("embed={peer_url}"),
        ..Config::default()
    };

    // This returns once the cluster has a leader and the member serves clients.
    let member = Member::start(&config)?;
    println!("serving on {client_url}; press Enter to stop");
    std::io::stdin().read_line(&mut String::new())?;
    member.stop();
    Ok(())
}
