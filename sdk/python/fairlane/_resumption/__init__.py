"""The machinery behind resumable jobs: steps, waits and their checkpoints."""
