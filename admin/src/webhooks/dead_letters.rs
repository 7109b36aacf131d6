//! Handlers that list, retry and discard dead letters, which are events that a webhook refused.
//!
//! A retry request is durable once it is acknowledged. The delivery worker reads it from the
//! metadata, even after a restart.

use holdfast_admin_api::api;
use holdfast_admin_api::webhooks::dead_letters::{
    DeadLetterView, DeadLettersView, LettersAsked, LettersDoneView,
};
use holdfast_metadata::events::{DeadLetter, LetterSelection};
use holdfast_metadata::model::ChangeCursor;

use crate::http::access::{Caller, has_all_rights};
use crate::http::error::AdminError;
use crate::http::route::{Call, Reply, handlers, page_limit};
use crate::state::Admin;

handlers!(Admin: list, retry, discard);

/// Lists one page of dead letters: `?after=ID&limit=N`.
async fn list(admin: &Admin, call: &Call<api::ListDeadLetters>) -> Reply<DeadLettersView> {
    let after = call.params.after.clone().map(|id| cursor(&id));
    let after = after.transpose()?.unwrap_or_default();
    let limit = page_limit(call.params.limit.as_deref(), PAGE, MAX_PAGE)?;
    let webhook = admin.webhook(&call.params.webhook).await?.consumer();
    let found = admin
        .metadata
        .dead_letters_after(&webhook, after, limit)
        .await?;
    let last = found.last().filter(|_| found.len() == limit);
    Ok(DeadLettersView {
        next: last.map(|last| id(last.cursor)),
        dead_letters: views(admin, call.caller()?, found).await?,
    })
}

pub(super) async fn views(
    admin: &Admin,
    caller: &Caller,
    letters: Vec<DeadLetter>,
) -> Reply<Vec<DeadLetterView>> {
    let mut filter = caller.key_filter(&admin.metadata);
    let may_read_objects = has_all_rights(&caller.identity);
    let mut views: Vec<_> = letters.into_iter().map(dead_letter_view).collect();
    for it in &mut views {
        // JSON escapes the quotes in a key, so only the field of MinIO's format matches.
        if !may_read_objects && it.body.contains(r#""userMetadata":"#) {
            HIDDEN_BODY.clone_into(&mut it.body);
        }
        filter
            .hide(&it.bucket, [&mut it.key, &mut it.reason, &mut it.body])
            .await?;
    }
    Ok(views)
}

async fn retry(admin: &Admin, call: &Call<api::RetryDeadLetters>) -> Reply<LettersDoneView> {
    let name = call.params.webhook.as_str();
    let webhook = admin.webhook(name).await?.consumer();
    let selection = selected_letters(&call.body()?)?;
    let letters = admin
        .metadata
        .retry_dead_letters(&webhook, selection)
        .await?;
    tracing::info!(
        webhook = name,
        letters,
        "queued dead letters for redelivery"
    );
    letters_done(name, letters)
}

async fn discard(admin: &Admin, call: &Call<api::DiscardDeadLetters>) -> Reply<LettersDoneView> {
    let name = call.params.webhook.as_str();
    let webhook = admin.webhook(name).await?.consumer();
    let selection = selected_letters(&call.body()?)?;
    let letters = admin
        .metadata
        .discard_dead_letters(&webhook, selection)
        .await?;
    tracing::info!(webhook = name, letters, "discarded dead letters");
    letters_done(name, letters)
}

fn letters_done(webhook: &str, letters: u64) -> Reply<LettersDoneView> {
    Ok(LettersDoneView {
        webhook: webhook.to_owned(),
        letters,
    })
}

fn dead_letter_view(letter: DeadLetter) -> DeadLetterView {
    DeadLetterView {
        id: id(letter.cursor),
        bucket: letter.bucket_name,
        key: String::from_utf8_lossy(&letter.key).into_owned(),
        event: letter.event,
        reason: letter.reason,
        at_ms: letter.at_ms,
        asked_ms: letter.asked_ms,
        body: letter.body,
    }
}

/// Returns the dead letters that a request selects. It must name some or select all explicitly: an
/// empty list is an error.
fn selected_letters(request: &LettersAsked) -> Result<LetterSelection, AdminError> {
    match (request.all, request.letters.as_slice()) {
        (true, []) => Ok(LetterSelection::After(ChangeCursor::default())),
        (false, [_, ..]) if request.letters.len() <= MAX_PAGE => {
            let cursors = request.letters.iter().map(|id| cursor(id));
            Ok(LetterSelection::AtPositions(
                cursors.collect::<Result<_, _>>()?,
            ))
        }
        _ => Err(AdminError::invalid(format!(
            "name 1 to {MAX_PAGE} dead letters, or select all"
        ))),
    }
}

/// Returns a dead letter's id, which is the position of its change in the change log.
fn id(cursor: ChangeCursor) -> String {
    format!("{}-{}", cursor.transaction, cursor.number)
}

fn cursor(id: &str) -> Result<ChangeCursor, AdminError> {
    let number = |text: &str| {
        text.parse()
            .ok()
            .filter(|n: &u64| i64::try_from(*n).is_ok())
    };
    id.split_once('-')
        .and_then(|(transaction, position)| {
            Some(ChangeCursor {
                transaction: number(transaction)?,
                number: number(position)?,
            })
        })
        .ok_or_else(|| AdminError::invalid(format!("`{id}` is not a dead letter id such as 0-17")))
}

const HIDDEN_BODY: &str = "(hidden: an object's metadata needs a key with all rights)";
/// Default number of dead letters per page.
const PAGE: usize = 100;
/// Maximum number of dead letters per request.
const MAX_PAGE: usize = 1000;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_dead_letter_id_is_its_change_log_position() {
        let place = ChangeCursor {
            transaction: 3,
            number: 17,
        };
        assert_eq!(id(place), "3-17");
        assert_eq!(cursor("3-17"), Ok(place));
        for bad in [
            "",
            "3",
            "-",
            "3-",
            "-3",
            "a-b",
            "3-17-1",
            "3-99999999999999999999",
        ] {
            assert_eq!(cursor(bad).unwrap_err().status, 400, "{bad}");
        }
    }

    #[test]
    fn an_empty_selection_is_rejected() {
        let start = ChangeCursor::default();
        let selected_letters = |body: &str| {
            serde_json::from_str(body)
                .ok()
                .map(|request| selected_letters(&request))
        };
        assert_eq!(
            selected_letters(r#"{"all": true}"#),
            Some(Ok(LetterSelection::After(start)))
        );
        let one = selected_letters(r#"{"letters": ["0-1"]}"#);
        assert_matches!(one, Some(Ok(LetterSelection::AtPositions(selection))) if selection.len() == 1);
        let many = format!("{{\"letters\": [{}\"0-1\"]}}", "\"0-1\",".repeat(MAX_PAGE));
        for bad in [
            "",
            "{}",
            r#"{"letters": []}"#,
            r#"{"all": false}"#,
            r#"{"all": true, "letters": ["0-1"]}"#,
            r#"{"letters": ["x"]}"#,
            r#"{"every": true}"#,
            &many,
        ] {
            assert!(!matches!(selected_letters(bad), Some(Ok(_))), "{bad}");
        }
    }
}
