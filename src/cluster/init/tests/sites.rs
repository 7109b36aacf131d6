use std::fs;

use holdfast_metadata::{DatabaseServer, PostgresUrl};

use super::{Out, THREE, page};
use crate::config::Config;

const EAST: &str = "e1=10.0.0.1,region=east e2=10.0.0.2,region=east e3=10.0.0.3,region=east";
const WEST: &str = "w1=10.0.1.1,region=west w2=10.0.1.2,region=west w3=10.0.1.3,region=west --drive /srv/a --drive /srv/b";
const WITNESS: &str = "x=10.0.2.1,witness";

fn read(out: &Out, path: &str) -> String {
    fs::read_to_string(out.at(path)).unwrap()
}

/// The planned servers, and the former ones in parentheses.
fn servers(out: &Out) -> String {
    let plan = out.plan();
    let names = plan.all_servers().into_iter().map(|it| match it.database {
        true => it.name.clone(),
        false => format!("({})", it.name),
    });
    names.collect::<Vec<_>>().join(" ")
}

/// The sites in a machine's `[metadata] servers`, which must match its URL.
fn listed_sites(out: &Out, machine: &str) -> Vec<String> {
    let folder = format!("machines/{machine}/etc/holdfast");
    let (config, _) = Config::read(&out.at(&format!("{folder}/holdfast.toml"))).unwrap();
    let environment = read(out, &format!("{folder}/environment"));
    let url = environment
        .lines()
        .find_map(|it| it.strip_prefix("HOLDFAST_METADATA_URL="));
    let url: PostgresUrl = url.unwrap().parse().unwrap();
    DatabaseServer::check(&config.metadata.servers, Some(&url)).unwrap();
    config
        .metadata
        .servers
        .iter()
        .map(|it| it.region.to_string())
        .collect()
}

#[test]
fn each_site_gets_one_server_and_the_witness_no_keys() {
    let out = Out::new();
    let text = out
        .init(&format!("{WITNESS} {EAST} {WEST} --leader west"))
        .unwrap();
    let page = page("several-sites.md");
    let table = page.split("```").find_map(|it| it.strip_prefix("text"));
    assert!(text.contains(table.unwrap()), "{text}");
    assert_eq!(servers(&out), "x e1 w1");
    assert_eq!(out.plan().region.as_str(), "east");
    assert_eq!(listed_sites(&out, "w2"), ["witness", "east", "west"]);
    for (name, priority) in [("w1", 3), ("e1", 2), ("x", 1)] {
        let patroni = read(
            &out,
            &format!("machines/{name}/etc/holdfast/database/patroni.yaml"),
        );
        assert!(patroni.contains(&format!("failover_priority: {priority}")));
    }
    for file in ["environment", "peers", "holdfast.toml"] {
        assert!(!out.at("machines/x/etc/holdfast").join(file).exists());
    }
    let files = out.files();
    out.init("").unwrap();
    assert_eq!(out.files(), files);
}

