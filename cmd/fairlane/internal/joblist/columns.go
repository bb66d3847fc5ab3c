package joblist

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/fairlane-scheduler/fairlane/scheduler"
)

// needsPrefix starts a field that has the count of one resource.
const needsPrefix = "needs."

// listedColumns is how many column names a message has at most.
const listedColumns = 30

// usualNames match each field's column names, in lower case and without punctuation or a unit.
var usualNames = map[string]*regexp.Regexp{
	"arrival":   regexp.MustCompile(`^(at|timestamp|(arrival|arrived?|submit|submitted|submission|created?|creation|enqueued?)(at|time)?)$`),
	"run":       regexp.MustCompile(`^(duration|(run|elapsed|exec|execution)(time)?)$`),
	"start":     regexp.MustCompile(`^(start|started)(at|time)?$`),
	"end":       regexp.MustCompile(`^(end|ended|finish|finished)(at|time)?$`),
	"user":      regexp.MustCompile(`^(user|tenant|owner)(id|name)?$`),
	"needs":     regexp.MustCompile(`^needs$`),
	"needs.gpu": regexp.MustCompile(`^(n|num)?gpus?(num|count)?$`),
	"memory":    regexp.MustCompile(`^(mem|memory)$`),
	"cost":      regexp.MustCompile(`^(cost|tokens)$`),
	"queue":     regexp.MustCompile(`^queue$`),
	"affinity":  regexp.MustCompile(`^(affinity|model)$`),
}

var (
	thousands = regexp.MustCompile(`^[1-9]\d{0,2}\.\d{3}$`)
	wordStart = regexp.MustCompile(`(\p{Ll}{2})(\p{Lu})`)
	word      = regexp.MustCompile(`[\pL\d]+`)
)

// column is where a field is read from.
type column struct {
	field, name string
	unit        string // of plain numbers; "" if unknown
}

func (c column) isTime() bool {
	return c.field == "arrival" || c.field == "run" || c.field == "start" || c.field == "end"
}

// units returns the units of the field, or nil if it has none.
func (c column) units() map[string]float64 {
	if c.isTime() {
		return millisPer
	}
	if c.field == "memory" {
		return bytesPer
	}
	return nil
}

// splitName separates a name such as "Run time (s)" into runtime and s.
func (c column) splitName() (base, unit string) {
	words := word.FindAllString(strings.ToLower(wordStart.ReplaceAllString(c.name, "$1 $2")), -1)
	if last := len(words) - 1; last > 0 && c.units()[words[last]] != 0 {
		words, unit = words[:last], words[last]
	}
	return strings.Join(words, ""), unit
}

func (c column) String() string {
	return strings.TrimSuffix(c.field+"="+c.name+":"+c.unit, ":")
}

// flag returns the flag that selects the column, quoted for a shell.
func (c column) flag() string {
	return "--field '" + strings.ReplaceAll(c.String(), "'", `'\''`) + "'"
}

func (c column) ignoreHint() string {
	if c.isTime() {
		return ""
	}
	return ", or ignore the column with --field " + c.field + "="
}

// columns assigns a file's columns to fields. In JSON, a column can first appear in any row.
type columns struct {
	used []column
	// closed has the fields for which no column is looked for.
	closed map[string]bool
	seen   map[string]bool
}

func newColumns(flags []string) (*columns, error) {
	c := &columns{closed: map[string]bool{}, seen: map[string]bool{}}
	for _, flag := range flags {
		field, name, ok := strings.Cut(flag, "=")
		resource, counted := strings.CutPrefix(field, needsPrefix)
		known := usualNames[field] != nil || counted && scheduler.ValidName(resource)
		if !ok || !known || c.closed[field] {
			return nil, fmt.Errorf("--field %q: expected field=column or field=column:unit, once for each field; the fields are "+
				"arrival, run, start, end, user, needs, needs.RESOURCE, memory, cost, queue and affinity", flag)
		}
		c.closed[field] = true
		col := column{field: field, name: name}
		_, col.unit = col.splitName()
		if i := strings.LastIndexByte(name, ':'); i >= 0 && col.units()[strings.ToLower(name[i+1:])] != 0 {
			col.name, col.unit = name[:i], strings.ToLower(name[i+1:])
		}
		if name != "" {
			c.used = append(c.used, col)
		}
	}
	if c.has("start") || c.has("end") {
		if c.has("run") {
			return nil, errors.New("--field: pass either run, or start and end")
		}
		c.closed["run"] = true
	}
	return c, nil
}

