"""Generic widgets that do not depend on the cluster: text, tables, input fields and dialogs."""
