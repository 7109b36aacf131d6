//! Dead letters: events that their webhook rejected.

mod commands;
mod methods;
mod queries;
