"""The web server for a listener's `paths`, built on twisted.web. A node without paths never imports it."""
