//! Server startup: resolves the settings, and creates or opens the store before anything is served.
//! Also has the code that opens a stopped store for inspection.

mod banner;
pub(crate) mod buckets;
mod changes;
mod data_folder;
mod database;
pub(crate) mod drives;
pub(crate) mod first_start;
pub(crate) mod inspect;
pub(crate) mod journal;
pub(crate) mod lifecycle_day;
mod machine;
pub(crate) mod prepare;
pub(crate) mod process;
pub(crate) mod relocation;
pub(crate) mod root_key;
mod run_record;
mod s3_settings;
mod settings;
pub(crate) mod stop;

pub(crate) use self::banner::Banner;
pub(crate) use self::data_folder::{DataFolder, has_store, ignore_in_git, root_key_file};
pub(crate) use self::first_start::{check_plan, cluster_of};
pub(crate) use self::journal::read_only_file_stores;
pub(crate) use self::machine::clock::MachineClock;
pub(crate) use self::prepare::{PreparedStore, prepare};
pub(crate) use self::root_key::{ACCESS_KEY, SECRET_KEY, read as read_root_key};
pub(crate) use self::run_record::RunRecord;
pub(crate) use self::s3_settings::S3Settings;
pub(crate) use self::settings::{RequestedSettings, Settings};
