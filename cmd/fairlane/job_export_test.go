package main

import (
	"encoding/csv"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/fairlane-scheduler/fairlane/cmd/fairlane/internal/terminal"
	fairlanev1 "github.com/fairlane-scheduler/fairlane/proto/gen/fairlane/v1"
)

func TestExportResults(t *testing.T) {
	for _, c := range []struct{ result, json, cell string }{
		{"", `null,"result_encoding":""`, ""},
		{"{\n\"n\": 12345678901234567890}\n", `{"n":12345678901234567890},"result_encoding":"json"`, `{"n":12345678901234567890}`},
		{"-1.5", `-1.5,"result_encoding":"json"`, "-1.5"},
		{"-1+A1", `"-1+A1","result_encoding":"text"`, "'-1+A1"},
		{" =A1", `" =A1"`, "' =A1"},
		{"a;@b\n+c", `"a;@b\n+c"`, "a;'@b\n'+c"},
		{"\xf8\x00", `"+AA=","result_encoding":"base64"`, "'+AA="},
	} {
		values := exportValues(&fairlanev1.Job{Result: []byte(c.result)})
		var line, table strings.Builder
		if err := exportJSON(&line, values); err != nil || !strings.Contains(line.String(), `"result":`+c.json) {
			t.Errorf("%q as JSON: %s, %v", c.result, &line, err)
		}
		if err := exportCSV(&table, values); err != nil {
			t.Fatal(err)
		}
		cells, err := csv.NewReader(strings.NewReader(table.String())).Read()
		if err != nil || len(cells) != len(exportColumns) || cells[slices.Index(exportColumns, "result")] != c.cell {
			t.Errorf("%q as CSV: %q, %v", c.result, cells, err)
		}
	}
}

func TestExportMarksDroppedValues(t *testing.T) {
	var line strings.Builder
	err := exportJSON(&line, exportValues(&fairlanev1.Job{ValuesDropped: true}))
	if err != nil || strings.Count(line.String(), `_encoding":"dropped"`) != 2 {
		t.Errorf("%s, %v", &line, err)
	}
}

func TestExportedLineIsLikeOtherJSONOutput(t *testing.T) {
	const odd = "<a>\x1b\u009b\u2028\"\\\n"
	values := exportValues(&fairlanev1.Job{Id: 1, Kind: odd, Error: odd, Labels: map[string]string{odd: odd}, Result: []byte("[1,\n\"<\u009b\"]")})
	object := map[string]any{}
	for i, value := range values {
		object[exportColumns[i]] = value
	}
	var got, want strings.Builder
	if err := errors.Join(exportJSON(&got, values), terminal.PrintJSONLine(&want, object)); err != nil || got.String() != want.String() {
		t.Errorf("got %s, want %s: %v", &got, &want, err)
	}
}

func TestNoCellBecomesAFormula(t *testing.T) {
	const alphabet = "=+-@;,\t\r\n\" a"
	random := rand.New(rand.NewPCG(1, 2))
	for range 5000 {
		text := make([]byte, random.IntN(8))
		for i := range text {
			text[i] = alphabet[random.IntN(len(alphabet))]
		}
		cell := csvCell(string(text))
		for part := range strings.FieldsFuncSeq(cell, func(r rune) bool { return strings.ContainsRune(";\t\r\n", r) }) {
			if strings.IndexAny(strings.TrimLeft(part, `" `), "=+-@") == 0 {
				t.Fatalf("%q is exported as %q", text, cell)
			}
		}
	}
}
