use std::fs;

use super::*;

/// A machine with the package's configuration in `etc` and its store in `var`.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        let data = machine.at("var");
        let config = format!("cluster.data = {data:?}\nadmin.listen = '0.0.0.0:7001'\n");
        machine.write("etc/holdfast.toml", &config);
        machine
    }

    fn at(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.at(path).parent().unwrap()).unwrap();
        fs::write(self.at(path), text).unwrap();
    }

    fn add_store(&self, folder: &str, access_key: &str) {
        let text = format!("export {ACCESS_KEY}='{access_key}'\nexport {SECRET_KEY}='{SECRET}'\n");
        self.write(&format!("{folder}/root-key.env"), &text);
    }

    fn local<'a>(&self, args: &'a ConnectionArgs, variables: &str) -> anyhow::Result<Local<'a>> {
        let variables = assignments(&variables.replace(' ', "\n"));
        Local::from_sources(
            args,
            variables,
            &self.at("etc/holdfast.toml"),
            self.at("here"),
        )
    }

    fn key(&self, args: &ConnectionArgs, variables: &str) -> String {
        match self.local(args, variables).and_then(|it| it.credentials()) {
            Ok(found) => found.key.access_key,
            Err(error) => format!("{error:#}"),
        }
    }
}

const SECRET: &str = "a-secret-that-is-long-enough";
const OF_AWS: &str = "AWS_ACCESS_KEY_ID=AWSKEY AWS_SECRET_ACCESS_KEY=s";
const OF_HOLDFAST: &str = "HOLDFAST_ACCESS_KEY=OWNKEY HOLDFAST_SECRET_KEY=s";

#[test]
fn each_source_of_a_key_wins_over_the_later_ones() {
    let (machine, none) = (Machine::new(), ConnectionArgs::default());
    let refused = machine.key(&none, "");
    assert!(
        refused.contains("var/root-key.env does not exist"),
        "{refused}"
    );
    let temporary = machine.key(&none, &format!("{OF_AWS} AWS_SESSION_TOKEN=t"));
    assert_eq!(temporary, "AWSKEY");
    assert_eq!(machine.key(&none, OF_AWS), "AWSKEY");
    machine.add_store("var", "PACKAGEDKEY");
    assert_eq!(machine.key(&none, OF_AWS), "PACKAGEDKEY");
    assert_eq!(machine.key(&none, "AWS_ACCESS_KEY_ID=half"), "PACKAGEDKEY");
    machine.write(
        "etc/environment",
        "HOLDFAST_ACCESS_KEY=SERVICEKEY\nHOLDFAST_SECRET_KEY=s",
    );
    assert_eq!(machine.key(&none, OF_AWS), "SERVICEKEY");
    machine.add_store("here", "DEFAULTKEY");
    assert_eq!(machine.key(&none, OF_AWS), "DEFAULTKEY");
    let mut args = ConnectionArgs {
        config: Some(machine.at("etc/holdfast.toml")),
        ..ConnectionArgs::default()
    };
    assert_eq!(machine.key(&args, OF_AWS), "SERVICEKEY");
    machine.add_store("named", "NAMEDKEY");
    args.data = Some(machine.at("named"));
    assert_eq!(machine.key(&args, OF_AWS), "NAMEDKEY");
    assert_eq!(machine.key(&args, OF_HOLDFAST), "OWNKEY");
}

#[test]
fn a_named_data_folder_never_leads_to_the_package() {
    let machine = Machine::new();
    machine.add_store("var", "PACKAGEDKEY");
    let args = ConnectionArgs {
        data: Some(machine.at("misspelt")),
        ..ConnectionArgs::default()
    };
    assert!(machine.key(&args, "").starts_with("no key to sign with"));
    let (url, _) = machine.local(&args, "").unwrap().listener(|_| false);
    assert_eq!(url, "http://127.0.0.1:9001");
}

#[test]
fn the_endpoint_is_the_packages_unless_another_server_is_meant() {
    let (machine, none) = (Machine::new(), ConnectionArgs::default());
    let url = |variables, is_open| {
        let local = machine.local(&none, variables).unwrap();
        local.listener(|_| is_open).0
    };
    assert_eq!(url("", true), "http://127.0.0.1:7001");
    assert_eq!(url(OF_HOLDFAST, false), "http://127.0.0.1:7001");
    assert_eq!(url(OF_HOLDFAST, true), "http://127.0.0.1:9001");
    machine.write(
        "etc/environment",
        "HOLDFAST_ADMIN_LISTEN=[::]:7002\nHOLDFAST_TLS_CERT=/c",
    );
    assert_eq!(url("", false), "https://127.0.0.1:7002");
    machine.add_store("here", "DEFAULTKEY");
    assert_eq!(url("", false), "http://127.0.0.1:9001");
}

#[test]
fn a_missing_configuration_is_an_error_only_if_the_flag_names_it() {
    let machine = Machine::new();
    let args = ConnectionArgs {
        config: Some("/absent.toml".into()),
        ..ConnectionArgs::default()
    };
    assert!(
        machine
            .key(&args, OF_HOLDFAST)
            .starts_with("can't read /absent.toml")
    );
    let variables = format!("{OF_HOLDFAST} HOLDFAST_CONFIG=/absent.toml");
    assert_eq!(machine.key(&args, &variables), "OWNKEY");
}

#[test]
fn the_environment_file_is_read_as_systemd_reads_it() {
    let text = "\u{feff}A=1\r\n#B=2\n C = 'x\\y=' \nD=\"q\\\"\\n\"\nE=a\\ b\nF=1\nF=\n";
    let variables = assignments(&holdfast_runtime::decode_text(text.as_bytes()).unwrap());
    let value = |name: &str| variables.get(name).map(String::as_str);
    assert_eq!(
        ["A", "B", "C", "D", "E", "F"].map(value),
        [
            Some("1"),
            None,
            Some("x\\y="),
            Some("q\"\\n"),
            Some("a b"),
            None
        ]
    );
}
