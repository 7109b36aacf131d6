//! A database or a drive that went back in time.
