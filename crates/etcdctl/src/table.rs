//! The command line as data: all commands and flags, with etcd's help text.

use cobra::{Command, Flag, Kind, Program};

use crate::command::{
    alarm, auth, check, cluster, completion, concurrency, doctor, downgrade, endpoint, kv, lease,
    migrate, mirror, offline, permission, scale, self_heal, settings, snapshot, standby, top, txn,
    ui, usage, user, watch,
};
use crate::session::Action;

const KV: &str = "Key-value commands";
const CLUSTER: &str = "Cluster maintenance commands";
const CONCURRENCY: &str = "Concurrency commands";
const AUTHENTICATION: &str = "Authentication commands";
const UTILITY: &str = "Utility commands";

/// The root command, with all its subcommands.
pub(crate) const PROGRAM: Program<Action> = Program {
    root: Command {
        persistent: GLOBAL,
        ..Command::parent("etcdctl", "A simple command line client for etcd3.", COMMANDS)
    },
    groups: &[KV, CLUSTER, CONCURRENCY, AUTHENTICATION, UTILITY],
    help_group: UTILITY,
    help_long: "Help provides help for any command in the application.\n\
                Simply type etcdctl help [path to command] for full details.",
    footer: "Use \"etcdctl options\" for a list of global command-line options (applies to all commands).\n",
    hides_help: true,
    hides_descriptions: false,
};

const fn command(usage: &'static str, short: &'static str, run: Action) -> Command<Action> {
    Command::new(usage, short, run)
}

/// A command whose flags `etcdutl` parses. It is hidden, so that the help stays the same as etcd's.
const fn of_etcdutl(usage: &'static str, short: &'static str, run: Action) -> Command<Action> {
    Command { hidden: true, ..command(usage, short, run).arguments(cobra::Arguments::Raw).extra() }
}

const fn number(name: &'static str, usage: &'static str) -> Flag {
    Flag::new(name, Kind::Int, "0", usage)
}

/// The flags that every command has.
#[rustfmt::skip]
pub(crate) const GLOBAL: &[Flag] = &[
    Flag::new("endpoints", Kind::List, "[127.0.0.1:2379]", "gRPC endpoints").hidden(),
    Flag::switch("debug", "enable client-side debug logging").hidden(),
    Flag::new("write-out", Kind::Text, "simple", "set the output format (fields, json, protobuf, simple, table)")
        .short('w').choices(&["fields", "json", "protobuf", "simple", "table"]).hidden(),
    Flag::switch("hex", "print byte strings as hex encoded strings").hidden(),
    Flag::new("dial-timeout", Kind::Duration, "2s", "dial timeout for client connections").hidden(),
    Flag::new("command-timeout", Kind::Duration, "5s", "timeout for short running command (excluding dial timeout)").hidden(),
    Flag::new("keepalive-time", Kind::Duration, "2s", "keepalive time for client connections").hidden(),
    Flag::new("keepalive-timeout", Kind::Duration, "6s", "keepalive timeout for client connections").hidden(),
    number("max-request-bytes", "client-side request send limit in bytes (if 0, it defaults to 2.0 MiB (2 * 1024 * 1024).)")
        .hidden(),
    number("max-recv-bytes", "client-side response receive limit in bytes (if 0, it defaults to \"math.MaxInt32\")").hidden(),
    Flag::new("insecure-transport", Kind::Bool, "true", "disable transport security for client connections").hidden(),
    Flag::new("insecure-discovery", Kind::Bool, "true", "accept insecure SRV records describing cluster endpoints").hidden(),
    Flag::switch("insecure-skip-tls-verify", "skip server certificate verification (CAUTION: this option should be enabled only for testing purposes)")
        .hidden(),
    Flag::text("cert", "identify secure client using this TLS certificate file").hidden(),
    Flag::text("key", "identify secure client using this TLS key file").hidden(),
    Flag::text("cacert", "verify certificates of TLS-enabled secure servers using this CA bundle").hidden(),
    Flag::text("auth-jwt-token", "JWT token used for authentication (if this option is used, --user and --password should not be set)")
        .hidden(),
    Flag::text("user", "username[:password] for authentication (prompt if password is not supplied)").hidden(),
    Flag::text("password", "password for authentication (if this option is used, --user option shouldn't include password)").hidden(),
    Flag::text("discovery-srv", "domain name to query for SRV records describing cluster endpoints").short('d').hidden(),
    Flag::text("discovery-srv-name", "service name to query when using DNS discovery").hidden(),
];

