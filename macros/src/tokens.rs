//! Searches and builds token streams.
use proc_macro::{Delimiter, Group, Spacing, TokenStream, TokenTree};

pub fn find(tokens: &[TokenTree], word: &str) -> Option<usize> {
    tokens.iter().position(|token| matches!(token, TokenTree::Ident(name) if name.to_string() == word))
}

pub fn is_group(token: &TokenTree, delimiter: Delimiter) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == delimiter)
}

pub fn is_lone(token: &TokenTree, sign: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if *punct == sign && punct.spacing() == Spacing::Alone)
}

pub fn stream(tokens: &[TokenTree]) -> TokenStream {
    tokens.iter().cloned().collect()
}

pub fn group(delimiter: Delimiter, tokens: TokenStream) -> TokenStream {
    TokenTree::from(Group::new(delimiter, tokens)).into()
}

pub fn code(text: &str) -> TokenStream {
    text.parse().expect("the generated code is valid")
}
