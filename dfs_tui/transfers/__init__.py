"""Uploads and downloads in the dashboard: their dialogs, drag and drop, and the Transfers view."""
