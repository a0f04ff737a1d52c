//! Reduces a failing simulation's faults to a small subset that still fails, by delta debugging
//! (Zeller, Hildebrandt: "Simplifying and isolating failure-inducing input", 2002).

/// Tries to remove groups of items from `kept`, in ever smaller groups. A removal stays only if the
/// callback `fails` reports that the remaining items still cause the failure.
pub(crate) fn shrink<T: Clone + PartialEq, E>(
    mut kept: Vec<T>,
    mut fails: impl FnMut(&[T]) -> Result<bool, E>,
) -> Result<Vec<T>, E> {
    let mut part = kept.len().div_ceil(2);
    while part > 0 && !kept.is_empty() {
        let mut has_removed = false;
        for chunk in kept.clone().chunks(part) {
            let fewer: Vec<T> = kept
                .iter()
                .filter(|one| !chunk.contains(one))
                .cloned()
                .collect();
            if fails(&fewer)? {
                kept = fewer;
                has_removed = true;
            }
        }
        part = if has_removed {
            part.min(kept.len())
        } else {
            part / 2
        };
    }
    Ok(kept)
}
