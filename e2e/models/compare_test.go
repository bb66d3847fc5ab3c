package models

import (
	"cmp"
	"encoding/json"
	"math"
	"regexp"
	"slices"
)

// checkSame checks that two responses are successful and equal, apart from IDs and times.
func (c *client) checkSame(name string, got, want response) {
	c.t.Helper()
	if got.Error != nil || want.Error != nil || len(want.values) == 0 {
		c.t.Fatalf("%s, %s: error %v; directly, error %v and %d values", c.language, name, got.Error, want.Error, len(want.values))
	}
	gotLines, wantLines := append(got.normalized(), "the end"), append(want.normalized(), "the end")
	for i := range gotLines {
		if gotLines[i] != wantLines[i] {
			c.t.Errorf("%s, %s: value %d differs\ngateway: %s\ndirect:  %s", c.language, name, i, gotLines[i], wantLines[i])
			return
		}
	}
}

// normalized returns the values as JSON, without IDs and times. It groups chunks by choice, because
// the server interleaves choices in any order.
func (r response) normalized() (lines []string) {
	choice := func(chunk object) float64 {
		choices, _ := chunk["choices"].([]any)
		if len(choices) == 0 {
			return math.Inf(1)
		}
		return choices[0].(object)["index"].(float64)
	}
	byChoice := func(a, b object) int { return cmp.Compare(choice(a), choice(b)) }
	for _, value := range slices.SortedStableFunc(slices.Values(r.values), byChoice) {
		line, _ := json.Marshal(value)
		lines = append(lines, varying.ReplaceAllString(string(line), `"$1":_`))
	}
	return lines
}

var varying = regexp.MustCompile(`"(id|item_id|created|created_at|completed_at|timings)":("[^"]*"|\d+|\{[^}]*\})`)
