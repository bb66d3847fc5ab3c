package schedulefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fairlane-scheduler/fairlane/client"
	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/input"
	"github.com/fairlane-scheduler/fairlane/internal/options"
)

// Values are what TOML has (string, int64, float64, bool, time.Time, []any, map[string]any) or what a flag gives. Each reader's error says
// what would be right.

// readOption reads a value in the form that Option.Set takes.
func readOption(o options.Option, v any) (any, error) {
	switch o.Unit {
	case options.Count:
		if n, ok := v.(int64); ok && o.Descriptor().Kind() != protoreflect.Int32Kind {
			return n, nil
		}
		return readNumber(v)
	case options.Duration:
		d, err := readDuration(v)
		return d.Milliseconds(), err
	case options.Size:
		size, err := readMemory(v)
		return int64(size), err
	case options.Bool:
		return readTruth(v)
	case options.Word:
		word, err := readOneOf(v, o.Words()...)
		return int64(slices.Index(o.Words(), word) + 1), err
	case options.Labels:
		return readLabels(v)
	case options.Amounts:
		return readAmounts(v)
	case options.List:
		return readList(v)
	}
	return readText(v)
}

func readText(v any) (string, error) {
	if text, ok := v.(string); ok {
		return text, nil
	}
	return "", errors.New(`expected a quoted string`)
}

func readNumber(v any) (int64, error) {
	n, ok := v.(int64)
	switch {
	case !ok:
		return 0, errors.New("expected an integer")
	case n < math.MinInt32 || n > math.MaxInt32:
		return 0, fmt.Errorf("expected an integer from %d to %d", math.MinInt32, math.MaxInt32)
	}
	return n, nil
}

func readTruth(v any) (bool, error) {
	if b, ok := v.(bool); ok {
		return b, nil
	}
	return false, errors.New("expected true or false")
}

func readOneOf(v any, words ...string) (string, error) {
	text, _ := v.(string)
	for _, word := range words {
		if text == word {
			return word, nil
		}
	}
	last := len(words) - 1
	return "", fmt.Errorf("expected %s or %q", strings.Join(quoted(words[:last]), ", "), words[last])
}

func quoted(words []string) (out []string) {
	for _, word := range words {
		out = append(out, strconv.Quote(word))
	}
	return out
}

// readDuration of whole milliseconds: "90s", "1h30m", "2d", "1w".
func readDuration(v any) (time.Duration, error) {
	text, ok := v.(string)
	if !ok {
		return 0, errors.New(`expected a quoted duration, such as "90s", "10m", "1h30m" or "2d"`)
	}
	d, err := input.Duration(text)
	if err == nil && d%time.Millisecond != 0 {
		err = errors.New("expected a whole number of milliseconds")
	}
	return d, err
}

// readGrace is a duration or "unlimited".
func readGrace(v any) (time.Duration, error) {
	if v == "unlimited" {
		return fairlane.Unlimited, nil
	}
	d, err := readDuration(v)
	if err != nil {
		return 0, fmt.Errorf(`%w; or "unlimited"`, err)
	}
	if d == 0 {
		return 0, errors.New(`expected at least "1ms", or "unlimited"; omit it to use the default, the longer of one minute and one period`)
	}
	return d, nil
}

// readTime of TOML, with an offset or by the clock in the schedule's zone, or its text.
func readTime(v any) (input.Time, error) {
	switch v := v.(type) {
	case time.Time:
		return input.ParseTime(v.Format(time.RFC3339Nano))
	case string:
		return input.ParseTime(v)
	case fmt.Stringer: // a date, or one with a time of day, without an offset
		return input.ParseTime(v.String())
	}
	return input.ParseTime("")
}

// readMemory in the units of lanes, or in bytes: "512MiB".
func readMemory(v any) (uint64, error) {
	text, ok := v.(string)
	if !ok {
		return 0, errors.New(`expected a quoted size, such as "512MiB"`)
	}
	return input.Size(text)
}

func readLabels(v any) (map[string]string, error) {
	if labels, ok := v.(map[string]string); ok {
		return labels, nil
	}
	table, ok := v.(map[string]any)
	out := map[string]string{}
	for name, value := range table {
		text, is := value.(string)
		out[name], ok = text, ok && is
	}
	if !ok {
		return nil, errors.New(`expected a table of strings, such as { team = "voice" }`)
	}
	return out, nil
}

func readAmounts(v any) (map[string]uint32, error) {
	if amounts, ok := v.(input.Amounts); ok {
		return amounts, nil
	}
	want := errors.New(`expected a table of whole numbers, such as { gpu = 1 }`)
	table, ok := v.(map[string]any)
	if !ok {
		return nil, want
	}
	out := input.Amounts{}
	for _, name := range slices.Sorted(maps.Keys(table)) {
		count, ok := table[name].(int64)
		if !ok {
			return nil, want
		}
		if err := out.Add(name, count); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// readList reads a list of strings, or a single string as a list of one. It sorts the entries as the
// cluster does, so that their order is not a change.
func readList(v any) (entries []string, err error) {
	if list, ok := v.(input.List); ok {
		return slices.Sorted(slices.Values(list)), nil
	}
	list, ok := v.([]any)
	if !ok {
		list = []any{v}
	}
	for _, one := range list {
		text, _ := one.(string)
		if text == "" {
			return nil, errors.New(`expected a list of non-empty strings, such as ["llm", "site:example.org"]`)
		}
		entries = append(entries, text)
	}
	slices.Sort(entries)
	return entries, nil
}

// readPayload: text that is JSON is sent as it is, other text as bytes, unless it was meant to be JSON; anything else as the JSON that says the same.
// Keys are sorted, so that the same file always gives the same bytes.
func readPayload(v any) (any, error) {
	if text, ok := v.(string); ok {
		payload, isJSON, err := input.Payload([]byte(text))
		switch {
		case err != nil:
			return nil, fmt.Errorf("the string looks like JSON but is invalid: %w. Correct it, or use payload_base64 to send it unchanged", err)
		case isJSON:
			return json.RawMessage(payload), nil
		}
		return fairlane.Raw(payload), nil
	}
	out, err := json.Marshal(jsonValue(v))
	if err != nil {
		return nil, errors.New("JSON cannot represent inf or nan")
	}
	return json.RawMessage(out), nil
}

// jsonValue turns times into text, as TOML writes them.
func jsonValue(v any) any {
	switch v := v.(type) {
	case map[string]any:
		out := make(map[string]any, len(v))
		for key, value := range v {
			out[key] = jsonValue(value)
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i, value := range v {
			out[i] = jsonValue(value)
		}
		return out
	case time.Time:
		return v.Format(time.RFC3339Nano)
	case fmt.Stringer: // a date or a time of day without a zone
		return v.String()
	}
	return v
}

// shown is a value as a file would say it, for errors.
func shown(v any) string {
	switch v := v.(type) {
	case string:
		return strconv.Quote(v)
	case map[string]any, map[string]string:
		return "{...}"
	case []any:
		return "[...]"
	case time.Time:
		return v.Format(time.RFC3339Nano)
	}
	return fmt.Sprint(v)
}
