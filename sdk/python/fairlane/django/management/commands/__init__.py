"""Django's management commands for Fairlane."""
