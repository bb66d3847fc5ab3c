"""The machinery behind Worker: sessions, leases, and running handlers in threads, event loops and processes."""
