//! Rows that are processed together.

use crate::value::Datum;

/// Rows of equal width, stored one after another.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Batch {
    width: usize,
    /// Counted separately, because rows can have no columns.
    len: usize,
    values: Vec<Datum>,
}

impl Batch {
    /// An empty batch for rows of `width` columns.
    pub fn new(width: usize) -> Batch {
        Batch { width, len: 0, values: Vec::new() }
    }

    /// An empty batch with space for `rows` rows.
    pub fn with_capacity(width: usize, rows: usize) -> Batch {
        Batch { width, len: 0, values: Vec::with_capacity(width * rows) }
    }

    /// A batch of `len` rows whose values are stored one row after another.
    pub fn from_values(width: usize, len: usize, values: Vec<Datum>) -> Batch {
        assert_eq!(values.len(), len * width, "values of the wrong number");
        Batch { width, len, values }
    }

    /// The values of all rows, one row after another.
    pub fn values(&self) -> &[Datum] {
        &self.values
    }

    /// The number of columns.
    pub fn width(&self) -> usize {
        self.width
    }

    /// The number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The approximate memory of the rows in bytes. Takes time proportional to their number.
    pub fn bytes(&self) -> usize {
        self.values.iter().map(Datum::bytes).sum()
    }

    /// The row at `index`.
    #[inline]
    pub fn row(&self, index: usize) -> &[Datum] {
        &self.values[index * self.width..][..self.width]
    }

    /// The row at `index`, for changing it or taking its values.
    #[inline]
    pub fn row_mut(&mut self, index: usize) -> &mut [Datum] {
        &mut self.values[index * self.width..][..self.width]
    }

    /// All rows in order.
    pub fn rows(&self) -> impl ExactSizeIterator<Item = &[Datum]> + Clone {
        (0..self.len).map(|index| self.row(index))
    }

    /// Appends a row, which must have the batch's width.
    #[inline]
    pub fn push(&mut self, row: impl IntoIterator<Item = Datum>) {
        self.values.extend(row);
        self.len += 1;
        assert_eq!(self.values.len(), self.len * self.width, "a row of the wrong width");
    }

    /// Appends a row whose values may fail to compute.
    ///
    /// # Errors
    /// The first error of `row`; the batch is then unchanged.
    #[inline]
    pub fn try_push<E>(&mut self, row: impl IntoIterator<Item = Result<Datum, E>>) -> Result<(), E> {
        for value in row {
            match value {
                Ok(value) => self.values.push(value),
                Err(error) => {
                    self.values.truncate(self.len * self.width);
                    return Err(error);
                }
            }
        }
        self.push([]);
        Ok(())
    }

    /// Moves all rows of `other` to the end of this batch.
    pub fn append(&mut self, mut other: Batch) {
        assert_eq!(self.width, other.width, "batches of different widths");
        if self.values.capacity() == 0 {
            self.values = other.values;
        } else {
            self.values.append(&mut other.values);
        }
        self.len += other.len;
    }

    /// Keeps the first `len` rows.
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        self.values.truncate(self.len * self.width);
    }

    /// Removes and returns the rows from `at` on.
    #[must_use]
    pub fn split_off(&mut self, at: usize) -> Batch {
        let at = at.min(self.len);
        let rest =
            Batch { width: self.width, len: self.len - at, values: self.values.split_off(at * self.width) };
        self.len = at;
        rest
    }

    /// Keeps the rows for which `keep` returns true, in order.
    ///
    /// # Errors
    /// The first error of `keep`; the batch must then be discarded.
    pub fn retain<E>(&mut self, mut keep: impl FnMut(&[Datum]) -> Result<bool, E>) -> Result<(), E> {
        let (mut kept, width) = (0, self.width);
        for index in 0..self.len {
            if keep(self.row(index))? {
                if kept != index {
                    let (front, back) = self.values.split_at_mut(index * width);
                    front[kept * width..][..width].swap_with_slice(&mut back[..width]);
                }
                kept += 1;
            }
        }
        self.truncate(kept);
        Ok(())
    }
}
