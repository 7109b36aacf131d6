//! `#[boxed]` makes an `async fn` return a boxed future that is `Send`.
//!
//! ```text
//! #[boxed]
//! async fn read(&self, key: &str) -> Bytes { ... }
//! // becomes
//! fn read<'future>(&'future self, key: &'future str)
//!     -> Pin<Box<dyn Future<Output = Bytes> + Send + 'future>> { ... }
//! ```
//!
//! On a trait or an `impl` block it applies to every `async fn`, which makes the trait usable as
//! `dyn Trait`. On a function it also shortens the build: without it, every crate that awaits the
//! function compiles its body again, and all that it awaits.
//!
//! The crates `async-trait` and `async-recursion` do the same, but give each reference its own
//! lifetime and a `where` clause. Under such a clause the compiler does not cache its proofs that
//! types are `Send`, and repeats them for each function. Here all references share one lifetime.

use proc_macro::TokenStream;
use proc_macro2::TokenStream as Tokens;
use quote::{ToTokens as _, format_ident, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, FnArg, GenericParam, ImplItem, Item, Lifetime, Pat, ReceiverKind, ReturnType, Signature,
    TraitItem, TypeImplTrait, TypeReference, parse_macro_input, parse_quote,
};

/// Boxes the future of an `async fn`, or of each `async fn` in a trait or an `impl` block.
/// With `#[boxed(?Send)]` the future need not be `Send`.
#[proc_macro_attribute]
pub fn boxed(options: TokenStream, item: TokenStream) -> TokenStream {
    let send = options.is_empty().then(|| quote!(+ Send));
    let rewrite = |signature: &mut _, body: Option<&mut _>| rewrite(signature, body, send.as_ref());
    let mut item = parse_macro_input!(item as Item);
    match &mut item {
        Item::Fn(function) => rewrite(&mut function.sig, Some(&mut function.block)),
        Item::Impl(block) => {
            for item in &mut block.items {
                if let ImplItem::Fn(function) = item {
                    rewrite(&mut function.sig, Some(&mut function.block));
                }
            }
        }
        Item::Trait(block) => {
            for item in &mut block.items {
                if let TraitItem::Fn(function) = item {
                    rewrite(&mut function.sig, function.default.as_mut());
                }
            }
        }
        _ => return quote!(compile_error!("expected a function, a trait or an `impl`");).into(),
    }
    item.into_token_stream().into()
}

fn rewrite(signature: &mut Signature, body: Option<&mut Block>, send: Option<&Tokens>) {
    if signature.asyncness.take().is_none() {
        return;
    }
    share_lifetime(signature);
    let mut output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => (**output).clone(),
    };
    SharedLifetime.visit_type_mut(&mut output);
    signature.output = parse_quote! {
        -> ::std::pin::Pin<Box<dyn Future<Output = #output> #send + 'future>>
    };
    let Some(body) = body else { return };
    let arguments = move_arguments(signature);
    let statements = std::mem::take(&mut body.stmts);
    body.stmts = parse_quote! {
        Box::pin(async move {
            // Fixes the block's type, so that `?` and `return` convert to it.
            if let Some(output) = None::<#output> {
                #[allow(unreachable_code)]
                return output;
            }
            #(#arguments)*
            #(#statements)*
        })
    };
}

/// Declares `'future`, and makes every argument outlive it.
fn share_lifetime(signature: &mut Signature) {
    let generics = &mut signature.generics;
    for parameter in &mut generics.params {
        match parameter {
            GenericParam::Lifetime(it) => it.bounds.push(parse_quote!('future)),
            GenericParam::Type(it) => it.bounds.push(parse_quote!('future)),
            GenericParam::Const(_) => {}
        }
    }
    generics.params.insert(0, parse_quote!('future));
    for argument in &mut signature.inputs {
        match argument {
            FnArg::Typed(typed) => SharedLifetime.visit_type_mut(&mut typed.ty),
            FnArg::Receiver(receiver) => match &mut receiver.kind {
                ReceiverKind::Reference(_, lifetime, _) => {
                    lifetime.get_or_insert_with(|| parse_quote!('future));
                }
                ReceiverKind::Typed(_, ty) if matches!(**ty, syn::Type::Reference(_)) => {
                    SharedLifetime.visit_type_mut(ty);
                }
                _ => {
                    let predicates = &mut generics.make_where_clause().predicates;
                    predicates.push(parse_quote!(Self: 'future));
                }
            },
        }
    }
}

/// Returns statements that move all arguments into the future, even unused ones. They are then
/// dropped with the future, as those of an `async fn` are.
fn move_arguments(signature: &mut Signature) -> Vec<Tokens> {
    let arguments = signature.inputs.iter_mut().enumerate();
    let statement = |(index, argument): (usize, &mut FnArg)| match argument {
        FnArg::Receiver(receiver) => {
            let this = receiver.self_token;
            quote!(let _ = &#this;)
        }
        FnArg::Typed(typed) => {
            let name = match &*typed.pat {
                Pat::Ident(pattern) => pattern.ident.clone(),
                _ => format_ident!("__argument{index}"),
            };
            let pattern = std::mem::replace(&mut *typed.pat, parse_quote!(#name));
            match pattern {
                Pat::Ident(_) => quote!(let #pattern = #name;),
                _ => quote!(let #name = #name; let #pattern = #name;),
            }
        }
    };
    arguments.map(statement).collect()
}

/// Replaces the outermost elided lifetimes of a type with `'future`. Those behind a reference stay
/// elided, because the reference implies that they outlive it.
struct SharedLifetime;

impl VisitMut for SharedLifetime {
    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        let lifetime = reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        self.visit_lifetime_mut(lifetime);
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = parse_quote!('future);
        }
    }

    fn visit_type_impl_trait_mut(&mut self, bounds: &mut TypeImplTrait) {
        visit_mut::visit_type_impl_trait_mut(self, bounds);
        bounds.bounds.push(parse_quote!('future));
    }

    /// The elided lifetimes in `Fn(&T)` belong to each call of that function.
    fn visit_parenthesized_generic_arguments_mut(
        &mut self,
        _: &mut syn::ParenthesizedGenericArguments,
    ) {
    }
}
