package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// converter appends a cell as JSON.
type converter func(out []byte, cell string) ([]byte, error)

var converters = map[string]converter{
	"string": func(out []byte, cell string) ([]byte, error) { return appendString(out, cell), nil },
	"int":    orNull(appendInt),
	"float":  orNull(appendFloat),
	"bool":   orNull(appendBool),
	"json":   orNull(appendJSON),
}

var (
	// wholeNumber allows ".0", which pandas adds in a column with missing values. "1.000" could be a thousand.
	wholeNumber = regexp.MustCompile(`^(?:\+|(-))?0*(\d+)(?:\.0)?$`)
	decimal     = regexp.MustCompile(`^[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?$`)
)

// orNull reads a missing value, which R writes as NA, as null.
func orNull(convert converter) converter {
	return func(out []byte, cell string) ([]byte, error) {
		if cell = trim(cell); cell == "" || cell == "NA" {
			return append(out, "null"...), nil
		}
		return convert(out, cell)
	}
}

func appendInt(out []byte, cell string) ([]byte, error) {
	parts := wholeNumber.FindStringSubmatch(cell)
	if parts == nil {
		return nil, errors.New("expected a whole number such as 640, without separators or a unit")
	}
	return append(append(out, parts[1]...), parts[2]...), nil
}

func appendFloat(out []byte, cell string) ([]byte, error) {
	number, err := strconv.ParseFloat(cell, 64)
	if err != nil || !decimal.MatchString(cell) {
		return nil, errors.New("expected a finite number such as 7.5, with a decimal point and without other separators")
	}
	text, err := json.Marshal(number)
	return append(out, text...), err
}

func appendBool(out []byte, cell string) ([]byte, error) {
	switch strings.ToLower(cell) {
	case "true", "t", "yes", "1":
		return append(out, "true"...), nil
	case "false", "f", "no", "0":
		return append(out, "false"...), nil
	}
	return nil, errors.New("expected true, false, t, f, yes, no, 1 or 0")
}

func appendJSON(out []byte, cell string) ([]byte, error) {
	buffer := bytes.NewBuffer(out)
	if err := json.Compact(buffer, []byte(cell)); err != nil {
		return nil, fmt.Errorf("expected JSON, with double quotes around text: %w", err)
	}
	return buffer.Bytes(), nil
}

// setTypes chooses each column's converter.
func (t *table) setTypes() error {
	t.convert = slices.Repeat([]converter{converters["string"]}, len(t.names))
	for _, name := range slices.Sorted(maps.Keys(t.options.Types)) {
		column, convert := slices.Index(t.names, trim(name)), converters[strings.ToLower(trim(t.options.Types[name]))]
		switch {
		case column < 0 || trim(name) == "":
			return fmt.Errorf("--types: there is no column %q among %.60q%s", name, t.names[:min(30, len(t.names))], t.titleHint())
		case convert == nil:
			return fmt.Errorf("--types %s=%s: expected int, float, bool, json or string", name, t.options.Types[name])
		}
		t.convert[column] = convert
	}
	return nil
}
