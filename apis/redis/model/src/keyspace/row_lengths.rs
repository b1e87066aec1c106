//! A Fenwick tree of the lengths of rows, which converts between rows and the indexes of their elements.

/// The lengths of a sequence of rows. Rows are numbered from 0.
#[derive(Debug, Clone, Default)]
pub(super) struct RowLengths {
    /// `sums[n - 1]` is the total length of the `span(n)` rows before row `n`.
    sums: Vec<usize>,
}

/// The lowest set bit of `end`.
fn span(end: usize) -> usize {
    end.isolate_lowest_one()
}

impl RowLengths {
    /// Replaces the rows from `first` on, in time proportional to their number.
    pub(super) fn replace_from(&mut self, first: usize, lengths: impl Iterator<Item = usize>) {
        self.sums.truncate(first);
        for length in lengths {
            let end = self.sums.len() + 1;
            let children = (0..end.trailing_zeros()).map(|bit| self.sums[end - (1 << bit) - 1]);
            self.sums.push(length + children.sum::<usize>());
        }
    }

    /// Changes the length of `row`. Does nothing if there is no such row.
    pub(super) fn add(&mut self, row: usize, change: isize) {
        let mut end = row + 1;
        while let Some(sum) = self.sums.get_mut(end - 1) {
            *sum = sum.wrapping_add_signed(change);
            end += span(end);
        }
    }

    /// The total length of the rows before `row`.
    pub(super) fn sum_before(&self, mut row: usize) -> usize {
        let mut sum = 0;
        while row > 0 {
            sum += self.sums[row - 1];
            row -= span(row);
        }
        sum
    }

    /// The row of the element at `index`, and the element's offset in it. Elements beyond the last row are counted as
    /// one further row.
    pub(super) fn find(&self, mut index: usize) -> (usize, usize) {
        let mut row = 0;
        for bit in (0..usize::BITS - self.sums.len().leading_zeros()).rev() {
            if let Some(sum) = self.sums.get(row + (1 << bit) - 1).filter(|sum| **sum <= index) {
                index -= sum;
                row += 1 << bit;
            }
        }
        (row, index)
    }
}