func (c *columns) index(field string) int {
	return slices.IndexFunc(c.used, func(col column) bool { return col.field == field })
}

func (c *columns) has(field string) bool { return c.index(field) >= 0 }

func (c *columns) reads(name string) bool {
	return slices.ContainsFunc(c.used, func(col column) bool { return col.name == name })
}

// match assigns the columns that are new in a row. Its errors concern the whole file.
func (c *columns) match(cells map[string]cell) error {
	var names []string
	for name := range cells {
		if !c.seen[name] && !c.reads(name) {
			names = append(names, name)
		}
		c.seen[name] = true
	}
	slices.Sort(names)
	if err := c.assign(names, "arrival", "run", "user", "needs", "needs.gpu", "memory", "cost", "queue", "affinity"); err != nil {
		return err
	}
	if !c.has("run") {
		c.closed["run"] = true
		if err := c.assign(names, "start", "end"); err != nil {
			return err
		}
	}
	switch {
	case !c.has("arrival"):
		return fmt.Errorf("found no arrival time among the columns %.60q: name it with --field arrival=COLUMN, or pass --header-line if these are not the column names", c.names())
	case !c.has("run") && (!c.has("start") || !c.has("end")):
		return fmt.Errorf("found no run time among the columns %.60q: name it with --field run=COLUMN, or with --field start=COLUMN --field end=COLUMN", c.names())
	}
	return c.checkNumbers(cells)
}

func (c *columns) assign(names []string, fields ...string) error {
	for _, field := range fields {
		for _, name := range names {
			col := column{field: field, name: name}
			base, unit := col.splitName()
			if c.closed[field] || !usualNames[field].MatchString(base) {
				continue
			}
			if i := c.index(field); i >= 0 {
				return fmt.Errorf("the columns %.60q and %.60q could both be the field %s: choose one, as in %s", c.used[i].name, name, field, c.used[i].flag())
			}
			col.unit = unit
			c.used = append(c.used, col)
		}
	}
	return nil
}

// checkNumbers rejects plain numbers whose meaning is unknown.
func (c *columns) checkNumbers(cells map[string]cell) error {
	var names, flags []string
	matters := false // 0 needs no unit
	for _, col := range c.used {
		n, plain := number(string(cells[col.name]))
		switch {
		case plain && col.field == "queue" && !c.closed["queue"]:
			return fmt.Errorf("the column %.60q has a number, which may be a waiting time: ignore it with --field queue=, or pass %s if it names the queue", col.name, col.flag())
		case plain && col.unit == "" && col.units() != nil:
			matters = matters || n > 0
			col.unit = "MiB"
			if col.isTime() {
				col.unit = "s"
			}
			names, flags = append(names, col.name), append(flags, col.flag())
		}
	}
	if !matters {
		return nil
	}
	return fmt.Errorf("the numbers in %.60q have no unit: specify it, as in %s (%s)", names, strings.Join(flags, " "), validUnits)
}

// checkPoints rejects a number such as 3.600. Spreadsheets that write semicolons can mean 3600.
func (c *columns) checkPoints(cells map[string]cell) error {
	for _, col := range c.used {
		if text := string(cells[col.name]); thousands.MatchString(text) {
			return fmt.Errorf("the point in %s could separate thousands: remove such points, or pass --delimiter ';' if they are decimal points", text)
		}
	}
	return nil
}

// checkFound rejects a --field whose column was in no row.
func (c *columns) checkFound() error {
	for _, col := range c.used {
		if c.seen[col.name] {
			continue
		}
		hint := ""
		if strings.Contains(col.name, ":") {
			hint = "; " + validUnits
		}
		return fmt.Errorf("--field %s: there is no column %.60q among %.60q%s", col.field, col.name, c.names(), hint)
	}
	return nil
}

func (c *columns) names() []string {
	return slices.Sorted(maps.Keys(c.seen))[:min(len(c.seen), listedColumns)]
}

func (c *columns) describe() (fields, ignored []string) {
	for _, col := range c.used {
		fields = append(fields, col.String())
	}
	return fields, slices.DeleteFunc(slices.Sorted(maps.Keys(c.seen)), c.reads)
}
