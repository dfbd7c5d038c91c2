//! The procedural macros of the workspace.
mod commit;
mod delegate;
mod outline;
mod tokens;

use proc_macro::TokenStream;

/// Expands to the commit that is being built as a `&str`, with `.dirty` appended if tracked files have changed. It is empty without
/// Git or a repository. The environment variable `ISTHMUS_COMMIT` overrides it.
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    commit::expand()
}

/// Uses its argument as the body of each method in an `impl` block that has only a signature. `METHOD` stands for the method's
/// name, and `ARGS` for its arguments after `self`, as in `#[delegate(self.inner.METHOD(ARGS).await)]`.
///
/// Put it above `#[async_trait]`. Such a method cannot be generic, and each of its parameters needs a name.
#[proc_macro_attribute]
pub fn delegate(template: TokenStream, block: TokenStream) -> TokenStream {
    let misplaced = r#"compile_error!("put this attribute on an impl block");"#;
    delegate::expand(&template, block).unwrap_or_else(|| tokens::code(misplaced))
}

/// Makes an `#[async_trait]` implementation compile faster, without changing its behaviour. Put it below that attribute.
///
/// `async_trait` adds lifetime bounds to each method, and under such bounds rustc does not cache its proofs that futures are `Send`.
/// Each method then proves it again for everything that it calls. This moves the bodies into methods without those bounds.
/// The type must belong to this crate. Neither it nor its async methods may be generic, or take closures that borrow.
#[proc_macro_attribute]
pub fn outline(_: TokenStream, block: TokenStream) -> TokenStream {
    let misplaced = r#"compile_error!("put this attribute between #[async_trait] and an impl with async methods");"#;
    outline::expand(block).unwrap_or_else(|| misplaced.parse().expect("the generated code is valid"))
}
