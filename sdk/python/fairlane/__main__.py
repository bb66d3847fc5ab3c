"""The command line of the package: ``python -m fairlane worker``."""

import argparse
import sys

from ._workers import _command, _flags


def main() -> int:
    """Run the command, and return its exit status."""
    parser = argparse.ArgumentParser(prog="python -m fairlane", allow_abbrev=False)
    worker = parser.add_subparsers(dest="command", required=True).add_parser(
        "worker",
        help="run the tasks of an application",
        description="Run the tasks that the given modules define or import. SIGTERM starts a graceful shutdown.",
        epilog="example: python -m fairlane worker app.tasks --lanes default:4",
        allow_abbrev=False,
    )
    worker.add_argument("modules", nargs="+", metavar="MODULE", help="a module such as app.tasks, or a package with all its modules")
    worker.add_argument("--client", metavar="MODULE:NAME", help="your application's Client, or a function that returns it")
    worker.add_argument("-e", "--endpoints", metavar="ADDRESSES", help="API addresses, separated by commas (default: FAIRLANE_ENDPOINTS)")
    _flags.add_flags(worker)
    flags = parser.parse_args()
    if flags.client and flags.endpoints is not None:
        worker.error("--endpoints cannot be used with --client, which has its own endpoints")
    return _command.run(flags, _command.Application(tuple(flags.modules), flags.client, flags.endpoints))


if __name__ == "__main__":
    sys.exit(main())
