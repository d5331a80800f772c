"""Each rule of scripts/lib/compat.py must report its fault, and accept the correct form."""

import sys

import compat
import suite


def check(name, source):
    """The lint must report exactly the lines that end with `// wrong`."""
    marked = [number for number, line in enumerate(source.split("\n"), 1) if line.endswith("// wrong")]
    found = list(compat.violations({name: source}))
    assert [int(violation.split(":")[1]) for violation in found] == marked, found


def test_public_items_of_compat_are_deprecated():
    source = """
        #![allow(deprecated, reason = "they use each other")]
        #[deprecated(note = "use `New`; it has [more] {fields}")]
        #[derive(Clone)]
        pub struct Old<'a> { pub field: &'a [u8; 2] }
        impl<'a> Old<'a> {
            pub fn method(&self) -> char { '}' }
        }
        impl New {
            #[deprecated]
            pub async fn old() {}
            pub const fn forgotten() {} // wrong
        }
        pub const LIMIT: u8 = 1; // wrong
        pub(crate) fn helper() {}
        #[cfg(test)]
        mod tests { pub fn fixture() {} }
    """
    check("a/src/compat/old.rs", source)


def test_a_deprecated_module_covers_its_submodules():
    sources = {f"a/src/compat/{name}.rs": "pub fn old() {}" for name in ("outer/child", "inner/child", "other")}
    sources["a/src/compat/mod.rs"] = "#[deprecated]\npub mod outer;\npub mod inner;\npub mod other;"
    sources["a/src/compat/inner/mod.rs"] = "#![deprecated]\npub mod child;\npub fn old() {}"
    assert [violation.split(":")[0] for violation in compat.violations(sources)] == ["a/src/compat/other.rs"]


def test_nothing_else_is_deprecated():
    source = """
        /// Not #[deprecated].
        pub fn new() { let _ = r#"a " #[deprecated]"#; }
        #[deprecated = "use `new`"] // wrong
        pub fn old() {}
        pub enum Kind {
            New,
            #[cfg_attr(feature = "a", deprecated)] // wrong
            Old,
        }
    """
    check("a/src/lib.rs", source)
    check("a/src/old.rs", "#![deprecated] // wrong")


def test_only_re_exports_and_tests_silence_the_warning():
    source = """
        #![allow(warnings)] // wrong
        #[allow(deprecated)]
        mod compat;
        #[expect(deprecated, reason = "released paths")]
        pub use crate::{compat::{Old, old}};
        #[expect(deprecated)] // wrong
        use other::Old;
        fn run() {
            #[expect( // wrong
                unused, deprecated,
            )]
            let _ = old();
        }
        #[cfg(test)]
        mod tests {
            #[expect(deprecated)]
            fn old_is_kept() {}
        }
    """
    check("bench/src/main.rs", source)
    check("a/src/row_tests.rs", "#[expect(deprecated)]\nfn old_is_kept() {}")


def test_a_foreign_use_exempts_only_its_function():
    check("runtime/src/tls.rs", "#[expect(deprecated)]\nfn provider() {}\n#[expect(deprecated)] // wrong\nfn f() {}")


def test_the_helpers_of_compat_stay_there():
    check("a/src/lib.rs", "use crate::compat::helper; // wrong\nfn run() { compat::helper() } // wrong")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
