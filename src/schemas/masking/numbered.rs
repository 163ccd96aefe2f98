//! A list of distinct values, for compilers that find their states as they go.

use std::collections::HashMap;
use std::hash::Hash;

/// Gives each distinct value a number: its index in `values`. It also serves as a work list: a loop
/// walks through `values` by index, and handling one value may append more.
pub(crate) struct Numbered<T> {
    pub(crate) values: Vec<T>,
    numbers: HashMap<T, usize>,
}

impl<T: Clone + Eq + Hash> Numbered<T> {
    pub(crate) fn new(values: Vec<T>) -> Self {
        Self { numbers: values.iter().cloned().zip(0..).collect(), values }
    }

    /// Returns the number of `value`, which is appended if it is new.
    pub(crate) fn number(&mut self, value: T) -> usize {
        *self.numbers.entry(value).or_insert_with_key(|value| {
            self.values.push(value.clone());
            self.values.len() - 1
        })
    }
}
