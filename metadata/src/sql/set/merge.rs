//! One round trip of a set: merges the members' statements, and splits the results.
//!
//! A *set* is concurrent commands, its *members*, that share one PostgreSQL transaction. A
//! statement's *set form* takes arrays with one element per member.

use std::collections::BTreeMap;

use super::member::{OwnedStatement, OwnedValue, Waiting};
use crate::error::{MetadataError, Result};
use crate::sql::{Row, Statement, Tx, Value};

/// The order of statements within a round trip.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Shared locks are sorted by their values, so a bucket's lock comes before a master key's.
    SharedLocks,
    KeyLocks,
    Plain,
    AfterOthers,
}

/// A statement of one member.
struct MemberStatement<'w> {
    member: usize,
    position: usize,
    collected: &'w OwnedStatement,
}

/// The statements with the same set form, sorted by their values.
struct Group<'w> {
    set_sql: &'static str,
    uses: Vec<MemberStatement<'w>>,
}

/// Sends the reads as one message. Members with the same values, such as their bucket's name, share
/// the rows.
pub(super) async fn read(
    tx: &mut Tx<'_>,
    members: &[Waiting<Vec<Row>>],
) -> Result<Vec<Vec<Vec<Row>>>> {
    let groups = group(members, |read| match (read.is_lock, read.set_sql) {
        (true, _) => Phase::SharedLocks,
        (false, Some(_)) => Phase::KeyLocks,
        (false, None) => Phase::Plain,
    });
    let distinct = Vec::from_iter(groups.iter().map(Group::distinct));
    let arrays = Vec::from_iter(
        distinct
            .iter()
            .map(|it| columns(it.iter().map(|it| &it[0]))),
    );
    let mut statements = Vec::with_capacity(groups.len());
    for ((group, distinct), arrays) in groups.iter().zip(&distinct).zip(&arrays) {
        statements.push(match distinct.len() {
            1 => group.first().with(group.first().sql, arrays.concat()),
            _ => group.merged(arrays),
        });
    }
    let mut results = empty_results(members);
    for (rows, distinct) in tx
        .fetch_sequentially(&statements)
        .await?
        .into_iter()
        .zip(distinct)
    {
        for row in rows {
            let (uses, row) = match distinct[..] {
                [only] => (only, row),
                _ => (distinct[row.small::<usize>(0)? - 1], row.without(1)),
            };
            for it in uses {
                results[it.member][it.position].push(row.clone());
            }
        }
    }
    Ok(results)
}

/// Sends the writes as one statement. Its text depends only on the kinds of writes, so the
/// connection has usually prepared it already.
pub(super) async fn write(tx: &mut Tx<'_>, members: &[Waiting<u64>]) -> Result<Vec<Vec<u64>>> {
    let groups = group(members, |write| match write.comes_after {
        true => Phase::AfterOthers,
        false => Phase::Plain,
    });
    let arrays = Vec::from_iter(groups.iter().map(|it| columns(it.uses.iter())));
    let statements = Vec::from_iter(groups.iter().zip(&arrays).map(|it| it.0.merged(it.1)));
    if groups.iter().all(Group::has_same_expected_counts) && tx.try_buffer(&statements) {
        let assumed = |it: &OwnedStatement| it.statement.assumed_count();
        let assumed_counts = |it: &Waiting<u64>| it.statements.iter().map(assumed).collect();
        return Ok(members.iter().map(assumed_counts).collect());
    }
    let (_, row) = tx.send_combined(&statements).await?;
    let mut results = empty_results(members);
    let with_ids = groups.iter().filter(|it| it.first().id_column.is_some());
    for (group, column) in with_ids.zip(groups.len()..) {
        for id in row.bytes(column)?.chunks(ID_LEN) {
            let it = group.owner_of(id)?;
            results[it.member][it.position] += 1;
        }
    }
    Ok(results)
}

impl<'w> Group<'w> {
    fn first(&self) -> &Statement<'static> {
        &self.uses[0].collected.statement
    }

    /// Whether the merged statement can check the counts of all members.
    fn has_same_expected_counts(&self) -> bool {
        let count_requirement = |it: &Statement<'_>| (it.is_counted, it.expected);
        let first = count_requirement(self.first());
        self.uses
            .iter()
            .all(|it| count_requirement(&it.collected.statement) == first)
    }

    fn distinct(&self) -> Vec<&[MemberStatement<'w>]> {
        let is_same = |a: &MemberStatement<'_>, b: &MemberStatement<'_>| {
            a.collected.values == b.collected.values
        };
        self.uses.chunk_by(is_same).collect()
    }

    fn merged<'v>(&self, arrays: &'v [Vec<Value<'v>>]) -> Statement<'v> {
        let values = arrays.iter().map(|it| Value::Array(it)).collect();
        self.first().with(self.set_sql, values)
    }

    /// Returns the statement that changed a row with this id. Fails if that is ambiguous, and the
    /// members must then run separately.
    fn owner_of(&self, id: &[u8]) -> Result<&MemberStatement<'w>> {
        let has_id = |it: &&MemberStatement<'_>| matches!(&it.collected.values[0], OwnedValue::Bytes(Some(own)) if own == id);
        let mut owners = self.uses.iter().filter(has_id);
        match (owners.next(), owners.next()) {
            (Some(only), None) => Ok(only),
            _ => Err(MetadataError::conflict("two writes of a set have one id")),
        }
    }
}

/// Groups the members' statements by their set form, in the order of their phases.
fn group<R>(members: &[Waiting<R>], phase: fn(&Statement<'_>) -> Phase) -> Vec<Group<'_>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (member, waiting) in members.iter().enumerate() {
        for (position, collected) in waiting.statements.iter().enumerate() {
            let set_sql = collected.set_sql.expect("the member is mergeable");
            let uses = groups.entry((phase(&collected.statement), set_sql));
            uses.or_default().push(MemberStatement {
                member,
                position,
                collected,
            });
        }
    }
    let groups = groups.into_iter().map(|((_, set_sql), mut uses)| {
        uses.sort_by(|a, b| a.collected.values.cmp(&b.collected.values));
        Group { set_sql, uses }
    });
    groups.collect()
}

/// Transposes the statements' values into one array per placeholder.
fn columns<'u, 'w: 'u>(uses: impl Iterator<Item = &'u MemberStatement<'w>>) -> Vec<Vec<Value<'w>>> {
    let mut columns = Vec::new();
    for it in uses {
        columns.resize_with(it.collected.values.len(), Vec::new);
        for (column, value) in columns.iter_mut().zip(&it.collected.values) {
            column.push(value.borrowed());
        }
    }
    columns
}

fn empty_results<R: Clone + Default>(members: &[Waiting<R>]) -> Vec<Vec<R>> {
    let default_results = |it: &Waiting<R>| vec![R::default(); it.statements.len()];
    members.iter().map(default_results).collect()
}

const ID_LEN: usize = 16;
