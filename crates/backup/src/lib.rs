//! The file of a backup: its entries, and its encryption with age.