/// The commands, in the order of the help text. Each has a row: usage, description and function,
/// followed by any options.
#[rustfmt::skip]
const COMMANDS: &[Command<Action>] = &[
    command("get [options] <key> [range_end]", "Gets the key or a range of keys", kv::get).flags(kv::GET).group(KV),
    command("put [options] <key> <value> (<value> can also be given from stdin)", "Puts the given key into the store", kv::put)
        .long(PUT_LONG).flags(kv::PUT).group(KV),
    command("del [options] <key> [range_end]", "Removes the specified key or range of keys [key, range_end)", kv::delete)
        .flags(kv::DELETE).group(KV),
    command("txn [options]", "Txn processes all the requests in one transaction", txn::run)
        .long(TXN_LONG).flags(&[Flag::switch("interactive", "Input transaction in interactive mode").short('i')]).group(KV),
    command("compaction [options] <revision>", "Compacts the event history in etcd", kv::compact)
        .flags(&[Flag::switch("physical", "'true' to wait for compaction to physically remove all old revisions")]).group(KV),
    Command::parent("alarm <subcommand>", "Alarm related commands. Use `etcdctl alarm --help` to see subcommands", &[
        command("disarm", "Disarms all alarms", alarm::disarm),
        command("list", "Lists all alarms", alarm::list),
    ]).long("Alarm related commands").group(CLUSTER),
    command("defrag", "Defragments the storage of the etcd members with given endpoints", endpoint::defrag)
        .flags(&[Flag::directory("data-dir", "Defragments this data directory, which must not be in use").hidden()])
        .persistent(ALL_MEMBERS).group(CLUSTER),
    Command::parent("endpoint <subcommand>", "Endpoint related commands. Use `etcdctl endpoint --help` to see subcommands", ENDPOINT)
        .long("Endpoint related commands").persistent(ALL_MEMBERS).group(CLUSTER),
    command("move-leader <transferee-member-id>", "Transfers leadership to another etcd cluster member.", cluster::move_leader)
        .group(CLUSTER),
    command("watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]", "Watches events stream on keys or prefixes", watch::run)
        .flags(watch::FLAGS).group(KV),
    command("version", "Prints the version of etcdctl", completion::version).group(UTILITY),
    Command::parent("lease <subcommand>", "Lease related commands. Use `etcdctl lease --help` to see subcommands", LEASE)
        .long("Lease related commands").group(KV),
    Command::parent("member <subcommand>", "Membership related commands. Use `etcdctl member --help` to see subcommands", MEMBER)
        .long("Membership related commands").group(CLUSTER),
    Command::parent("snapshot <subcommand>", "Manages etcd node snapshots", &[
        command("save <filename>", "Stores an etcd node backend snapshot to a given file", snapshot::save)
            .example(SNAPSHOT_EXAMPLE),
        of_etcdutl("restore <filename> [options]", "Runs `etcdutl snapshot restore`", offline::restore),
        of_etcdutl("status <filename>", "Runs `etcdutl snapshot status`", offline::status),
    ]).example(SNAPSHOT_EXAMPLE).group(CLUSTER),
    command("make-mirror [options] <destination>", "Makes a mirror at the destination etcd cluster", mirror::run)
        .flags(mirror::FLAGS).group(UTILITY),
    command("lock <lockname> [exec-command arg1 arg2 ...]", "Acquires a named lock", concurrency::lock)
        .flags(&[
            Flag::switch("keep-running", "leave the command running if the lock is lost, as etcd does"),
            Flag::new("ttl", Kind::Int, "10", "timeout for session"),
        ]).group(CONCURRENCY),
    command("elect <election-name> [proposal]", "Observes and participates in leader election", concurrency::elect)
        .flags(&[Flag::switch("listen", "observation mode").short('l')]).group(CONCURRENCY),
    Command::parent("auth <enable or disable>", "Enable or disable authentication. Use `etcdctl auth --help` to see subcommands", &[
        command("enable", "Enables authentication", auth::enable),
        command("disable", "Disables authentication", auth::disable),
        command("status", "Returns authentication status", auth::status),
        crate::command::auth_apply::COMMAND,
    ]).long("Enable or disable authentication").group(AUTHENTICATION),
    Command::parent("user <subcommand>", "User related commands. Use `etcdctl user --help` to see subcommands", USER)
        .long("User related commands").group(AUTHENTICATION),
    Command::parent("role <subcommand>", "Role related commands. Use `etcdctl role --help` to see subcommands", ROLE)
        .long("Role related commands").group(AUTHENTICATION),
    Command::parent("check <subcommand>", "commands for checking properties of the etcd cluster. Use `etcdctl check --help` to see subcommands", CHECK)
        .long("commands for checking properties of the etcd cluster").group(UTILITY),
    Command::<Action>::completion(completion::script).long(COMPLETION_LONG).group(UTILITY),
    Command::parent("downgrade <TARGET_VERSION>", "Downgrade related commands. Use `etcdctl downgrade --help` to see subcommands", &[
        command("validate <TARGET_VERSION>", "Validate downgrade capability before starting downgrade", downgrade::validate),
        command("enable <TARGET_VERSION>", "Start a downgrade action to cluster", downgrade::enable),
        command("cancel", "Cancel the ongoing downgrade action to cluster", downgrade::cancel),
    ]).long("Downgrade related commands").group(CLUSTER),
    command("top", "Shows the members' activity, refreshed periodically", top::run)
        .long(TOP_LONG).flags(top::FLAGS).persistent(ALL_MEMBERS).extra(),
    command("ui", "Serves a local web UI for the cluster's keys and status", ui::run)
        .long(UI_LONG).flags(ui::FLAGS).extra(),
    Command::parent("settings <subcommand>", "Lists and changes the settings of running members", SETTINGS)
        .long(SETTINGS_LONG).persistent(ALL_MEMBERS).extra(),
    doctor::COMMAND,
    usage::COMMAND,
    migrate::COMMAND,
    standby::COMMAND,
    command("options", "Show the global command-line flags", completion::options).group(UTILITY),
];

