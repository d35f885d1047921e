//! A program that gives our cipher suites to a library that sets up rustls itself.

const _: fn() = server::tls::install_default_suites;

#[test]
fn the_suites_can_be_installed_twice() {
    server::tls::install_default_suites();
    server::tls::install_default_suites();
}
