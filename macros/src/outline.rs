//! Moves the bodies of the methods that `async_trait` has expanded into inherent methods of the same type. Such a method has the form
//! `fn NAME<'life0, …, 'async_trait>(PARAMETERS) -> FUTURE where BOUNDS { BODY }`.
use crate::tokens::{code, find, group, is_group, is_lone, stream};
use proc_macro::{Delimiter, Group, Ident, TokenStream, TokenTree};

/// The lifetime of a method's future.
const LIFETIME: &str = "async_trait";

/// Returns `None` unless `block` implements a trait, and has an expanded method.
pub fn expand(block: TokenStream) -> Option<TokenStream> {
    let block = Vec::from_iter(block);
    let [head @ .., TokenTree::Group(items)] = &block[..] else { return None };
    let self_type = stream(&head[find(head, "for")? + 1..]);
    let items = Vec::from_iter(items.stream());
    let mut kept = TokenStream::new();
    let mut moved = TokenStream::new();
    for item in items.split_inclusive(|token| is_group(token, Delimiter::Brace) || is_lone(token, ';')) {
        let (caller, callee) = outline(item).unwrap_or_else(|| (stream(item), TokenStream::new()));
        kept.extend(caller);
        moved.extend(callee);
    }
    if moved.is_empty() {
        return None;
    }
    // The trait dictates the signatures.
    let inherent = code("#[allow(clippy::too_many_arguments, clippy::ptr_arg, clippy::needless_lifetimes)] impl");
    let [kept, moved] = [kept, moved].map(|items| group(Delimiter::Brace, items));
    Some(TokenStream::from_iter([stream(head), kept, inherent, self_type, moved]))
}

/// Returns the trait's method, which only calls the inherent one, and that method. `None` stands for any other kind of item.
fn outline(method: &[TokenTree]) -> Option<(TokenStream, TokenStream)> {
    find(method, LIFETIME)?;
    let name_at = find(method, "fn")? + 1;
    let name = format!("outlined_{}", method[name_at]);
    let parameters_at = method.iter().position(|token| is_group(token, Delimiter::Parenthesis))?;
    let [TokenTree::Group(parameters), result @ .., body] = &method[parameters_at..] else { return None };
    let (parameters, arguments) = name_parameters(parameters)?;
    let call = TokenStream::from_iter([code(&format!("Self::{name}")), arguments]);
    let caller = [stream(&method[..parameters_at]), parameters, stream(result), group(Delimiter::Brace, call)];
    let signature = with_one_lifetime(stream(&method[parameters_at..find(method, "where")?]));
    let callee = [stream(&method[..name_at]), code(&format!("{name}<'{LIFETIME}>")), signature, body.clone().into()];
    Some((TokenStream::from_iter(caller), TokenStream::from_iter(callee)))
}

/// Gives each parameter a new name, because it may be `_`. Returns the parameters, and the arguments that pass them on.
fn name_parameters(parameters: &Group) -> Option<(TokenStream, TokenStream)> {
    let mut tokens = Vec::from_iter(parameters.stream());
    let receiver = find(&tokens, "self")?;
    let mut arguments = TokenStream::from(tokens[receiver].clone());
    for at in receiver + 1..tokens.len() - 1 {
        if matches!(tokens[at], TokenTree::Ident(_)) && is_lone(&tokens[at + 1], ':') {
            tokens[at] = Ident::new(&format!("argument_{at}"), tokens[at].span()).into();
            arguments.extend([code(","), tokens[at].clone().into()]);
        }
    }
    Some((group(Delimiter::Parenthesis, stream(&tokens)), group(Delimiter::Parenthesis, arguments)))
}

/// Replaces `'life0`, `'life1` and so on with the lifetime of the future, which makes their bounds unnecessary.
fn with_one_lifetime(tokens: TokenStream) -> TokenStream {
    let is_numbered = |name: &Ident| name.to_string().strip_prefix("life").is_some_and(|n| n.parse::<u8>().is_ok());
    TokenStream::from_iter(tokens.into_iter().map(|token| match token {
        TokenTree::Ident(name) if is_numbered(&name) => Ident::new(LIFETIME, name.span()).into(),
        TokenTree::Group(inner) => Group::new(inner.delimiter(), with_one_lifetime(inner.stream())).into(),
        other => other,
    }))
}
