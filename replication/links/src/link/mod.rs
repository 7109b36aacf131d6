//! Replication to other buckets. `route` works off a route's queue, `visit` decides what a key needs, and `send` makes
//! the requests. The gateway's `receive` is the other end, where the destination is a Holdfast.

mod leased;
mod mirror;
mod route;
mod send;
mod visit;