#[test]
fn two_sites_need_a_decision_until_a_third_is_added() {
    let out = Out::new();
    let text = out.init(&format!("{EAST} {WEST}")).unwrap();
    assert!(text.contains("a takeover needs your decision"), "{text}");
    let machine = text.lines().find(|it| it.starts_with(" one machine  "));
    assert!(machine.unwrap().contains("may stop"), "{text}");
    let north = "n1=10.0.3.1,region=north n2=10.0.3.2,region=north n3=10.0.3.3,region=north";
    let text = out.init(&format!("{north} --drive /srv/a")).unwrap();
    assert!(
        !text.contains("takeover") && !text.contains("--finish"),
        "{text}"
    );
    assert_eq!(servers(&out), "e1 w1 n1");
    out.init("--layout west=3+3").unwrap();
    let file = read(&out, "machines/e1/etc/holdfast/cluster.toml");
    assert!(
        file.contains(r#"["east", "west=3+3", "north=copies:3"]"#),
        "{file}"
    );
}

#[test]
fn a_plan_of_an_earlier_release_grows_and_keeps_its_secrets() {
    let out = Out::new();
    out.init(THREE).unwrap();
    let mut old: toml::Table = toml::from_str(&read(&out, "plan.toml")).unwrap();
    old.remove("server_changes").unwrap();
    for machine in old["machine"].as_array_mut().unwrap() {
        machine.as_table_mut().unwrap().remove("region").unwrap();
    }
    fs::write(out.at("plan.toml"), old.to_string()).unwrap();
    let before = out.files();

    let text = out.init(&format!("{WEST} {WITNESS}")).unwrap();
    assert!(text.contains("m2/install.sh --finish"), "{text}");
    assert_eq!(servers(&out), "m1 w1 x (m2) (m3)");
    assert_eq!(listed_sites(&out, "m2"), ["us-east-1", "west", "witness"]);
    let after = out.files();
    for (path, text) in before
        .iter()
        .filter(|it| it.0.starts_with(out.at("database")))
    {
        assert!(after[path].starts_with(text), "{}", path.display());
    }
    let (keys, _) = before[&out.at("environment")].split_once('@').unwrap();
    assert!(read(&out, "environment").starts_with(keys));
    out.init(&format!("{WEST} {WITNESS}")).unwrap();
    assert_eq!(out.files(), after);
}

#[test]
fn servers_of_one_region_are_added_replaced_and_removed() {
    let out = Out::new();
    out.init(THREE).unwrap();
    out.refuses("m1=10.0.0.1,no-database", "three database servers");
    for (line, expected) in [
        (
            "m4=10.0.0.4,database --drive /srv/a --drive /srv/b",
            "m1 m2 m3 m4",
        ),
        ("m1=10.0.0.1,no-database", "m2 m3 m4 (m1)"),
        ("--remove m2", "m1 m3 m4 (m2)"),
    ] {
        out.init(line).unwrap();
        assert_eq!(servers(&out), expected);
        assert!(listed_sites(&out, "m1").is_empty());
    }
    assert!(read(&out, "environment").contains(".pem&application_name=holdfast-3\n"));
    assert!(read(&out, "machines/m2/machine.sh").contains("runs_holdfast=false\nis_server=false"));
}

#[test]
fn sites_as_zones_lose_nothing_only_if_zones_are_protected() {
    let out = Out::new();
    out.refuses(&format!("{THREE} --protect zone"), "needs three zones");
    let machines = [1, 2, 3, 4, 5, 6].map(|at| format!("m{at}=10.0.0.{at},zone=z{}", at % 3));
    let first = machines.join(" ") + " --drive /srv/a --drive /srv/b --drive /srv/c";
    for (line, protect, writes, loss) in [
        (
            first.as_str(),
            "node",
            "continue",
            "recent writes may be lost",
        ),
        ("--protect zone", "zone", "may stop", "nothing is lost"),
        ("--layout 6+6", "zone", "continue", "nothing is lost"),
    ] {
        let text = out.init(line).unwrap();
        let row = text.lines().find(|it| it.starts_with(" one zone  "));
        let expected = format!("continue  {writes}  {loss}");
        assert!(row.unwrap().ends_with(&expected), "{text}");
        let file = read(&out, "machines/m1/etc/holdfast/cluster.toml");
        assert!(file.contains(&format!("protect = \"{protect}\"")), "{file}");
    }
}

#[test]
fn unsafe_sites_are_refused() {
    let out = Out::new();
    out.refuses(&format!("{THREE} {WITNESS}"), "needs two regions");
    let all = format!("{EAST} {WEST} {WITNESS}");
    out.refuses(
        &format!("{all} --database postgres://u:p@db/h"),
        "your own database",
    );
    out.init(&all).unwrap();
    for (line, reason) in [
        ("y=10.0.2.2,witness", "--remove x"),
        ("y=10.0.2.2,region=witness", "NAME=IP,witness"),
        ("y=10.0.2.2,region=west,witness", "a site of its own"),
        ("x=10.0.2.1,drive=/srv/a", "omit its drives"),
        ("x=10.0.2.1,no-database", "exactly one"),
        ("e1=10.0.0.1,database e2=10.0.0.2,database", "exactly one"),
        ("e1=10.0.0.1,region=west", "can't change"),
        ("e4=10.0.0.4 --drive /srv/a", "e4=10.0.0.4,region=NAME"),
        ("--remove w3", "has only w1 and w2"),
        ("--remove x x=10.0.2.2,witness", "another name and address"),
        ("--remove x y=10.0.2.1,witness", "another name and address"),
        (
            "--remove x e2=10.0.0.2,database w2=10.0.1.2,database",
            "two steps",
        ),
        ("--leader north", "no machine is in the region north"),
        ("--layout north=2+2", "no machine is in the region north"),
        ("--layout west=8+3", "Use --layout west=2+2"),
    ] {
        out.refuses(line, reason);
    }
}

#[test]
fn a_growth_is_corrected_before_it_is_installed() {
    let out = Out::new();
    out.init(THREE).unwrap();
    out.init(&WEST.replace("west", "wset")).unwrap();
    let certificate = read(&out, "database/w1.cert.pem");
    out.refuses(WEST, "add --remove w1");
    let again = format!("--remove w1 --remove w2 --remove w3 {WEST}");
    out.refuses(&again, "add --forget w1");
    out.refuses("--forget m1", "is a planned database server");
    out.refuses("--forget w2", "no former database server");
    out.init(&format!("{again} --forget w1")).unwrap();
    assert_ne!(read(&out, "database/w1.cert.pem"), certificate);

    let text = out.init(WITNESS).unwrap();
    assert!(text.contains("m2/install.sh --finish"), "{text}");
    assert_eq!(servers(&out), "m1 w1 x (m2) (m3)");
    assert_eq!(listed_sites(&out, "m2"), ["us-east-1", "west", "witness"]);
}
