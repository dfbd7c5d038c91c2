//! Gives a body to each method of an `impl` block that has only a signature.
use crate::tokens::{code, find, group, is_group, is_lone, stream};
use proc_macro::{Delimiter, TokenStream, TokenTree};

/// Returns `None` unless `block` ends with a group of items.
pub fn expand(template: &TokenStream, block: TokenStream) -> Option<TokenStream> {
    let block = Vec::from_iter(block);
    let [head @ .., TokenTree::Group(items)] = &block[..] else { return None };
    let items = Vec::from_iter(items.stream());
    let mut defined = TokenStream::new();
    for item in items.split_inclusive(|token| is_group(token, Delimiter::Brace) || is_lone(token, ';')) {
        defined.extend(define(item, template).unwrap_or_else(|| stream(item)));
    }
    Some(TokenStream::from_iter([stream(head), group(Delimiter::Brace, defined)]))
}

/// Returns `None` unless `item` has the form `fn NAME(PARAMETERS) …;`.
fn define(item: &[TokenTree], template: &TokenStream) -> Option<TokenStream> {
    let (_, signature) = item.split_last().filter(|(end, _)| is_lone(end, ';'))?;
    let [name, TokenTree::Group(parameters), ..] = &signature[find(signature, "fn")? + 1..] else { return None };
    let parameters = Vec::from_iter(parameters.stream());
    let mut arguments = TokenStream::new();
    for pair in parameters.windows(2) {
        if matches!(&pair[0], TokenTree::Ident(word) if word.to_string() != "self") && is_lone(&pair[1], ':') {
            arguments.extend([stream(&pair[..1]), code(",")]);
        }
    }
    let body = fill(template.clone(), name, &arguments);
    Some(TokenStream::from_iter([stream(signature), group(Delimiter::Brace, body)]))
}

fn fill(template: TokenStream, name: &TokenTree, arguments: &TokenStream) -> TokenStream {
    TokenStream::from_iter(template.into_iter().map(|token| match token {
        TokenTree::Ident(word) if word.to_string() == "METHOD" => TokenStream::from(name.clone()),
        TokenTree::Ident(word) if word.to_string() == "ARGS" => arguments.clone(),
        TokenTree::Group(inner) => group(inner.delimiter(), fill(inner.stream(), name, arguments)),
        other => TokenStream::from(other),
    }))
}
