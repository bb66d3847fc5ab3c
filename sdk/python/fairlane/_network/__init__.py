"""Carries calls to the cluster: settings, connections, HTTP, TLS, retries and failover."""