const ALL_MEMBERS: &[Flag] =
    &[Flag::switch("cluster", "use all endpoints from the cluster member list")];

#[rustfmt::skip]
const ENDPOINT: &[Command<Action>] = &[
    command("health", "Checks the healthiness of endpoints specified in `--endpoints` flag", endpoint::health),
    command("status", "Prints out the status of endpoints specified in `--endpoints` flag", endpoint::status)
        .long("When --write-out is set to simple, this command prints out comma-separated status lists for each endpoint.\n\
         The items in the lists are endpoint, ID, version, db size, is leader, is learner, raft term, raft index, raft applied index, errors.\n"),
    command("hashkv", "Prints the KV history hash for each endpoint in --endpoints", endpoint::hashkv)
        .persistent(&[number("rev", "maximum revision to hash (default: latest revision)")]),
    command("self-heal", "Prints the self-healing status of each endpoint in --endpoints", self_heal::run)
        .long(SELF_HEAL_LONG).extra(),
];

#[rustfmt::skip]
const SETTINGS: &[Command<Action>] = &[
    command("list", "Lists the settings that can change at run time, with their values", settings::list)
        .flags(settings::LIST_FLAGS),
    command("get <name>...", "Prints the values of settings that can change at run time", settings::get),
    command("set <name=value>...", "Changes settings until the member restarts", settings::set)
        .flags(settings::CHANGE_FLAGS)
        .example("  etcdctl settings set --cluster log-level=debug\n  etcdctl settings set -- --log-level=debug"),
    command("reload", "Reloads each member's --config-file", settings::reload)
        .flags(settings::CHANGE_FLAGS),
];

#[rustfmt::skip]
const LEASE: &[Command<Action>] = &[
    command("grant <ttl>", "Creates leases", lease::grant),
    command("revoke <leaseID>", "Revokes leases", lease::revoke),
    command("timetolive <leaseID> [options]", "Get lease information", lease::time_to_live)
        .flags(&[Flag::switch("keys", "Get keys attached to this lease")]),
    command("list", "List all active leases", lease::list),
    command("keep-alive [options] <leaseID>", "Keeps leases alive (renew)", lease::keep_alive)
        .flags(&[Flag::switch("once", "Resets the keep-alive time to its original value and cobrautl.Exits immediately")]),
];

const CONSISTENCY: Flag =
    Flag::new("consistency", Kind::Text, "l", "Linearizable(l) or Serializable(s)");

