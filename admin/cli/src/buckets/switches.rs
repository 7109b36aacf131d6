//! `holdfast admin bucket SWITCH NAME on|off`: one subcommand for each row of [`SWITCHES`], such as
//! `streamed-uploads`.

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use holdfast_admin_api::buckets::switches::{SWITCHES, Switch};
use holdfast_admin_api::endpoint::ApiRequest;
use holdfast_admin_api::endpoint::route::DoneView;

/// A parsed subcommand, as the request that it sends.
#[derive(Debug)]
pub struct SwitchCommand(pub(super) ApiRequest<DoneView>);

impl Subcommand for SwitchCommand {
    fn augment_subcommands(parent: Command) -> Command {
        parent.subcommands(SWITCHES.iter().map(subcommand))
    }

    fn augment_subcommands_for_update(parent: Command) -> Command {
        Self::augment_subcommands(parent)
    }

    fn has_subcommand(name: &str) -> bool {
        find(name).is_some()
    }
}

impl FromArgMatches for SwitchCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let (switch, args) = matches
            .subcommand()
            .and_then(|(name, args)| Some((find(name)?, args)))
            .ok_or_else(|| clap::Error::new(ErrorKind::InvalidSubcommand))?;
        let value = |id| args.get_one::<String>(id).expect("it is required");
        Ok(Self((switch.request)(
            value("name"),
            value("state") == "on",
        )))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn subcommand(switch: &Switch) -> Command {
    let bucket = Arg::new("name").value_name("NAME").help("The bucket");
    let state = Arg::new("state")
        .value_name("STATE")
        .value_parser(["on", "off"])
        .help(switch.text.state_help);
    Command::new(switch.command())
        .about(switch.text.command_help)
        .args([bucket.required(true), state.required(true)])
}

fn find(command: &str) -> Option<&'static Switch> {
    SWITCHES.iter().find(|switch| switch.command() == command)
}
