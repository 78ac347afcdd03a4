"""Operations on whole directory trees: upload, download, comparison and sync."""
