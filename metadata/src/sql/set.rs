//! Runs several commands in one PostgreSQL transaction, with one statement for what each would send alone.
//!
//! PostgreSQL's cost is in starting statements. So each command runs as a [`Member`], whose statements are collected
//! instead of sent. When all members wait, those with the same text become one statement over arrays (`merge.rs`).
//! Writes wait until no member has reads left, so PUTs and DELETEs take as many round trips together as one alone.
//!
//! Members must lock different keys. They see no less of each other than concurrent transactions do. There are no
//! savepoints: if one member fails, the caller must roll back.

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

/// Why a member keeps its set from committing.
pub(crate) enum Dropout {
    Failed(MetadataError),
    /// One of its statements has no form for sets.
    Unmergeable,
}

/// Returns the members that dropped out, by their index. An error is the whole transaction's.
pub(crate) async fn run<C: Send>(
    tx: &mut Tx<'_>,
    commands: &mut [C],
    apply: for<'a, 'c> fn(&'a mut C, &'a mut Tx<'c>) -> BoxFuture<'a, Result<()>>,
) -> Result<Vec<(usize, Dropout)>> {
    let (sender, mut requests) = mpsc::unbounded_channel();
    let mut running = FuturesUnordered::new();
    for (index, command) in commands.iter_mut().enumerate() {
        let member = Member::new(index, &sender);
        let mut tx = tx.on(Connection::Member(member));
        running.push(async move { (index, apply(command, &mut tx).await) });
    }
    let (mut reads, mut writes, mut dropouts) = (Vec::new(), Vec::new(), Vec::new());
    // They get no response, so their commands can't mistake it for the database's.
    let mut unmergeable = Vec::new();
    loop {
        while reads.len() + writes.len() + unmergeable.len() < running.len() {
            tokio::select! {
                Some((index, result)) = running.next() => {
                    dropouts.extend(result.err().map(|error| (index, Dropout::Failed(error))));
                }
                Some((index, request)) = requests.recv() => match request {
                    Request::Read(read) if read.is_mergeable() => reads.push(read),
                    Request::Write(write) if write.is_mergeable() => writes.push(write),
                    request => {
                        unmergeable.push(request);
                        dropouts.push((index, Dropout::Unmergeable));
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
