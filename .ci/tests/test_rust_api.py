"""Moves a small library behind a facade, and injects breaks into it."""

import contextlib
import io
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from api_check import rust, rustdoc

# Each case is a module: its released code, a text in that, the replacement, and a part of the expected report.
BREAKS = [
    ("pub fn f() {}", "pub", "pub(crate)", "f: no longer fn()"),
    ("#[doc(hidden)] pub fn f(_: u8) {}", "u8", "u16", "now fn(u16)"),
    ("pub fn f() -> Option<u8> { None }", "u8", "i8", "now fn() -> std::option::Option<i8>"),
    ("pub fn f() {}", "fn", "async fn", "now fn() -> impl std::future::Future"),
    ("pub const fn f() {}", "const", "", "no longer callable in constants"),
    ("pub fn f<T>(_: T) {}", "<T>", "<T: Send>", "where T: std::marker::Send"),
    ("pub const C: u8 = 0;", "u8", "u16", "now const u16"),
    ("type A = u8; pub fn f(_: A) {}", "u8", "u16", "now fn(u16)"),
    ("pub struct S {}", "struct", "enum", "no longer struct"),
    ("pub struct S { pub a: u8 }", "u8", "u16", "now field u16"),
    ("pub struct S { pub a: u8 }", "u8", "u8, pub b: u8", "now exactly {a, b}"),
    ("pub struct S { pub a: u8 }", "u8", "u8, b: u8", "no longer exactly {a}"),
    ("pub struct S(pub u8);", "u8", "u8, u8", "no longer exactly (0)"),
    ("pub struct S;", "pub", "#[non_exhaustive] pub", "no longer exactly no fields"),
    ("pub struct S(u8);", "u8", "*const u8", "no longer implements std::marker::Send"),
    ("#[derive(Clone)] pub struct S;", "Clone", "Debug", "no longer implements std::clone::Clone"),
    ("pub struct S; impl S { pub fn f(&self) {} }", "&", "&mut ", "now fn(self: &mut "),
    ("pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }", "u8", "i8", "u8: no longer implements"),
    ("pub enum E { A }", "A", "A, #[doc(hidden)] B", "now exactly A | B"),
    ("pub enum E { A, B }", "A, B", "B, A", "no longer number 0"),
    ("pub enum E { A(u8) }", "u8", "u16", "now field u16"),
    ("#[non_exhaustive] pub enum E { A { a: u8 } }", "u8", "u8, b: u8", "now exactly {a, b}"),
    ("pub trait T {}", "{}", "{ fn f(&self); }", "now requires f"),
    ("pub trait T { fn f(&self) {} }", "{}", ";", "now requires f"),
    ("pub trait T {}", "T", "T: Send", "now supertraits (std::marker::Send)"),
    ("pub trait T {}", "{}", "{ fn f() {} }", "no longer dyn-compatible"),
    ("pub trait T { type A; } impl T for () { type A = u8; }", "u8", "i8", "now type = i8"),
    ("pub struct S; pub mod m { pub use super::S; }", "use super::", "struct ", "m::S: no longer is"),
    ("pub struct S; mod m { pub struct S; } pub fn f(_: S) {}", ": S", ": m::S", "now fn(?S)"),
    ("pub struct S; mod m { pub struct U(pub super::S); } pub fn f(_: m::U) {}", "super::S", "u8", "?U.0: no longer"),
]
HARMLESS = [
    ("pub async fn f() {}", "async fn f() {}", "fn f() -> impl Future<Output = ()> { async {} }"),
    ("pub fn f(a: u8) {}", "a:", "b:"),
    ("pub fn f<T: Send>(_: T) {}", ": Send>(_: T)", ">(_: T) where T: Send"),
    ("pub type A<T = u8> = Vec<T>; pub fn f(_: A) {}", ": A", ": Vec<u8>"),
    ("pub struct S; impl S { pub fn f() -> S { S } }", "-> S", "-> Self"),
    ("pub struct S; pub fn f(_: S) {}", "pub struct S;", "pub struct A; pub use A as S;"),
    ("pub struct S; pub fn f(_: S) {}", "pub struct S;", "mod m { pub struct S; } pub use m::*;"),
    ("mod m { pub struct V; } pub fn f(_: m::V) {}", "mod", "pub mod"),
    ("pub struct S { a: u8 }", "u8", "u16, pub b: u8"),
    ("#[non_exhaustive] pub enum E { A }", "A", "B, A"),
    ("pub trait T { fn f(&self); }", ";", "{} fn g(&self) {}"),
]
CASES = [case[:3] for case in BREAKS] + HARMLESS
PACKAGE = '[package]\nname = "{}"\nedition = "2024"\n[lib]\npath = "lib.rs"\n'


def modules(bodies: list[str]) -> str:
    return "#![allow(warnings)]" + "".join(f"pub mod case{n} {{ {body} }}\n" for n, body in enumerate(bodies))


def read(facade: str, inner: str) -> rustdoc.Workspace:
    with tempfile.TemporaryDirectory() as name, mock.patch.dict(os.environ, CARGO_TARGET_DIR=f"{name}/target"):
        os.environ["CARGO_TERM_QUIET"] = "true"
        root = Path(name)
        (root / "inner").mkdir()
        (root / "Cargo.toml").write_text(PACKAGE.format("facade") + '[workspace]\n[dependencies]\ninner.path = "inner"')
        (root / "inner/Cargo.toml").write_text(PACKAGE.format("inner"))
        (root / "lib.rs").write_text(facade)
        (root / "inner/lib.rs").write_text(inner)
        subprocess.check_call(["cargo", "generate-lockfile", "--offline"], cwd=root)
        with contextlib.redirect_stderr(io.StringIO()):
            return rustdoc.Workspace(rustdoc.document(root, ["facade"]))


class RustApi(unittest.TestCase):
    released: set[str]

    @classmethod
    def setUpClass(cls) -> None:
        cls.released = rust.describe(read(modules([code for code, _, _ in CASES]), ""), ["facade"])

    def behind_facade(self, bodies: list[str]) -> set[str]:
        facade = modules([f"pub use inner::case{n}::*;" for n in range(len(bodies))])
        return rust.describe(read(facade, modules(bodies)), ["facade"], self.released)

    def test_a_move_to_another_crate_changes_nothing(self) -> None:
        self.assertEqual(self.behind_facade([code for code, _, _ in CASES]), self.released)

    def test_injected_breaks_are_found_and_harmless_changes_are_not(self) -> None:
        current = self.behind_facade([code.replace(old, new) for code, old, new in CASES])
        found = set(rust.breaks(self.released, current))
        for number, case in enumerate(BREAKS):
            own = {each for each in found if f"case{number}::" in each}
            found -= own
            with self.subTest(case):
                self.assertIn(case[3], "\n".join(own))
        self.assertEqual(found, set())
