//! Generates JSON order messages of varied lengths, the same in every run.

use std::fmt::Write as _;

/// The number of orders in the full-size workload.
pub const COUNT: usize = 100_000;

/// One order as a single line of JSON. Each number gives a different order.
pub fn order(number: u64) -> String {
    let mut rng = SplitMix64(number);
    let mut text = format!(
        r#"{{"order":{number},"customer":"c-{:05}","total_cents":{},"items":["#,
        rng.below(50_000),
        rng.below(1_000_000)
    );
    for item in 0..=rng.below(5) {
        let comma = if item == 0 { "" } else { "," };
        let sku = rng.below(1_000_000);
        let quantity = 1 + rng.below(9);
        write!(
            text,
            r#"{comma}{{"sku":"S{sku:06}","quantity":{quantity}}}"#
        )
        .expect("a string takes anything");
    }
    let note = "für Zoë — leave it at the door "
        .repeat(usize::try_from(rng.below(6)).expect("less than 6"));
    write!(text, r#"],"note":"{}"}}"#, note.trim_end()).expect("a string takes anything");
    text
}

/// Orders 1 to `count`, one per line.
pub fn file(count: usize) -> String {
    (1..=count as u64)
        .map(|number| order(number) + "\n")
        .collect()
}

/// A SplitMix64 pseudo-random generator.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }
}

#[test]
fn generated_sample_orders_are_unique_and_vary_in_length() {
    let orders: std::collections::BTreeSet<String> = (1..=1000).map(order).collect();
    let lengths: std::collections::BTreeSet<usize> = orders.iter().map(String::len).collect();
    assert_eq!(orders.len(), 1000);
    assert!(lengths.len() > 50, "{} lengths", lengths.len());
    assert!(
        orders
            .iter()
            .all(|order| serde_json::from_str::<serde_json::Value>(order).is_ok())
    );
}
