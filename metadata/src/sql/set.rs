//! Runs a *set* of commands in one PostgreSQL transaction, and merges their similar statements.
//!
//! Most of PostgreSQL's cost is in starting statements. Each command therefore runs as a
//! [`Member`], whose statements are collected instead of sent. When all members are waiting,
//! statements with the same text become one statement over arrays (`merge.rs`). Writes wait until
//! no member has reads left, so a set of PUTs and DELETEs takes as many round trips as a single
//! command.
//!
//! Members must lock different keys. They see at least as much of each other as concurrent
//! transactions do. There are no savepoints, so the caller must roll back if one member fails.

mod member;
mod merge;
pub(crate) mod shared;
mod text;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;

pub(crate) use self::member::Member;
use self::member::{Request, Waiting};
pub(super) use self::text::of_read;
use super::{Connection, Tx};
use crate::error::{MetadataError, Result};

/// The reason why a member prevents its set from committing.
pub(crate) enum MemberFailure {
    Failed(MetadataError),
    /// One of the member's statements can't be merged.
    Unmergeable,
}

/// Runs the commands as a set, and returns the members that dropped out, with their indexes. An
/// error applies to the whole transaction.
pub(crate) async fn run<C: Send>(
    tx: &mut Tx<'_>,
    commands: &mut [C],
    apply: for<'a, 'c> fn(&'a mut C, &'a mut Tx<'c>) -> BoxFuture<'a, Result<()>>,
) -> Result<Vec<(usize, MemberFailure)>> {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let mut running = FuturesUnordered::new();
    for (index, command) in commands.iter_mut().enumerate() {
        let member = Member::new(index, &sender);
        let mut tx = tx.on(Connection::Member(member));
        running.push(async move { (index, apply(command, &mut tx).await) });
    }
    let (mut reads, mut writes, mut dropouts) = (Vec::new(), Vec::new(), Vec::new());
    // The requests that can't be merged. They are kept without a response, which leaves their
    // commands waiting. A command could mistake an error response for a result from the database.
    let mut unmergeable = Vec::new();
    loop {
        while reads.len() + writes.len() + unmergeable.len() < running.len() {
            tokio::select! {
                Some((index, result)) = running.next() => {
                    dropouts.extend(result.err().map(|error| (index, MemberFailure::Failed(error))));
                }
                Some((index, request)) = requests.recv() => match request {
                    Request::Read(read) if read.is_mergeable() => reads.push(read),
                    Request::Write(write) if write.is_mergeable() => writes.push(write),
                    request => {
                        unmergeable.push(request);
                        dropouts.push((index, MemberFailure::Unmergeable));
                    }
                },
            }
        }
        if !reads.is_empty() {
            let rows = merge::read(tx, &reads).await?;
            respond(&mut reads, rows);
        } else if !writes.is_empty() && dropouts.is_empty() {
            let counts = merge::write(tx, &writes).await?;
            respond(&mut writes, counts);
        } else {
            return Ok(dropouts);
        }
    }
}

fn respond<R>(waiting: &mut Vec<Waiting<R>>, results: Vec<Vec<R>>) {
    for (member, results) in waiting.drain(..).zip(results) {
        member.respond(results);
    }
}
