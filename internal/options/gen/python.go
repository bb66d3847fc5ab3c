package main

import (
	"fmt"

	"github.com/fairlane-scheduler/fairlane/internal/options"
)

func python() string {
	var f file
	f.line(`# %s
# ruff: noqa: E501
# fmt: off
"""The options of jobs, schedules and queues: their types, and their places in the API's JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Literal, NamedTuple, Protocol, TypedDict

Duration = timedelta | float
"""A timedelta, or a number of seconds."""


class HasId(Protocol):
    """A job, a job handle or a batch."""

    @property
    def id(self) -> int: ...


JobRef = int | HasId
"""A job's ID, or an object that has one."""


class Option(NamedTuple):
    """How an option is sent: in which nested message ("" for none), under which name, and as what."""

    parent: str
    json: str
    unit: str
    words: Mapping[str, str] = {}
    unlimited: bool = False`, notice)

	job, schedule, queue := options.In(options.Job), where(options.Schedule, own), options.In(options.Queue)
	pythonType(&f, "Options(TypedDict", "Options for a job. Retry and timeout options that you omit are inherited from the queue, then from the cluster.", job, false)
	// A second type, so that code which reads options does not have to expect None.
	pythonType(&f, "OptionArguments(TypedDict", "Options as keyword arguments, where None is the same as omitting one.", job, true)
	pythonType(&f, "ScheduleOptions(OptionArguments", "Options for a schedule and for the jobs that it enqueues.", schedule, true)
	pythonType(&f, "QueueSettings(TypedDict", "Settings for a queue, including the defaults for its jobs.", queue, false)
	f.line("")
	pythonTable(&f, "JOB", job)
	pythonTable(&f, "SCHEDULE", schedule)
	pythonTable(&f, "QUEUE", queue)
	f.line("\n# The minimum and maximum of each job option: its value, its bytes or its entries.\nRANGES = {")
	for _, o := range job {
		if o.Max != 0 && o.Unit != options.Word {
			f.line("    %q: (%d, %d),", o.Name, o.Min, o.Max)
		}
	}
	f.line("}")
	f.line("\nOLD_NAMES = {")
	for _, o := range where(options.Job, renamed) {
		f.line("    %q: %q,", o.OldName, o.Name)
	}
	f.line("}")
	f.line("\nALIASES = {")
	for _, o := range job {
		for _, alias := range o.Aliases {
			f.line("    %q: %q,", alias, o.Name)
		}
	}
	f.line("}")
	return f.String()
}

func pythonType(f *file, head, doc string, list []options.Option, takesNone bool) {
	f.line("\n\nclass %s, total=False):\n    \"\"\"%s\"\"\"\n", head, doc)
	for _, o := range list {
		kind, doc := map[options.Unit]string{
			options.Count: "int", options.Duration: "Duration", options.Time: "datetime", options.Size: "int", options.Bool: "bool",
			options.Text: "str", options.Name: "str", options.Labels: "Mapping[str, str]", options.Amounts: "Mapping[str, int]",
			options.List: "str | Sequence[str]", options.JobID: "JobRef", options.JobIDs: "JobRef | Sequence[JobRef]",
		}[o.Unit], apiDoc(o)
		switch {
		case o.Unit == options.Word && o.Zero != "":
			kind = "Literal[" + quoted(append(o.Words(), "default"), ", ") + "]"
			doc += " The value ``default`` means " + o.Zero + "."
		case o.Unit == options.Word:
			kind = "Literal[" + quoted(o.Words(), ", ") + "]"
		case o.Unlimited:
			doc += " None means unlimited."
		}
		if takesNone || o.Unlimited {
			kind += " | None"
		}
		f.line("    %s: %s\n    \"\"\"%s\"\"\"", o.Name, kind, doc)
		if renamed(&o) {
			f.line("    %s: %s\n    \"\"\"Older name of ``%s``.\"\"\"", o.OldName, kind, o.Name)
		}
	}
}

func pythonTable(f *file, name string, list []options.Option) {
	f.line("\n%s = {", name)
	for _, o := range list {
		more := ""
		if o.Unit == options.Word {
			values := o.Descriptor().Enum().Values()
			for i, word := range o.Words() {
				more += fmt.Sprintf(", %q: %q", word, values.Get(i+1).Name())
			}
			if o.Zero != "" {
				more += fmt.Sprintf(`, "default": %q`, values.Get(0).Name())
			}
			more = ", {" + more[len(", "):] + "}"
		}
		if o.Unlimited {
			more = ", unlimited=True"
		}
		f.line("    %q: Option(%q, %q, %q%s),", o.Name, o.Parent(), o.Descriptor().JSONName(), unitNames[o.Unit], more)
	}
	f.line("}")
}
