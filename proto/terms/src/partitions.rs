//! Which partition a message belongs to, and how requests name a partition.
//!
//! Partition `k` of the namespace `shop` is addressed as `shop@k`. A request to plain `shop` names
//! no partition. Such a request goes to partition 0. It is refused if it concerns a whole
//! partitioned queue, because partition 0 holds only part of that queue.

/// Maximum partitions of a namespace, and of a queue.
pub const PARTITIONS_MAX: u32 = 1024;
/// Maximum distinct shards that the partitions of a namespace use.
pub const SHARDS_MAX: u32 = 64;
/// The reply to a request is stored under a KV key that starts with this.
pub const REPLY_PREFIX: &str = "reply/";

/// The partition of a key, as Kafka's Java client computes it.
///
/// ```
/// assert_eq!(quorate_terms::partitions::of_key(b"foobar", 9), 0);
/// ```
pub fn of_key(key: &[u8], partitions: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % partitions.max(1)
}

/// The partition of a message by its key, or else its id. `None` if it has neither.
pub fn of_message(key: &[u8], id: &str, partitions: u32) -> Option<u32> {
    [key, id.as_bytes()]
        .into_iter()
        .find(|it| !it.is_empty())
        .map(|it| of_key(it, partitions))
}

/// Builds the name by which a request addresses a partition, such as `shop@3`. An empty namespace
/// means `default`.
pub fn bind(namespace: &str, partition: u32) -> String {
    let name = split(namespace).0;
    format!(
        "{}@{partition}",
        if name.is_empty() { "default" } else { name }
    )
}

/// Splits `shop@3` into the namespace and the partition. The partition is `None` if the name has no
/// valid suffix.
pub fn split(namespace: &str) -> (&str, Option<u32>) {
    let parsed = namespace.split_once('@').and_then(|(name, digits)| {
        let is_canonical =
            digits == "0" || digits.starts_with(|first| ('1'..='9').contains(&first));
        let partition = digits
            .parse()
            .ok()
            .filter(|it| is_canonical && *it < PARTITIONS_MAX)?;
        (!name.is_empty()).then_some((name, Some(partition)))
    });
    parsed.unwrap_or((namespace, None))
}

/// The name under which a partition is stored. Partition 0 is the namespace itself.
pub fn stored(namespace: &str) -> &str {
    match split(namespace) {
        (name, Some(0)) => name,
        _ => namespace,
    }
}

/// MurmurHash2 with Kafka's seed.
fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let (words, rest) = data.as_chunks::<4>();
    let mut hash = 0x9747_b28c ^ data.len() as u32;
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (mixed ^ (mixed >> 24)).wrapping_mul(M);
    }
    if !rest.is_empty() {
        hash ^= rest
            .iter()
            .rev()
            .fold(0, |tail, byte| tail << 8 | u32::from(*byte));
        hash = hash.wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_key_hash_matches_kafkas_murmur2_test_vectors() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }

    #[test]
    fn partition_suffix_of_a_namespace_is_parsed_only_in_canonical_form() {
        assert_eq!(
            (split("shop@12"), split("shop@0")),
            (("shop", Some(12)), ("shop", Some(0)))
        );
        for other in [
            "shop",
            "shop@",
            "shop@01",
            "shop@+1",
            "shop@1024",
            "shop@1@2",
            "@1",
        ] {
            assert_eq!(split(other), (other, None));
        }
        assert_eq!(
            (bind("", 2), bind("shop@1", 3)),
            ("default@2".into(), "shop@3".into())
        );
        assert_eq!((stored("shop@0"), stored("shop@1")), ("shop", "shop@1"));
    }
}
