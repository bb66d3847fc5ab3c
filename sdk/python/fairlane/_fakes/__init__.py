"""The in-memory stand-ins for a cluster, behind the fake clients and a task that is called directly."""
