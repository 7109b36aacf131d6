//! Reports about regions, compared with what the regions really hold.
