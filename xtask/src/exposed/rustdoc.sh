#!/bin/sh
# Cargo runs this script as rustdoc for `cargo xtask exposed`.

# The description of an example would replace that of a library with the same name.
case $* in *' --crate-type bin '*) exit 0 ;; esac

# A stable rustdoc writes JSON only with this variable. Cargo must not see it, or it would run the
# build scripts of some dependencies again, and compile all that depends on them.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@"