#[rustfmt::skip]
const MEMBER: &[Command<Action>] = &[
    command("add <memberName> [options]", "Adds a member into the cluster", cluster::add)
        .flags(&[
            Flag::text("peer-urls", "comma separated peer URLs for the new member."),
            Flag::switch("learner", "indicates if the new member is raft learner"),
        ]),
    command("remove <memberID>", "Removes a member from the cluster", cluster::remove),
    command("update <memberID> [options]", "Updates a member in the cluster", cluster::update)
        .flags(&[Flag::text("peer-urls", "comma separated peer URLs for the updated member.")]),
    command("list", "Lists all members in the cluster", cluster::list)
        .long("When --write-out is set to simple, this command prints out comma-separated member lists for each endpoint.\n\
             The items in the lists are ID, Status, Name, Peer Addrs, Client Addrs, Is Learner.\n")
        .flags(&[CONSISTENCY]),
    command("promote <memberID>", "Promotes a non-voting member in the cluster", cluster::promote)
        .long("Promotes a non-voting learner member to a voting one in the cluster.\n"),
    scale::COMMAND,
];

#[rustfmt::skip]
const USER: &[Command<Action>] = &[
    command("add <user name or user:password> [options]", "Adds a new user", user::add)
        .flags(&[
            Flag::new("interactive", Kind::Bool, "true", "Read password from stdin instead of interactive terminal"),
            Flag::text("new-user-password", "Supply password from the command line flag"),
            Flag::switch("no-password", "Create a user without password (CN based auth only)"),
        ]),
    command("delete <user name>", "Deletes a user", user::delete),
    command("get <user name> [options]", "Gets detailed information of a user", user::get)
        .flags(&[Flag::switch("detail", "Show permissions of roles granted to the user")]),
    command("list", "Lists all users", user::list),
    command("passwd <user name> [options]", "Changes password of user", user::passwd)
        .flags(&[Flag::new("interactive", Kind::Bool, "true", "If true, read password from stdin instead of interactive terminal")]),
    command("grant-role <user name> <role name>", "Grants a role to a user", user::grant_role),
    command("revoke-role <user name> <role name>", "Revokes a role from a user", user::revoke_role),
];

#[rustfmt::skip]
const ROLE: &[Command<Action>] = &[
    command("add <role name>", "Adds a new role", permission::add),
    command("delete <role name>", "Deletes a role", permission::delete),
    command("get <role name>", "Gets detailed information of a role", permission::get),
    command("list", "Lists all roles", permission::list),
    command("grant-permission [options] <role name> <permission type> <key> [endkey]", "Grants a key to a role", permission::grant)
        .flags(&[
            Flag::switch("prefix", "grant a prefix permission"),
            Flag::switch("from-key", "grant a permission of keys that are greater than or equal to the given key using byte compare"),
        ]),
    command("revoke-permission <role name> <key> [endkey]", "Revokes a key from a role", permission::revoke)
        .flags(&[
            Flag::switch("prefix", "revoke a prefix permission"),
            Flag::switch("from-key", "revoke a permission of keys that are greater than or equal to the given key using byte compare"),
        ]),
];

const COMPACT_AFTER: Flag =
    Flag::switch("auto-compact", "Compact storage with last revision after test is finished.");
const DEFRAG_AFTER: Flag =
    Flag::switch("auto-defrag", "Defragment storage after test is finished.");

#[rustfmt::skip]
const CHECK: &[Command<Action>] = &[
    command("perf [options]", "Check the performance of the etcd cluster", check::perf)
        .flags(&[
            Flag::new("load", Kind::Text, "s", "The performance check's workload model. Accepted workloads: s(small), m(medium), l(large), xl(xLarge). Different workload models use different configurations in terms of number of clients and expected throughput.")
                .choices(&["small", "medium", "large", "xLarge"]),
            Flag::new("prefix", Kind::Text, "/etcdctl-check-perf/", "The prefix for writing the performance check's keys."),
            COMPACT_AFTER,
            DEFRAG_AFTER,
        ]),
    command("datascale [options]", "Check the memory usage of holding data for different workloads on a given server endpoint.", check::datascale)
        .long("If no endpoint is provided, localhost will be used. If multiple endpoints are provided, first endpoint will be used.")
        .flags(&[
            Flag::new("load", Kind::Text, "s", "The datascale check's workload model. Accepted workloads: s(small), m(medium), l(large), xl(xLarge)"),
            Flag::new("prefix", Kind::Text, "/etcdctl-check-datascale/", "The prefix for writing the datascale check's keys."),
            COMPACT_AFTER,
            DEFRAG_AFTER,
        ]),
];

const PUT_LONG: &str = "
Puts the given key into the store.

When <value> begins with '-', <value> is interpreted as a flag.
Insert '--' for workaround:

$ put <key> -- <value>
$ put -- <key> <value>

