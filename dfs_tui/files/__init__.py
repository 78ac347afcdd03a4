"""The dashboard's Files view: browse the cluster's files and folders, preview them, and manage their versions."""
