//! The tests have the real rustdoc describe two made-up crates: `outer` is public, and `inner` is
//! internal.

use std::process::Command;

use super::*;

fn exposed(inner: &str, outer: &str) -> Vec<Exposed> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let run = |command: &mut Command, name: &str| {
        command.args(["--edition=2024", "--crate-type=lib", "--out-dir"]).arg(dir.path());
        run_command(command.arg(dir.path().join(format!("{name}.rs")))).expect("valid code");
    };
    fs::write(dir.path().join("inner.rs"), inner).expect("the source is written");
    fs::write(dir.path().join("outer.rs"), outer).expect("the source is written");
    run(Command::new("rustc").args(["--emit=metadata", "--cap-lints=allow"]), "inner");
    let crates = ["inner", "outer"].map(|name| {
        let mut rustdoc = Command::new("rustdoc");
        rustdoc.env("RUSTC_BOOTSTRAP", "1").args(RUSTDOC_FLAGS.split_whitespace());
        run(rustdoc.args(["--extern=inner", "-L"]).arg(dir.path()), name);
        let json = fs::read(description(dir.path(), name)).expect("a description");
        (name.to_owned(), serde_json::from_slice(&json).expect("valid JSON"))
    });
    closure::exposed(&crates.into(), &["outer".to_owned()]).expect("complete descriptions")
}

/// The names of the exposed items without their crate, between spaces.
fn names(inner: &str, outer: &str) -> String {
    let exposed = exposed(inner, outer);
    let names: Vec<&str> = exposed.iter().map(|item| &item.name["inner::".len()..]).collect();
    names.join(" ")
}

/// Declares a struct for each of the letters.
fn structs(letters: &str) -> String {
    letters.chars().fold(String::new(), |code, letter| code + &format!("pub struct {letter};"))
}

#[test]
fn each_kind_of_declaration_exposes_its_types() {
    let outer = "
        use inner::*;
        pub struct Named { pub field: Option<Box<[A]>> }
        pub struct Tuple(u8, pub B);
        pub enum Enum { Tuple(C), Named { field: D } }
        impl Named {
            pub const CONSTANT: E = E;
            pub fn method(&self, _: impl Fn(&F)) -> impl Iterator<Item = G> { [].into_iter() }
        }
        impl From<H> for Tuple { fn from(_: H) -> Self { loop {} } }
        impl Iterator for Enum { type Item = I; fn next(&mut self) -> Option<Self::Item> { None } }
        pub trait Trait: Bound { fn method(&self) -> J; }
        pub type Alias = (K, u8);
        pub static STATIC: L = L;
        pub async fn function<T>() where T: AsRef<M> {}";
    let inner = structs("ABCDEFGHIJKLMZ") + "pub trait Bound {}";
    assert_eq!(names(&inner, outer), "A B Bound C D E F G H I J K L M");
}

#[test]
fn private_and_hidden_declarations_expose_nothing() {
    let outer = "
        use inner::*;
        pub struct Public { field: A, pub(crate) shared: A, #[doc(hidden)] pub hidden: A }
        impl Public {
            fn private(_: A) {}
            #[doc(hidden)] pub fn hidden(_: A) {}
            #[doc(hidden)] #[deprecated] pub fn deprecated(_: B) {}
        }
        struct Private;
        impl From<(Private, A)> for Public { fn from(_: (Private, A)) -> Self { loop {} } }
        impl Internal for Public { type Output = A; }
        mod private { pub fn function(_: inner::A) {} }
        #[doc(hidden)] pub use inner::A;";
    assert_eq!(names(&(structs("AB") + "pub trait Internal { type Output; }"), outer), "B");
}

#[test]
fn re_exports_expose_items_modules_and_crates() {
    let inner = "
        pub struct A;
        pub struct Z;
        pub mod whole { pub fn b() {} pub mod nested { pub struct C; pub use crate::whole; } }
        pub mod glob { pub struct D; struct Private; }";
    let outer = "pub use inner::{A as Renamed, glob::*, whole};";
    assert_eq!(names(inner, outer), "A glob::D whole::b whole::nested::C");
    for outer in ["pub use inner;", "pub extern crate inner;", "pub extern crate inner as other;"] {
        assert_eq!(names(inner, outer), "A Z glob::D whole::b whole::nested::C", "{outer}");
    }
}

#[test]
fn an_impl_counts_once_its_trait_and_its_type_are_exposed() {
    let inner = structs("ABYZ")
        + "pub trait Trait { type Output; }
           impl Trait for A { type Output = B; }
           impl Trait for Y { type Output = Z; }
           impl From<A> for Z { fn from(_: A) -> Self { Z } }";
    assert_eq!(names(&inner, "pub use inner::A;"), "A");
    assert_eq!(names(&inner, "pub use inner::{A, Trait};"), "A B Trait");
}

#[test]
fn the_route_shows_how_an_item_is_reached() {
    let inner = "
        mod private {
            pub struct State;
            impl State { pub fn part(&self) -> Part { loop {} } }
            pub struct Part { pub state: State }
        }
        pub use private::State;";
    let outer = "pub struct Member; impl Member { pub fn state() -> inner::State { loop {} } }";
    let exposed = exposed(inner, outer);
    let found: Vec<(&str, &str)> = exposed.iter().map(|item| (&*item.name, &*item.route)).collect();
    let expected = [
        ("inner::State", "outer::Member::state -> State"),
        ("inner::private::Part", "outer::Member::state -> State::part -> Part"),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_rename_passes_only_if_the_old_name_stays() {
    let list = format!("{HEADER}inner::Old\n");
    let outer = "pub fn function(_: inner::New) {}";
    for old in ["#[deprecated] pub type Old = New;", "#[deprecated] pub use New as Old;"] {
        let exposed = exposed(&format!("pub struct New; {old}"), outer);
        assert!(unlisted(&list, &exposed).is_empty(), "{old}");
        assert!(lost(&list, &exposed).is_empty(), "{old}");
        assert_eq!(updated(&list, &exposed), format!("{HEADER}inner::New\ninner::Old\n"));
    }

    let exposed = exposed("pub struct New;", outer);
    assert_eq!(unlisted(&list, &exposed)[0].name, "inner::New");
    assert_eq!(lost(&list, &exposed), ["inner::Old"]);
    assert_eq!(updated(&list, &exposed), format!("{HEADER}inner::New\n"));
}
