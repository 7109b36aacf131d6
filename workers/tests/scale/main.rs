//! Tests that the cost of maintenance depends on the affected data, not on the size of the store.
//!
//! The real workers run on a real PostgreSQL and simulated nodes, at two store sizes. The test
//! fails if the rows, statements or requests per unit of work grow. With `HOLDFAST_SCALE` set, it
//! is the benchmark that `tests/perf/scale` runs.
#![allow(clippy::unwrap_used)]

mod cost;
mod database;
mod far_region;
mod links;
mod load;
mod nodes;
mod phases;
mod pins;
mod store;

use load::Size;
use store::Store;

/// Sizes as `OBJECTS` or `OBJECTS:DRIVES`, separated by spaces.
const SIZES: &str = "HOLDFAST_SCALE";
const TEST_SIZES: &str = "1000:16 10000:160";
const OBJECTS_PER_DRIVE: usize = 10_000;
/// After one node is lost, the others must still have a drive for each fragment.
const FEWEST_NODES: usize = 8;

fn is_benchmark() -> bool {
    std::env::var_os(SIZES).is_some()
}

/// Parses the store sizes. All use the node count of the first, so that losing a node is comparable
/// work.
fn sizes() -> Vec<Size> {
    let text = std::env::var(SIZES).unwrap_or_else(|_| TEST_SIZES.to_owned());
    let number =
        |text: &str| -> usize { text.parse().expect("a size is OBJECTS or OBJECTS:DRIVES") };
    let mut sizes: Vec<Size> = Vec::new();
    for size in text.split_whitespace() {
        let (objects, drives) = match size.split_once(':') {
            Some((objects, drives)) => (number(objects), number(drives)),
            None => (number(size), number(size) / OBJECTS_PER_DRIVE),
        };
        let own = (drives / FEWEST_NODES).clamp(2, 10);
        let drives_per_node = sizes.first().map_or(own, |first| first.drives_per_node);
        sizes.push(Size {
            objects: objects.try_into().unwrap(),
            object_len: 4096,
            drives: (drives / drives_per_node).max(FEWEST_NODES) * drives_per_node,
            drives_per_node,
        });
    }
    sizes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cost_per_unit_grows_with_the_store() {
    compare_sizes(Store::run_all_phases).await;
}

async fn compare_sizes(phases: impl AsyncFn(&mut Store)) {
    let (mut smaller, mut faults) = (Vec::new(), Vec::new());
    for size in sizes() {
        println!(
            "\n{} objects on {} drives in {} nodes",
            size.objects,
            size.drives,
            size.nodes()
        );
        let Some(mut store) = Store::load(size).await else {
            return;
        };
        println!("{}", cost::HEADING);
        phases(&mut store).await;
        for (cost, smaller) in store.costs.iter().zip(&smaller) {
            faults.extend(cost.growth_since(smaller));
        }
        faults.extend(store.costs.iter().filter_map(cost::Cost::excess));
        smaller = store.costs;
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
