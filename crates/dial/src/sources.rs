//! Decides where a host name is looked for, and in which order.

/// A source for host name resolution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The hosts file.
    Hosts,
    /// The name servers.
    Dns,
    /// The `getaddrinfo` of the C library.
    Library,
}

/// What the C library's resolver can find besides the hosts file and DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Libc {
    /// Nothing, as with musl.
    Basic,
    /// The names of the modules in `nsswitch.conf`, as with glibc.
    Nsswitch,
    /// Names from settings that only the library knows, such as the servers of a VPN on macOS and
    /// Windows.
    Opaque,
}

impl Libc {
    /// The C library that this binary is linked with.
    pub(crate) fn linked() -> Self {
        // With these variables, glibc departs from `resolv.conf`.
        let is_overridden = ["LOCALDOMAIN", "RES_OPTIONS", "HOSTALIASES"]
            .iter()
            .any(|name| std::env::var_os(name).is_some());
        if cfg!(target_env = "musl") {
            Self::Basic
        } else if cfg!(any(target_vendor = "apple", windows)) || is_overridden {
            Self::Opaque
        } else {
            Self::Nsswitch
        }
    }
}

/// The sources in the order of the line `hosts:` in the text of an `nsswitch.conf`.
///
/// DIFF(etcd): etcd's releases never query the C library on Linux. Here it is queried in the place
/// of the first module that only it can load, or else last, unless it has no modules.
pub(crate) fn in_order(nsswitch: &str, libc: Libc) -> Vec<Source> {
    let mut modules = modules(nsswitch);
    if modules.is_empty() {
        modules = vec!["files", "dns"];
    }
    let mut listed = Vec::new();
    if libc == Libc::Opaque {
        listed.push(Source::Library);
    }
    for &module in &modules {
        match module {
            "files" => listed.push(Source::Hosts),
            "dns" => listed.push(Source::Dns),
            _ => {
                listed.push(Source::Library);
                // As in Go, a module such as `resolve` stands for DNS if the line has no `dns`.
                if !modules.contains(&"dns") {
                    listed.push(Source::Dns);
                }
            }
        }
    }
    listed.push(Source::Library);
    let mut sources = Vec::new();
    for source in listed {
        let is_useless = source == Source::Library && libc == Libc::Basic;
        if !is_useless && !sources.contains(&source) {
            sources.push(source);
        }
    }
    sources
}

/// The words of the line `hosts:`, without the conditions in brackets.
fn modules(nsswitch: &str) -> Vec<&str> {
    let line = nsswitch.lines().find_map(|line| {
        let (database, rest) = line.split('#').next()?.split_once(':')?;
        (database.trim() == "hosts").then_some(rest)
    });
    let outside_brackets = line.unwrap_or_default().split(['[', ']']).step_by(2);
    outside_brackets.flat_map(str::split_ascii_whitespace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_is_that_of_nsswitch_conf() {
        for (line, modular, plain) in [
            ("", "[Hosts, Dns, Library]", "[Hosts, Dns]"),
            ("hosts: dns files # mdns", "[Dns, Hosts, Library]", "[Dns, Hosts]"),
            ("hosts:files", "[Hosts, Library]", "[Hosts]"),
            ("hosts: files dns myhostname", "[Hosts, Dns, Library]", "[Hosts, Dns]"),
            ("hosts: files [ SUCCESS = merge ] dns", "[Hosts, Dns, Library]", "[Hosts, Dns]"),
            ("hosts: files mdns4 [NOTFOUND=return] dns", "[Hosts, Library, Dns]", "[Hosts, Dns]"),
            ("hosts: resolve files", "[Library, Dns, Hosts]", "[Dns, Hosts]"),
        ] {
            let text = format!("passwd: sss\n# hosts: nis\n{line}\n");
            assert_eq!(format!("{:?}", in_order(&text, Libc::Nsswitch)), modular, "{line}");
            assert_eq!(format!("{:?}", in_order(&text, Libc::Basic)), plain, "{line}");
            assert_eq!(in_order(&text, Libc::Opaque)[0], Source::Library);
        }
    }
}
