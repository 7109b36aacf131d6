//! A map with one value per drive class of a region, looked up by the drives of a blob.

use std::collections::{BTreeMap, HashMap};

use holdfast_types::{Drive, DriveClass, DriveId, Placement};

/// One value per drive class.
#[derive(Debug)]
pub(crate) struct Pools<T> {
    classes: HashMap<DriveId, DriveClass>,
    values_by_class: BTreeMap<DriveClass, T>,
}

impl<T> Pools<T> {
    /// Calls `make` with the drives of each class.
    pub(crate) fn new(drives: &[Drive], make: impl Fn(&[Drive]) -> T) -> Self {
        let mut by_class: BTreeMap<DriveClass, Vec<Drive>> = BTreeMap::new();
        for drive in drives {
            let members = by_class.entry(drive.class.clone()).or_default();
            members.push(drive.clone());
        }
        let values_by_class = by_class.into_iter();
        Self {
            classes: drives.iter().map(|it| (it.id, it.class.clone())).collect(),
            values_by_class: values_by_class
                .map(|(class, drives)| (class, make(&drives)))
                .collect(),
        }
    }

    pub(crate) fn map<U>(self, change: impl Fn(T) -> U) -> Pools<U> {
        let values_by_class = self.values_by_class.into_iter();
        Pools {
            classes: self.classes,
            values_by_class: values_by_class
                .map(|(class, value)| (class, change(value)))
                .collect(),
        }
    }

    pub(crate) fn of(&self, placement: &Placement) -> Option<&T> {
        self.values_by_class.get(&self.class_of(placement))
    }

    pub(crate) fn of_mut(&mut self, placement: &Placement) -> Option<&mut T> {
        let class = self.class_of(placement);
        self.values_by_class.get_mut(&class)
    }

    pub(crate) fn of_drive_mut(&mut self, drive: DriveId) -> Option<&mut T> {
        self.values_by_class.get_mut(self.classes.get(&drive)?)
    }

    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = &T> {
        self.values_by_class.values()
    }

    fn class_of(&self, placement: &Placement) -> DriveClass {
        let drives = placement.drives.iter().flatten();
        DriveClass::of_blob(drives.filter_map(|drive| self.classes.get(drive)))
    }
}