If <value> isn't given as a command line argument and '--ignore-value' is not specified,
this command tries to read the value from standard input.

If <lease> isn't given as a command line argument and '--ignore-lease' is not specified,
this command tries to read the value from standard input.

For example,
$ cat file | put <key>
will store the content of the file to <key>.
";

const TXN_LONG: &str = r#"Txn reads multiple etcd requests from standard input and applies them as a single atomic transaction.

A transaction consists of three components:
1) a list of conditions,
2) a list of requests to apply if all the conditions are true,
3) a list of requests to apply if any condition is false.

Example interactive stdin usage:

---
etcdctl txn -i
# compares:
mod("key1") > "0"

# success requests (get, put, delete):
put key1 "overwrote-key1"

# failure requests (get, put, delete):
put key1 "created-key1"
put key2 "some extra key"
---

Refer to https://github.com/etcd-io/etcd/blob/main/etcdctl/README.md#txn-options."#;

const SNAPSHOT_EXAMPLE: &str = "  # Save snapshot to a given file
  etcdctl snapshot save /backup/etcd-snapshot.db
\x20\x20
  # Get snapshot from given address and save it to file
  etcdctl snapshot save --endpoints=127.0.0.1:3000 /backup/etcd-snapshot.db
\x20\x20
  # Get snapshot from given address with certificates
  etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ca.crt --cert=/etc/etcd/etcd.crt --key=/etc/etcd/etcd.key snapshot save /backup/etcd-snapshot.db
\x20\x20
  # Get snapshot with certain user and password
  etcdctl --user=root --password=password123 snapshot save /backup/etcd-snapshot.db
\x20\x20
  # Get snapshot from given address with timeout
  etcdctl --endpoints=https://127.0.0.1:2379 --dial-timeout=20s snapshot save /backup/etcd-snapshot.db
\x20\x20
  # Save snapshot with desirable time format
  etcdctl snapshot save /mnt/backup/etcd/backup_$(date +%Y%m%d_%H%M%S).db";

const TOP_LONG: &str = "Periodically shows the members at --endpoints: the leader, and each member's progress, stored data,\n\
operations per second, and median and 99th percentile latencies.\n\n\
Other screens show the busiest keys, prefixes and clients of the last minute, the slowest requests of the last hour,\n\
and watchers and leases by prefix. Upstream etcd does not report these; with RBAC enabled, they require the root role.\n\n\
In a terminal it runs full screen until you press q, and the footer lists the keys that switch screens. Otherwise it\n\
prints the screen of --screen once per interval, or a line of JSON with -w json. etcd's etcdctl does not have this command.";

const UI_LONG: &str = "Serves a web UI on 127.0.0.1 that shows the keys, their history and the state of the cluster at --endpoints,\n\
and prints its URL. The UI is read-only without --write. etcd's etcdctl does not have this command.";

const SETTINGS_LONG: &str = "Lists and changes the settings of the members at --endpoints without a restart. A setting has the name of\n\
its flag. With RBAC enabled, this requires the root role. Upstream etcd and its etcdctl do not have this feature.";

const SELF_HEAL_LONG: &str = "Prints what --self-heal has found and done on the members at --endpoints: the result of the last hash check (audit),\n\
member replacements, and any alarm that needs an operator. It fails if a member has an alarm or does not respond.\n\
With RBAC enabled, this requires the root role. Upstream etcd and its etcdctl do not have this feature.";

const COMPLETION_LONG: &str = r#"To load completions:

Bash:

  $ source <(etcdctl completion bash)

  # To load completions for each session, execute once:
  # Linux:
  $ etcdctl completion bash > /etc/bash_completion.d/etcdctl
  # macOS:
  $ etcdctl completion bash > /usr/local/etc/bash_completion.d/etcdctl

Zsh:

  # If shell completion is not already enabled in your environment,
  # you will need to enable it.  You can execute the following once:

  $ echo "autoload -U compinit; compinit" >> ~/.zshrc

  # To load completions for each session, execute once:
  $ etcdctl completion zsh > "${fpath[1]}/_etcdctl"

  # You will need to start a new shell for this setup to take effect.

fish:

  $ etcdctl completion fish | source

  # To load completions for each session, execute once:
  $ etcdctl completion fish > ~/.config/fish/completions/etcdctl.fish

PowerShell:

  PS> etcdctl completion powershell | Out-String | Invoke-Expression

  # To load completions for every new session, run:
  PS> etcdctl completion powershell > etcdctl.ps1
  # and source this file from your PowerShell profile.
"#;
