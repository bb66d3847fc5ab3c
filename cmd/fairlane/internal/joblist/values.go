package joblist

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/fsm"
	"github.com/fairlane-scheduler/fairlane/scheduler"
)

const validUnits = "times take ns, us, ms, s, m, h or d, and memory takes B, KiB, MiB or GiB"

// CenturyMs is beyond any run time or Unix time, so a larger number has the wrong unit.
const CenturyMs = 100 * 365 * 24 * 3600 * 1000

var (
	millisPer = map[string]float64{
		"ns": 1e-6, "us": 1e-3, "ms": 1, "millis": 1, "milliseconds": 1, "s": 1e3, "sec": 1e3, "secs": 1e3, "seconds": 1e3,
		"m": 6e4, "min": 6e4, "mins": 6e4, "minutes": 6e4, "h": 36e5, "hours": 36e5, "d": 864e5, "days": 864e5,
	}
	// Schedulers that write MB mean MiB.
	bytesPer = map[string]float64{"b": 1, "bytes": 1, "kib": 1 << 10, "kb": 1 << 10, "mib": 1 << 20, "mb": 1 << 20, "gib": 1 << 30, "gb": 1 << 30}
	// clockTime matches a duration as Slurm, pandas and PostgreSQL write it.
	clockTime = regexp.MustCompile(`^(?:(\d+)(?:-| days?,? ))?(\d+):([0-5]\d):([0-5]\d(?:\.\d+)?)$`)
	// shortSize matches a size as Slurm and Kubernetes write it.
	shortSize = regexp.MustCompile(`^([\d.]+) ?([kmg])i?b?$`)
	// hourOffset matches the end of a PostgreSQL timestamp.
	hourOffset = regexp.MustCompile(`:[\d.]+[-+]\d\d$`)
)

// set reads a cell that is not empty.
func (d *draft) set(c column, text string) (err error) {
	switch c.field {
	case "arrival":
		d.ArrivalMs, err = instant(text, c.unit)
	case "start":
		d.startMs, err = instant(text, c.unit)
	case "end":
		d.endMs, err = instant(text, c.unit)
	case "run":
		d.RunMs, err = duration(text, c.unit)
	case "user":
		d.User = text
	case "affinity":
		d.Affinity = text
	case "queue":
		d.Queue = text
		if !scheduler.ValidQueueName(text) {
			err = errors.New("expected a queue name, such as gpu_jobs")
		}
	case "memory":
		d.MemoryBytes, err = size(text, c.unit)
	case "cost":
		d.Cost = new(int64)
		*d.Cost, err = whole(text, fsm.MaxAmount)
	case "needs":
		err = d.setNeeds(text)
	default:
		err = d.need(strings.TrimPrefix(c.field, needsPrefix), text)
	}
	return err
}

// setNeeds reads gpu=1,nic=2 or a JSON object.
func (d *draft) setNeeds(text string) error {
	var counts map[string]cell
	if json.Unmarshal([]byte(text), &counts) != nil {
		counts = map[string]cell{}
		for pair := range strings.SplitSeq(text, ",") {
			name, count, ok := strings.Cut(strings.TrimSpace(pair), "=")
			if !ok || counts[name] != "" {
				return errors.New("expected each resource once, as in gpu=1,nic=2. For a plain count, pass --field needs.RESOURCE=COLUMN")
			}
			counts[name] = cell(count)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if err := d.need(name, string(counts[name])); err != nil {
			return err
		}
	}
	return nil
}

func (d *draft) need(resource, text string) error {
	count, err := whole(text, math.MaxInt32)
	if err != nil || count == 0 {
		return err
	}
	return d.needs.Add(resource, count)
}

func number(text string) (float64, bool) {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		return 0, false
	}
	return n, true
}

func whole(text string, limit int64) (int64, error) {
	n, ok := number(text)
	if !ok || n < 0 || n > float64(limit) || n != math.Trunc(n) {
		return 0, fmt.Errorf("write a whole number from 0 to %d", limit)
	}
	return int64(n), nil
}

var errDuration = errors.New("expected a number such as 1234.5, or a duration such as 1h30m or 01:30:00")

func duration(text, unit string) (int64, error) {
	n, plain := number(text)
	if !plain {
		d, err := input.Duration(clockTime.ReplaceAllString(text, "0${1}d${2}h${3}m${4}s"))
		if err != nil {
			return 0, errDuration
		}
		n, unit = float64(d), "ns"
	}
	switch ms := math.Round(n * millisPer[unit]); {
	case n < 0:
		return 0, errors.New("a time cannot be negative")
	case ms > CenturyMs:
		return 0, errors.New("that is more than 100 years, so check the unit, which --field FIELD=COLUMN:UNIT sets")
	default:
		return int64(ms), nil
	}
}

// instant reads a timestamp, in UTC unless it has a zone, or the time since any fixed origin.
func instant(text, unit string) (int64, error) {
	if ms, err := duration(text, unit); !errors.Is(err, errDuration) {
		return ms, err
	}
	if hourOffset.MatchString(text) {
		text += ":00"
	}
	for _, zoned := range []string{text + "Z", text} {
		if t, err := input.ParseTime(zoned); err == nil {
			at, err := t.In("UTC", false)
			return at.UnixMilli(), err
		}
	}
	return 0, errors.New("expected a number such as 1234.5, or a timestamp such as 2026-12-24T18:00:00Z")
}

func size(text, unit string) (uint64, error) {
	if parts := shortSize.FindStringSubmatch(strings.ToLower(text)); parts != nil {
		text, unit = parts[1], parts[2]+"ib"
	}
	n, plain := number(text)
	if bytes := math.Ceil(n * bytesPer[unit]); plain && n >= 0 && bytes <= fsm.MaxMemoryBytes {
		return uint64(bytes), nil
	}
	return input.Size(text)
}
